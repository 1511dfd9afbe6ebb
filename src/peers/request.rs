//! A request to a node and its reply, only within TLS. Machines join by it, and commands turn TLS on. This crate doesn't
//! know what they say: see [`MutualTls::attend`].
//!
//! | bytes | request and reply |
//! |---|---|
//! | 8 | `corelog*` |
//! | 4 | length, little-endian |
//! | 52 | 0 |
//! | n | the content |

use std::io;

use corelog_rt::Stream;
use corelog_tls::authority::Holder;

use crate::credentials::Proven;
use crate::greet::{fill, receive};
use crate::head::{HEAD_BYTES, Kind, field};
use crate::mutual_tls::{MutualTls, Requester};
use crate::refusal::Refusal;

/// Anybody can send one, and gets so much memory.
const REQUEST_BYTES_MAX: usize = 1024;
/// It may carry a new authority.
const OPERATOR_REQUEST_BYTES_MAX: usize = 8 << 10;
const REPLY_BYTES_MAX: usize = 256 << 10;

/// Sends a request, and gives the reply. The caller connects, and sets the time limit.
///
/// # Errors
/// The outer one if the connection ends first; the inner one if the node refuses.
pub async fn request<S: Stream>(
    stream: &S,
    content: &[u8],
) -> io::Result<Result<Vec<u8>, Refusal>> {
    stream.send(vec![encode(content).into()]).await?;
    let head = receive(stream).await?;
    read(stream, &head, REPLY_BYTES_MAX).await
}

/// What is sent back for the request that starts with `head`.
pub(crate) async fn reply<S: Stream>(
    stream: &S,
    (tls, proven): (Option<&MutualTls>, Proven),
    head: &[u8; HEAD_BYTES],
) -> io::Result<Result<Vec<u8>, Refusal>> {
    let (Some(tls), Proven::Tls(holder)) = (tls, proven) else {
        return Ok(Err(Refusal::TlsRequired));
    };
    let address = stream.peer_addr();
    let bytes_max = match holder {
        Holder::Operator => OPERATOR_REQUEST_BYTES_MAX,
        _ => REQUEST_BYTES_MAX,
    };
    let reply = match read(stream, head, bytes_max).await? {
        Ok(content) => tls.answer(Requester { address, holder }, content).await,
        Err(refusal) => return Ok(Err(refusal)),
    };
    Ok(reply.map(|reply| encode(&reply)).ok_or(Refusal::Starting))
}

pub(crate) fn encode(content: &[u8]) -> Vec<u8> {
    let mut head = Kind::Request.head();
    let length = u32::try_from(content.len()).unwrap_or(u32::MAX);
    head[8..12].copy_from_slice(&length.to_le_bytes());
    [&head[..], content].concat()
}

async fn read<S: Stream>(
    stream: &S,
    head: &[u8; HEAD_BYTES],
    bytes_max: usize,
) -> io::Result<Result<Vec<u8>, Refusal>> {
    let mut content = match content_bytes(head, bytes_max) {
        Ok(length) => vec![0; length],
        Err(refusal) => return Ok(Err(refusal)),
    };
    fill(stream, &mut content).await?;
    Ok(Ok(content))
}

/// How many bytes follow the head of a request or a reply; at most `bytes_max`.
pub(crate) fn content_bytes(head: &[u8; HEAD_BYTES], bytes_max: usize) -> Result<usize, Refusal> {
    let length = usize::try_from(u32::from_le_bytes(field(head, 8))).ok();
    match (Kind::of(head), length.filter(|bytes| *bytes <= bytes_max)) {
        (Some(Kind::Request), Some(length)) => Ok(length),
        (Some(Kind::Refusal), _) => Err(Refusal::decode(head)),
        _ => Err(Refusal::Stranger),
    }
}
