//! "Who are you?" Nodes ask each other this before they have an identity, and later when a new
//! node looks for its cluster. Asking and answering are functions of bytes, because a node that
//! is not founded yet has no cores that run: it asks and answers from its housekeeping thread.
//!
//! | question: bytes | field |
//! |---|---|
//! | 8 | `corelog?` |
//! | 16 | nonce |
//! | 8 | 0 |
//! | 32 | HMAC-SHA256 of the 32 bytes before |
//!
//! | answer: bytes | field |
//! |---|---|
//! | 8 | `corelog=` |
//! | 4 | length of the JSON, little-endian |
//! | 20 | 0 |
//! | 32 | HMAC-SHA256 of the 32 bytes before, the question's nonce, and the JSON |
//! | n | an [`Introduction`] in JSON |
//!
//! A node that wants to become a member of a cluster *calls* one: it asks, and says its own name. The answer
//! is that to a question. A member calls too, if a node that is alone has the name of another member.
//!
//! | call: bytes | field |
//! |---|---|
//! | 8 | `corelog+` |
//! | 16 | nonce |
//! | 4 | length of the name, little-endian |
//! | 4 | 0 |
//! | 32 | HMAC-SHA256 of the 32 bytes before and the name |
//! | n | the name, `HOST:PORT` |
//!
//! The nonce makes an answer worthless for any later question. A question may be repeated by
//! somebody who has overheard it, so a node learns from answers only. It asks whoever calls back.

use std::ops::RangeInclusive;

use corelog_base::NodeId;
use serde::{Deserialize, Serialize};

use crate::head::{HEAD_BYTES, Kind, field};
use crate::refusal::Refusal;
use crate::secret::{PROOF_BYTES, Secret};

/// Where the proof begins, in a question and in an answer.
const PROOF_AT: usize = HEAD_BYTES - PROOF_BYTES;
/// No cluster has so many members that its answer is longer.
const JSON_BYTES_MAX: u32 = 256 << 10;
/// Names of hosts have at most 255 bytes.
const NAME_BYTES_MAX: u32 = 300;

/// What a node says of itself. Readers pass over fields that they do not know.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Introduction {
    /// Of its data directory.
    pub incarnation: u64,
    /// Its own name among those in `join`.
    pub name: String,
    /// The names that `--join` listed, as written; none without `--join`.
    pub join: Vec<String>,
    /// What `--node-id` asks for, if anything.
    #[serde(default)]
    pub node_id: Option<i32>,
    /// How many cores it runs on.
    pub cores: u16,
    /// Which versions of the protocol between nodes it speaks.
    pub versions: RangeInclusive<u16>,
    /// The id of the only cluster that it will ever found: it has written this down. None before it
    /// has seen all nodes of `join`. Of a blank node that comes back to a cluster: that one.
    #[serde(default)]
    pub agreed: Option<[u8; 16]>,
    /// The cluster that it belongs to; none before it is founded.
    #[serde(default)]
    pub founded: Option<ClusterView>,
    /// The ids of the other members with which it has a connection. None before it is founded, and from
    /// versions that don't let a member come back with an empty data directory.
    #[serde(default)]
    pub hears: Option<Vec<i32>>,
    /// Why the node that calls is no member yet. None before anything is known of it, and in answers to
    /// questions.
    #[serde(default)]
    pub refuses: Option<String>,
    /// None from versions before 0.3.0, and until the node has opened its logs.
    #[serde(default)]
    pub history: Option<History>,
}

/// Tells a node's list of members from that of a restored copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct History {
    /// Rises with each committed change of the members, and is 0 before the first one.
    pub(crate) members_epoch: u32,
    /// The counter of its directory with which its process has started.
    pub(crate) base: u64,
    pub(crate) process: [u8; 3],
}

/// A cluster, as one of its nodes knows it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClusterView {
    pub cluster: [u8; 16],
    pub members: Vec<MemberInfo>,
    /// Every replica's id below was given out. So a node with a replica below it that is not among the members
    /// was removed. 0 from nodes that can't tell.
    #[serde(default)]
    pub next_replica: u64,
}

/// A member of a cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MemberInfo {
    pub node: i32,
    pub name: String,
    pub incarnation: u64,
    /// The id of its replica of the metadata. 0 from older versions: then the members' places in the list say it,
    /// from 1 on.
    #[serde(default)]
    pub replica: u64,
    /// It has the metadata, and doesn't decide about it.
    #[serde(default)]
    pub is_learner: bool,
    /// It may join and has never taken part so far.
    #[serde(default)]
    pub is_new: bool,
}

impl ClusterView {
    /// Whether the node that reports this has read the metadata since its start.
    pub fn has_metadata(&self) -> bool {
        self.next_replica > 0
    }

    /// The node id that the cluster has given to a data directory.
    pub fn node_of(&self, incarnation: u64) -> Option<NodeId> {
        let mut members = self.members.iter();
        let found = members.find(|member| member.incarnation == incarnation);
        found.map(|member| NodeId(member.node))
    }
}

/// One question; it reads its own answer and no other.
///
/// ```
/// use corelog_peers::{Introduction, Question, Secret, answer};
///
/// # fn main() -> Result<(), corelog_peers::Refusal> {
/// # let about = Introduction {
/// #     incarnation: 7,
/// #     name: "a:9292".into(),
/// #     join: vec!["a:9292".into()],
/// #     node_id: None,
/// #     cores: 1,
/// #     versions: 1..=1,
/// #     agreed: None,
/// #     founded: None,
/// #     hears: None,
/// #     refuses: None,
/// #     history: None,
/// # };
/// let secret = Secret::new("the same on all nodes");
/// let question = Question::new([3; 16], secret.clone());
/// // Sent to another node, which reads so many bytes and answers:
/// let sent = question.encode();
/// let received = answer(&sent, &secret, &about)?;
/// // The first node reads a head, then as many bytes as the head tells:
/// let (head, json) = received.split_first_chunk().expect("an answer has a head");
/// assert_eq!(question.length(head)?, json.len());
/// assert_eq!(question.read(head, json)?, about);
/// # Ok(())
/// # }
/// ```
pub struct Question {
    nonce: [u8; 16],
    secret: Secret,
}

impl Question {
    /// The nonce is random, and another one for each question.
    pub fn new(nonce: [u8; 16], secret: Secret) -> Self {
        Self { nonce, secret }
    }

    /// What is sent first on a new connection.
    pub fn encode(&self) -> [u8; HEAD_BYTES] {
        let mut head = Kind::Question.head();
        head[8..24].copy_from_slice(&self.nonce);
        let proof = self.secret.prove(&[&head[..PROOF_AT]]);
        head[PROOF_AT..].copy_from_slice(&proof);
        head
    }

    /// As [`Question::encode`], from the node of this name, which wants to become a member.
    pub fn call(&self, name: &str) -> Vec<u8> {
        let mut head = Kind::Call.head();
        head[8..24].copy_from_slice(&self.nonce);
        let length = u32::try_from(name.len()).unwrap_or(u32::MAX);
        head[24..28].copy_from_slice(&length.to_le_bytes());
        let proof = self.secret.prove(&[&head[..PROOF_AT], name.as_bytes()]);
        head[PROOF_AT..].copy_from_slice(&proof);
        [&head[..], name.as_bytes()].concat()
    }

    /// How many bytes follow the head of an answer; at most 256 KiB.
    ///
    /// # Errors
    /// Why the other node refuses to answer.
    pub fn length(&self, head: &[u8; HEAD_BYTES]) -> Result<usize, Refusal> {
        match Kind::of(head) {
            Some(Kind::Answer) => {
                let length = u32::from_le_bytes(field(head, 8));
                let bounded = (length <= JSON_BYTES_MAX).then_some(length);
                let length = bounded.and_then(|length| usize::try_from(length).ok());
                length.ok_or(Refusal::Stranger)
            }
            Some(Kind::Refusal) => Err(Refusal::decode(head)),
            _ => Err(Refusal::Stranger),
        }
    }

    /// What the other node says of itself.
    ///
    /// # Errors
    /// As [`Question::length`]; and if the answer is not proven, is the answer to another question,
    /// or lacks what this version needs.
    pub fn read(&self, head: &[u8; HEAD_BYTES], json: &[u8]) -> Result<Introduction, Refusal> {
        if self.length(head)? != json.len() {
            return Err(Refusal::Stranger);
        }
        let proven = [&head[..PROOF_AT], &self.nonce, json];
        if !self.secret.is_proven(&proven, &head[PROOF_AT..]) {
            return Err(Refusal::Secret);
        }
        serde_json::from_slice(json).map_err(|_| Refusal::Versions)
    }
}

/// What a node that is no member of a running cluster sends back for the first bytes of a
/// connection, before it closes the connection.
///
/// # Errors
/// Why it refuses. The other node is sent [`Refusal::encode`], and the log says the sentence.
pub fn answer(
    first: &[u8; HEAD_BYTES],
    secret: &Secret,
    about: &Introduction,
) -> Result<Vec<u8>, Refusal> {
    match Kind::of(first) {
        Some(Kind::Question) => {}
        Some(Kind::Hello | Kind::Call) => return Err(Refusal::Starting),
        _ => return Err(Refusal::Stranger),
    }
    if !secret.is_proven(&[&first[..PROOF_AT]], &first[PROOF_AT..]) {
        return Err(Refusal::Secret);
    }
    Ok(reply(first, secret, about))
}

/// How many bytes of a name follow the head of a call; at most 300.
pub(crate) fn name_bytes(head: &[u8; HEAD_BYTES]) -> Result<usize, Refusal> {
    let length = u32::from_le_bytes(field(head, 24));
    let bounded = (length <= NAME_BYTES_MAX).then_some(length);
    let length = bounded.and_then(|length| usize::try_from(length).ok());
    length.ok_or(Refusal::Stranger)
}

/// The name of the node that calls.
///
/// # Errors
/// It has not proven that it knows the secret.
pub fn caller<'a>(
    head: &[u8; HEAD_BYTES],
    name: &'a [u8],
    secret: &Secret,
) -> Result<&'a str, Refusal> {
    if !secret.is_proven(&[&head[..PROOF_AT], name], &head[PROOF_AT..]) {
        return Err(Refusal::Secret);
    }
    std::str::from_utf8(name).map_err(|_| Refusal::Stranger)
}

/// The answer to a question, or to a call, that was proven.
pub(crate) fn reply(first: &[u8; HEAD_BYTES], secret: &Secret, about: &Introduction) -> Vec<u8> {
    let json = serde_json::to_vec(about).expect("numbers and names are JSON");
    let length = u32::try_from(json.len()).ok();
    let length = length.filter(|length| *length <= JSON_BYTES_MAX);
    let length = length.expect("names are bounded, and so are members");
    let mut head = Kind::Answer.head();
    head[8..12].copy_from_slice(&length.to_le_bytes());
    let nonce: [u8; 16] = field(first, 8);
    let proof = secret.prove(&[&head[..PROOF_AT], &nonce, &json]);
    head[PROOF_AT..].copy_from_slice(&proof);
    [&head[..], &json].concat()
}

#[cfg(test)]
#[path = "question_test.rs"]
mod tests;
