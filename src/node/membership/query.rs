//! Asks another node who it is, and which cluster it belongs to. `responder.rs` is the other end.

use std::fmt;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use corelog_base::{Random, entropy};
use corelog_peers::{HEAD_BYTES, Introduction, Question, Refusal, Secret};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use crate::config::peer_name::{PeerName, for_others};
use crate::host::peer_address::resolve;

/// How long after an answer the same node is asked again.
pub(crate) const ASK_EVERY: Duration = Duration::from_millis(200);
/// A node that takes longer for its answer is silent.
pub(crate) const ANSWER_MAX: Duration = Duration::from_secs(2);
/// Connections that wait for an answer at a time.
pub(crate) const ASKERS_MAX: usize = 64;

/// Kafka's ApiVersions request, version 0: length, key, version, correlation id, and no client id.
const API_VERSIONS: &[u8; 14] = b"\0\0\0\x0a\0\x12\0\0peer\xff\xff";

/// Why a node doesn't say who it is. It is shown in a few words.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Unanswered {
    /// There is no connection.
    Unreachable(String),
    /// Somebody has accepted the connection, and has not answered in time.
    Mute,
    /// Somebody has accepted the connection and closed it. A proxy does so while its node is down.
    Closed,
    /// It is a port for Kafka's clients.
    Kafka,
    Refused(Refusal),
}

impl Unanswered {
    /// Whether asking again can't help, because a setting is wrong.
    pub(crate) fn is_final(&self) -> bool {
        matches!(
            self,
            Self::Kafka | Self::Refused(Refusal::Secret | Refusal::Stranger)
        )
    }
}

impl fmt::Display for Unanswered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable(why) => why.fmt(f),
            Self::Mute => f.write_str("no answer"),
            Self::Closed => f.write_str(
                "it closes the connection without an answer, so this may not be its port for peers",
            ),
            Self::Kafka => f.write_str(
                "that is a port for Kafka's clients, and the port for peers is 9292 by default",
            ),
            Self::Refused(why) => why.fmt(f),
        }
    }
}

pub(crate) async fn ask(name: &str, secret: &Secret) -> Result<Introduction, Unanswered> {
    query(name, secret, |question| question.encode().to_vec()).await
}

/// Tells the node at `name` that it can ask this node, under the name `me`.
pub(crate) async fn call(
    name: &str,
    secret: &Secret,
    me: &str,
) -> Result<Introduction, Unanswered> {
    query(name, secret, |question| question.call(me)).await
}

/// Asks at all addresses of the name at once. The node that has this name counts; otherwise what comes nearest to an
/// answer.
async fn query(
    name: &str,
    secret: &Secret,
    write: impl Fn(&Question) -> Vec<u8>,
) -> Result<Introduction, Unanswered> {
    let parsed: PeerName = name.parse().map_err(Unanswered::Unreachable)?;
    let addresses = resolve(&parsed).await.map_err(Unanswered::Unreachable)?;
    let mut queries = JoinSet::new();
    for (place, address) in for_others(addresses).into_iter().enumerate() {
        let mut nonce = [0; 16];
        Random::new(entropy()).fill(&mut nonce);
        let question = Question::new(nonce, secret.clone());
        let (address, written) = (SocketAddr::new(address, parsed.port), write(&question));
        queries.spawn(async move { (place, query_at(address, &question, &written).await) });
    }
    let mut outcomes = Vec::new();
    while let Some(Ok((place, outcome))) = queries.join_next().await {
        let distance = match &outcome {
            Ok(says) if says.name == name => return outcome,
            Ok(_) => 0,
            Err(Unanswered::Unreachable(_)) => 2,
            Err(_) => 1,
        };
        outcomes.push(((distance, place), outcome));
    }
    let nearest = outcomes.into_iter().min_by_key(|(order, _)| *order);
    nearest.map_or(Err(Unanswered::Mute), |(_, outcome)| outcome)
}

async fn query_at(
    address: SocketAddr,
    question: &Question,
    written: &[u8],
) -> Result<Introduction, Unanswered> {
    let deadline = Instant::now() + ANSWER_MAX;
    let mut stream = send(address, written, deadline).await?;
    let mut head = [0; HEAD_BYTES];
    match receive(&mut stream, &mut head, deadline).await {
        Err(Unanswered::Closed) if is_kafka(address, deadline).await => {
            return Err(Unanswered::Kafka);
        }
        received => received?,
    }
    let mut json = vec![0; question.length(&head).map_err(Unanswered::Refused)?];
    receive(&mut stream, &mut json, deadline).await?;
    question.read(&head, &json).map_err(Unanswered::Refused)
}

/// A listener for Kafka's clients takes a question for a request that is too long, and closes. People name it often,
/// because it is the port that they know.
async fn is_kafka(address: SocketAddr, deadline: Instant) -> bool {
    let Ok(mut stream) = send(address, API_VERSIONS, deadline).await else {
        return false;
    };
    let mut start = [0; 8];
    receive(&mut stream, &mut start, deadline).await.is_ok() && start[4..] == API_VERSIONS[8..12]
}

async fn send(
    address: SocketAddr,
    bytes: &[u8],
    deadline: Instant,
) -> Result<TcpStream, Unanswered> {
    let unreachable = |error: io::Error| match error.kind() {
        ErrorKind::ConnectionRefused => Unanswered::Unreachable("not started".into()),
        _ => Unanswered::Unreachable(error.to_string()),
    };
    let connected = timeout_at(deadline, TcpStream::connect(address)).await;
    let connected = connected.map_err(|_| Unanswered::Unreachable("no answer".into()))?;
    let mut stream = connected.map_err(unreachable)?;
    // It fits into the socket's buffer.
    stream
        .write_all(bytes)
        .await
        .map_err(|_| Unanswered::Closed)?;
    Ok(stream)
}

async fn receive(
    stream: &mut TcpStream,
    bytes: &mut [u8],
    deadline: Instant,
) -> Result<(), Unanswered> {
    match timeout_at(deadline, stream.read_exact(bytes)).await {
        Ok(received) => received.map(drop).map_err(|_| Unanswered::Closed),
        Err(_) => Err(Unanswered::Mute),
    }
}
