//! Asks another node who it is, and which cluster it belongs to. `responder.rs` is the other end.

use std::fmt;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use corelog_peers::{
    Credentials, HandshakeFailure, Introduction, Question, Refusal, explain_handshake,
};
use corelog_rt::{Runtime, Stream, Task, TcpStream, timeout};
use rustix::io::Errno;

use crate::config::peer_name::{PeerName, for_others, in_order};
use crate::host::peer_address::look_up;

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
    /// This host has run out of something. That says nothing of the other node.
    NotAsked(String),
    /// There is no connection.
    Unreachable(String),
    /// Somebody has accepted the connection, and has not answered in time.
    Mute,
    /// Somebody has accepted the connection and closed it. A proxy does so while its node is down.
    Closed,
    /// It is a port for Kafka's clients.
    Kafka,
    Refused(Refusal),
    /// With the words for it.
    Handshake(HandshakeFailure, String),
}

impl Unanswered {
    /// Whether asking again can't help, because a setting is wrong.
    pub(crate) fn is_final(&self) -> bool {
        matches!(
            self,
            Self::Kafka | Self::Refused(Refusal::Secret | Refusal::Stranger)
        ) || self.is_of_tls()
    }

    /// Whether the two nodes can't talk because of their certificates. The words have the remedy then.
    pub(crate) fn is_of_tls(&self) -> bool {
        matches!(
            self,
            Self::Refused(Refusal::TlsRequired) | Self::Handshake(HandshakeFailure::Foreign, _)
        )
    }
}

impl fmt::Display for Unanswered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotAsked(why) | Self::Unreachable(why) | Self::Handshake(_, why) => why.fmt(f),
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

pub(crate) async fn ask(
    rt: &Runtime,
    name: &str,
    credentials: &Credentials,
) -> Result<Introduction, Unanswered> {
    query(rt, name, credentials, None).await
}

/// Tells the node at `name` that it can ask this node, under the name `me`.
pub(crate) async fn call(
    rt: &Runtime,
    name: &str,
    credentials: &Credentials,
    me: &str,
) -> Result<Introduction, Unanswered> {
    query(rt, name, credentials, Some(me)).await
}

/// Asks at all addresses of the name at once. The node that has this name counts; otherwise what comes nearest to an
/// answer.
async fn query(
    rt: &Runtime,
    name: &str,
    credentials: &Credentials,
    me: Option<&str>,
) -> Result<Introduction, Unanswered> {
    let parsed: PeerName = name.parse().map_err(Unanswered::Unreachable)?;
    let addresses = match look_up(rt, &parsed).await {
        Err(error) if is_local(&error) => return Err(Unanswered::NotAsked(error.to_string())),
        found => in_order(found).map_err(Unanswered::Unreachable)?,
    };
    let mut queries = Vec::new();
    let (done, answers) = flume::bounded(addresses.len());
    for (place, address) in for_others(addresses).into_iter().enumerate() {
        let mut nonce = [0; 16];
        rt.secret_random(&mut nonce);
        let question = Question::new(nonce, credentials.secret.clone());
        let credentials = credentials.clone();
        let done = done.clone();
        let address = SocketAddr::new(address, parsed.port);
        let me = me.map(str::to_owned);
        queries.push(Task::spawn(rt, async move |rt| {
            let outcome = query_at(rt, address, &credentials, &question, me.as_deref()).await;
            drop(done.send((place, outcome)));
        }));
    }
    drop(done);
    let mut outcomes = Vec::new();
    while let Ok((place, outcome)) = answers.recv_async().await {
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
    rt: &Runtime,
    address: SocketAddr,
    credentials: &Credentials,
    question: &Question,
    me: Option<&str>,
) -> Result<Introduction, Unanswered> {
    let deadline = rt.now() + ANSWER_MAX;
    let stream = connect(rt, address).await?;
    let asking = async {
        let stream = credentials.dial(rt, stream).await?;
        corelog_peers::ask(&stream, question, me).await
    };
    match timeout(rt, deadline.since(rt.now()), asking).await {
        Ok(Ok(answer)) => answer.map_err(Unanswered::Refused),
        Ok(Err(error)) if let Some(failure) = HandshakeFailure::of(&error) => {
            Err(Unanswered::Handshake(failure, explain_handshake(&error)))
        }
        Ok(Err(_)) => match timeout(rt, deadline.since(rt.now()), is_kafka(rt, address)).await {
            Ok(Ok(true)) => Err(Unanswered::Kafka),
            _ => Err(Unanswered::Closed),
        },
        Err(_) => Err(Unanswered::Mute),
    }
}

/// A listener for Kafka's clients takes a question for a request that is too long, and closes. People name it often,
/// because it is the port that they know.
async fn is_kafka(rt: &Runtime, address: SocketAddr) -> io::Result<bool> {
    let stream = rt.connect(address).await?;
    stream.send(vec![Bytes::from_static(API_VERSIONS)]).await?;
    // The length of the response, and its correlation id.
    let mut start = BytesMut::with_capacity(8);
    while start.len() < 8 {
        let received;
        (received, start) = stream.recv(start).await;
        if received? == 0 {
            return Ok(false);
        }
    }
    Ok(start[4..8] == API_VERSIONS[8..12])
}

async fn connect(rt: &Runtime, address: SocketAddr) -> Result<TcpStream, Unanswered> {
    let why = match timeout(rt, ANSWER_MAX, rt.connect(address)).await {
        Ok(Ok(stream)) => return Ok(stream),
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => "not started".into(),
        Ok(Err(error)) if is_local(&error) => return Err(Unanswered::NotAsked(error.to_string())),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "no answer".into(),
    };
    Err(Unanswered::Unreachable(why))
}

/// This process gets no thread, descriptor or memory.
fn is_local(error: &io::Error) -> bool {
    let shortages = [
        Errno::AGAIN,
        Errno::MFILE,
        Errno::NFILE,
        Errno::NOMEM,
        Errno::NOBUFS,
    ];
    Errno::from_io_error(error).is_some_and(|errno| shortages.contains(&errno))
}
