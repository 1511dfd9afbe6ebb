//! The greeting over a socket, from both sides. See [`crate::hello`] for what is said.

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use corelog_base::{CoreId, NodeId};
use corelog_rt::{Stream, TcpStream};
use corelog_tls::authority::Holder;
use corelog_tls_stream::MaybeTls;

use crate::age::Claim;
use crate::credentials::Proven;
use crate::head::{HEAD_BYTES, Kind};
use crate::hello::{Greeting, Hello, Side};
use crate::peers::Inner;
use crate::pulse::SWEEP;
use crate::question::{Introduction, answer, caller, name_bytes, reply};
use crate::receiver::Lane;
use crate::refusal::Refusal;
use crate::request;

/// How long a greeting may take: a stranger who is slow, or silent, is closed.
pub(crate) const GREET_WAIT: Duration = Duration::from_secs(2);

/// Why a connection did not come to be.
#[derive(Debug)]
pub(crate) enum Failed {
    /// By either side; the other one was told. The node is who the other side says it is.
    Refused(Option<NodeId>, Refusal),
    Io(io::Error),
}

impl From<io::Error> for Failed {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

pub(crate) async fn receive<S: Stream>(stream: &S) -> io::Result<[u8; HEAD_BYTES]> {
    let mut head = [0; HEAD_BYTES];
    fill(stream, &mut head).await?;
    Ok(head)
}

/// Reads so much and not one byte more: what follows belongs to frames.
pub(crate) async fn fill<S: Stream>(stream: &S, bytes: &mut [u8]) -> io::Result<()> {
    let mut count = 0;
    while count < bytes.len() {
        let missing = bytes.len() - count;
        let (received, buf) = stream.recv(BytesMut::with_capacity(missing)).await;
        if received? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let end = bytes.len().min(count + buf.len());
        bytes[count..end].copy_from_slice(&buf[..end - count]);
        count = end;
    }
    Ok(())
}

async fn send<S: Stream>(stream: &S, head: [u8; HEAD_BYTES]) -> io::Result<()> {
    stream.send(vec![Bytes::copy_from_slice(&head)]).await
}

async fn refuse<S: Stream>(stream: &S, node: Option<NodeId>, why: Refusal) -> Failed {
    // The reason for the refusal matters more than whether the peer hears it.
    let _ = send(stream, why.encode()).await;
    Failed::Refused(node, why)
}

impl Inner {
    /// Nobody without the secret can tell the next one from earlier ones.
    fn nonce(&self) -> [u8; 16] {
        let random = [
            self.rt.random().to_le_bytes(),
            self.rt.random().to_le_bytes(),
        ];
        let sum = self.me.secret.prove(&[b"nonce", &random[0], &random[1]]);
        let mut nonce = [0; 16];
        nonce.copy_from_slice(&sum[..16]);
        nonce
    }

    fn judge(&self, hello: &Hello, expected: Option<(NodeId, CoreId)>) -> Result<(), Refusal> {
        let known = self
            .nodes
            .with(|nodes| nodes.directories.incarnation(hello.node));
        hello.judge(&self.me, expected, known)
    }

    /// Whether this node still talks to who has proven so much.
    fn tolerates(&self, proven: Proven) -> Result<(), Refusal> {
        match proven {
            Proven::Tls(Holder::Member(member))
                if self
                    .nodes
                    .with(|nodes| nodes.directories.has_removed(member)) =>
            {
                Err(Refusal::Removed)
            }
            _ => proven.meets_stage(self.tls.get()),
        }
    }

    /// Returns once an open connection would be refused: its node was removed, or this one has come to require TLS.
    pub(crate) async fn until_refused(&self, stream: &MaybeTls<TcpStream>) {
        if self.tls.get().is_none() {
            return std::future::pending().await;
        }
        let proven = Proven::by(stream);
        while self.tolerates(proven).is_ok() {
            self.rt.sleep(SWEEP).await;
        }
    }

    /// This side's proof for the core that has said `hello`.
    fn prove(&self, greeting: &Greeting, side: Side, hello: &Hello) -> [u8; HEAD_BYTES] {
        let mut proof = greeting.prove(&self.me.secret, side);
        self.age(|age| age.claim(hello).write(&mut proof));
        proof
    }

    /// Compares the ages in a proof that was checked. No frame travels if that shows the running replicas outdated.
    fn compare(&self, side: Side, hello: &Hello, proof: &[u8; HEAD_BYTES]) -> Result<(), Refusal> {
        let claim = Claim::read(proof)?;
        self.age(|age| age.compare(hello, claim, side));
        if self.is_overtaken() {
            Err(Refusal::Starting)
        } else {
            Ok(())
        }
    }

    /// The answer to a node that wants to become a member. What becomes of that, it is told when it calls again.
    async fn hear(
        &self,
        stream: &MaybeTls<TcpStream>,
        head: &[u8; HEAD_BYTES],
        mut about: Introduction,
    ) -> io::Result<Result<Vec<u8>, Refusal>> {
        let mut name = match name_bytes(head) {
            Ok(length) => vec![0; length],
            Err(why) => return Ok(Err(why)),
        };
        fill(stream, &mut name).await?;
        Ok(caller(head, &name, &self.me.secret).map(|name| {
            about.refuses = self.nodes.with(|nodes| nodes.directories.call(name));
            reply(head, &self.me.secret, &about)
        }))
    }

    /// This core has connected and expects a certain other one.
    pub(crate) async fn greet(
        &self,
        stream: &MaybeTls<TcpStream>,
        expected: (NodeId, CoreId),
        lane: Lane,
    ) -> Result<Hello, Failed> {
        let mine = Hello::of(&self.me, lane).encode(self.nonce());
        send(stream, mine).await?;
        let theirs = receive(stream).await?;
        let node = Some(expected.0);
        if Kind::of(&theirs) == Some(Kind::Refusal) {
            return Err(Failed::Refused(node, Refusal::decode(&theirs)));
        }
        let Some(hello) = Hello::decode(&theirs) else {
            return Err(Failed::Refused(node, Refusal::Stranger));
        };
        let proven = Proven::by(stream);
        let judged = self.judge(&hello, Some(expected));
        let judged = judged.and_then(|()| proven.backs_hello(&hello));
        if let Err(why) = judged.and_then(|()| self.tolerates(proven)) {
            return Err(refuse(stream, node, why).await);
        }
        let greeting = Greeting {
            hellos: [mine, theirs],
        };
        send(stream, self.prove(&greeting, Side::Connects, &hello)).await?;
        let proof = receive(stream).await?;
        let proven = greeting.check(&self.me.secret, Side::Listens, &proof);
        let proven = proven.and_then(|()| self.compare(Side::Listens, &hello, &proof));
        proven.map_err(|why| Failed::Refused(node, why))?;
        Ok(hello)
    }

    /// Somebody has connected. Returns who it is, and what is sent to them once they are let in;
    /// none if it was only a question.
    pub(crate) async fn welcome(
        &self,
        stream: &MaybeTls<TcpStream>,
    ) -> Result<Option<(Hello, [u8; HEAD_BYTES])>, Failed> {
        let theirs = receive(stream).await?;
        let tls = self.tls.get();
        let certified = Proven::by(stream);
        let admitted = certified
            .admits(tls, &theirs)
            .and_then(|()| match Kind::of(&theirs) {
                Some(Kind::Question) => Ok(()),
                _ => self.tolerates(certified),
            });
        if let Err(why) = admitted {
            return Err(refuse(stream, None, why).await);
        }
        let Some(hello) = Hello::decode(&theirs) else {
            let about = self.nodes.with(|nodes| nodes.directories.about());
            let answer = match (Kind::of(&theirs), about) {
                (Some(Kind::Question), Some(about)) => answer(&theirs, &self.me.secret, &about),
                (Some(Kind::Call), Some(about)) => self.hear(stream, &theirs, about).await?,
                (Some(Kind::Question | Kind::Call), None) => Err(Refusal::Starting),
                (Some(Kind::Request), _) => {
                    request::reply(stream, (tls, certified), &theirs).await?
                }
                _ => Err(Refusal::Stranger),
            };
            return match answer {
                Ok(answer) => {
                    stream.send(vec![answer.into()]).await?;
                    Ok(None)
                }
                Err(why) => Err(refuse(stream, None, why).await),
            };
        };
        let node = Some(hello.node);
        if let Err(why) = certified.backs_hello(&hello) {
            return Err(refuse(stream, node, why).await);
        }
        // A node that starts goes through the greeting once it knows its age: all nodes may be waiting to compare.
        if self.receiver().is_none() && self.age(|_| ()).is_none() {
            return Err(refuse(stream, node, Refusal::Starting).await);
        }
        let mine = Hello::of(&self.me, hello.lane).encode(self.nonce());
        send(stream, mine).await?;
        let greeting = Greeting {
            hellos: [theirs, mine],
        };
        let proof = receive(stream).await?;
        let proven = greeting.check(&self.me.secret, Side::Connects, &proof);
        let welcome = proven
            .and_then(|()| self.judge(&hello, None))
            .and_then(|()| self.compare(Side::Connects, &hello, &proof))
            .and_then(|()| self.receiver().map(drop).ok_or(Refusal::Starting));
        if let Err(why) = welcome {
            return Err(refuse(stream, node, why).await);
        }
        let proof = self.prove(&greeting, Side::Listens, &hello);
        Ok(Some((hello, proof)))
    }
}
