//! Sends and serves an identity query on a stream. The caller connects or accepts, and sets the
//! time limit.

use std::io;

use corelog_base::NodeId;
use corelog_rt::Stream;
use corelog_tls_stream::MaybeTls;

use crate::credentials::{Credentials, Proven};
use crate::greet::{fill, receive};
use crate::head::Kind;
use crate::hello::Hello;
use crate::question::{Introduction, Question, answer, caller, name_bytes};
use crate::refusal::Refusal;
use crate::request;

/// A sign that a cluster expects a member at the address of a node that has no cluster yet.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Knock/*>ContactAttempt*/ {
    /// A core of `node` has dialed this address. It has not proven that it knows the secret.
    Hello { cluster: [u8; 16], node: NodeId },
    /// The node with this name has announced itself, and has proven that it knows the secret.
    Call/*>Announcement*/(String),
}

/// Requests the introduction of the node at the other end. With `local_name`, the query is an
/// announcement, and that node can connect back to this name.
///
/// # Errors
/// The outer error if the connection closes early. The inner one if the other end refuses, or is
/// not a node.
pub async fn ask/*>send_identity_query*/<S: Stream>(
    stream: &MaybeTls<S>,
    query: &Question,
    local_name: Option<&str>,
) -> io::Result<Result<Introduction, Refusal>> {
    let encoded = local_name.map_or_else(|| query.encode().to_vec(), |local_name| query.call(local_name));
    stream.send(vec![encoded.into()]).await?;
    let head = receive(stream).await?;
    let mut json = match query.length(&head) {
        Ok(length) => vec![0; length],
        Err(refusal) => return Ok(Err(refusal)),
    };
    fill(stream, &mut json).await?;
    let introduction = query.read(&head, &json);
    Ok(introduction.and_then(|introduction| Proven::by(stream).backs_answer(&introduction).map(|()| introduction)))
}

/// Serves one connection on a node that has no cluster yet. For a hello or an announcement, it
/// calls `on_contact` before it responds.
///
/// # Errors
/// If the connection closes early.
pub async fn respond/*>serve_without_cluster*/<S: Stream>(
    stream: &MaybeTls<S>,
    credentials: &Credentials,
    introduction: &Introduction,
    on_contact: impl FnOnce(Knock),
) -> io::Result<()> {
    let head = receive(stream).await?;
    let secret = &credentials.secret;
    let tls = credentials.tls.as_ref();
    let identity = Proven::by(stream);
    if let Err(refusal) = identity.admits(tls, &head) {
        return stream.send(vec![refusal.encode().to_vec().into()]).await;
    }
    if Kind::of(&head) == Some(Kind::Request) {
        let reply = request::reply(stream, tls, identity, &head).await?;
        let reply = reply.unwrap_or_else(|refusal| refusal.encode().to_vec());
        return stream.send(vec![reply.into()]).await;
    }
    if let Some(Hello { cluster, node, .. }) = Hello::decode(&head) {
        on_contact(Knock::Hello { cluster, node });
    } else if let (Some(Kind::Call), Ok(length)) = (Kind::of(&head), name_bytes(&head)) {
        let mut name = vec![0; length];
        fill(stream, &mut name).await?;
        if let Ok(name) = caller(&head, &name, secret) {
            on_contact(Knock::Call(name.to_owned()));
        }
    }
    let response = answer(&head, secret, introduction).unwrap_or_else(|refusal| refusal.encode().to_vec());
    stream.send(vec![response.into()]).await
}
