//! Asks another node who it is, and which cluster it belongs to. `responder.rs` is the other end.

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use corelog_base::{Random, entropy};
use corelog_peers::{HEAD_BYTES, Introduction, Question, Refusal, Secret};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::config::peer_name::PeerName;
use crate::host::peer_address::resolve;

/// How long after an answer the same node is asked again.
pub(crate) const ASK_EVERY: Duration = Duration::from_millis(200);
/// A node that takes longer for its answer is silent.
pub(crate) const ANSWER_MAX: Duration = Duration::from_secs(2);
/// Connections that wait for an answer at a time.
pub(crate) const ASKERS_MAX: usize = 64;

/// Why a node doesn't say who it is. It is shown in a few words.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Unanswered {
    Refused(Refusal),
    Silent(String),
}

impl fmt::Display for Unanswered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(why) => why.fmt(f),
            Self::Silent(why) => why.fmt(f),
        }
    }
}

pub(crate) async fn ask(name: &str, secret: &Secret) -> Result<Introduction, Unanswered> {
    put(name, secret, |question| question.encode().to_vec()).await
}

/// Tells the node at `name` that it can ask this node, under the name `me`.
pub(crate) async fn call(
    name: &str,
    secret: &Secret,
    me: &str,
) -> Result<Introduction, Unanswered> {
    put(name, secret, |question| question.call(me)).await
}

/// Asks with the bytes that the question is written in.
async fn put(
    name: &str,
    secret: &Secret,
    write: impl FnOnce(&Question) -> Vec<u8>,
) -> Result<Introduction, Unanswered> {
    let name: PeerName = name.parse().map_err(Unanswered::Silent)?;
    let address = resolve(&name).await.map_err(Unanswered::Silent)?[0];
    let mut nonce = [0; 16];
    Random::new(entropy()).fill(&mut nonce);
    let question = Question::new(nonce, secret.clone());
    let asked = put_at(
        SocketAddr::new(address, name.port),
        &question,
        write(&question),
    );
    let answered = timeout(ANSWER_MAX, asked).await;
    answered.unwrap_or_else(|_| Err(Unanswered::Silent("no answer".into())))
}

async fn put_at(
    address: SocketAddr,
    question: &Question,
    written: Vec<u8>,
) -> Result<Introduction, Unanswered> {
    let told = |error: std::io::Error| match error.kind() {
        std::io::ErrorKind::ConnectionRefused => Unanswered::Silent("not started".to_owned()),
        _ => Unanswered::Silent(error.to_string()),
    };
    let mut stream = TcpStream::connect(address).await.map_err(told)?;
    stream.write_all(&written).await.map_err(told)?;
    let mut head = [0; HEAD_BYTES];
    stream.read_exact(&mut head).await.map_err(told)?;
    let length = question.length(&head).map_err(Unanswered::Refused)?;
    let mut json = vec![0; length];
    stream.read_exact(&mut json).await.map_err(told)?;
    question.read(&head, &json).map_err(Unanswered::Refused)
}
