//! A question and its answer on a stream. The caller connects or accepts, and sets the time limit.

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
pub enum Knock {
    /// A core of this node dials the address. It has not proven that it knows the secret.
    Hello { cluster: [u8; 16], node: NodeId },
    /// The node of this name has called, and has proven that it knows the secret.
    Call(String),
}

/// Asks the node at the other end who it is. With `me`, this is a call: that node can ask back under this name.
///
/// # Errors
/// The outer one if the connection ends first; the inner one if the node refuses, or is none.
pub async fn ask<S: Stream>(
    stream: &MaybeTls<S>,
    question: &Question,
    me: Option<&str>,
) -> io::Result<Result<Introduction, Refusal>> {
    let written = me.map_or_else(|| question.encode().to_vec(), |me| question.call(me));
    stream.send(vec![written.into()]).await?;
    let head = receive(stream).await?;
    let mut json = match question.length(&head) {
        Ok(length) => vec![0; length],
        Err(why) => return Ok(Err(why)),
    };
    fill(stream, &mut json).await?;
    let says = question.read(&head, &json);
    Ok(says.and_then(|says| Proven::by(stream).backs_answer(&says).map(|()| says)))
}

/// Answers one connection for a node that has no cluster yet. `knocked` hears of it before the answer leaves.
///
/// # Errors
/// The connection has ended first.
pub async fn respond<S: Stream>(
    stream: &MaybeTls<S>,
    credentials: &Credentials,
    about: &Introduction,
    knocked: impl FnOnce(Knock),
) -> io::Result<()> {
    let head = receive(stream).await?;
    let secret = &credentials.secret;
    let tls = credentials.tls.as_ref();
    let proven = Proven::by(stream);
    if let Err(why) = proven.admits(tls, &head) {
        return stream.send(vec![why.encode().to_vec().into()]).await;
    }
    if Kind::of(&head) == Some(Kind::Request) {
        let reply = request::reply(stream, (tls, proven), &head).await?;
        let reply = reply.unwrap_or_else(|why| why.encode().to_vec());
        return stream.send(vec![reply.into()]).await;
    }
    if let Some(Hello { cluster, node, .. }) = Hello::decode(&head) {
        knocked(Knock::Hello { cluster, node });
    } else if let (Some(Kind::Call), Ok(length)) = (Kind::of(&head), name_bytes(&head)) {
        let mut name = vec![0; length];
        fill(stream, &mut name).await?;
        if let Ok(name) = caller(&head, &name, secret) {
            knocked(Knock::Call(name.to_owned()));
        }
    }
    let answer = answer(&head, secret, about).unwrap_or_else(|why| why.encode().to_vec());
    stream.send(vec![answer.into()]).await
}
