//! Runs both sides of the peer handshake over a socket. [`crate::hello`] describes the messages.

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

/// How long a handshake may take. A slower connection is closed.
pub(crate) const GREET_WAIT/*>HANDSHAKE_TIMEOUT*/: Duration = Duration::from_secs(2);

/// The reason why a connection with a peer was not established.
#[derive(Debug)]
pub(crate) enum Failed/*>PeerConnectError*/ {
    /// One side has refused, and notified the other. The id is the peer's claimed or expected node
    /// id.
    Refused(Option<NodeId>, Refusal),
    Io(io::Error),
}

impl From<io::Error> for Failed {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// Reads the 64-byte head that starts each handshake message.
pub(crate) async fn receive/*>read_head*/<S: Stream>(stream: &S) -> io::Result<[u8; HEAD_BYTES]> {
    let mut head = [0; HEAD_BYTES];
    fill(stream, &mut head).await?;
    Ok(head)
}

/// Fills `bytes` from the stream. It reads no further, because the following bytes belong to
/// frames.
pub(crate) async fn fill/*>read_exact*/<S: Stream>(stream: &S, bytes: &mut [u8]) -> io::Result<()> {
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

async fn send/*>send_head*/<S: Stream>(stream: &S, head: [u8; HEAD_BYTES]) -> io::Result<()> {
    stream.send(vec![Bytes::copy_from_slice(&head)]).await
}

/// Notifies the peer of a refusal, and returns the refusal as an error.
async fn refuse/*>send_refusal*/<S: Stream>(stream: &S, node: Option<NodeId>, refusal: Refusal) -> Failed {
    // The caller needs the reason for the refusal, even if the send fails.
    let _ = send(stream, refusal.encode()).await;
    Failed::Refused(node, refusal)
}

impl Inner {
    /// Returns a nonce that can't be predicted from earlier ones without the secret.
    fn nonce/*>generate_nonce*/(&self) -> [u8; 16] {
        let random = [
            self.rt.random().to_le_bytes(),
            self.rt.random().to_le_bytes(),
        ];
        let mac = self.me.secret.prove(&[b"nonce", &random[0], &random[1]]);
        let mut nonce = [0; 16];
        nonce.copy_from_slice(&mac[..16]);
        nonce
    }

    /// Checks a peer's hello against this node, and against the peer's valid incarnation.
    fn judge/*>validate_hello*/(&self, hello: &Hello, expected: Option<(NodeId, CoreId)>) -> Result<(), Refusal> {
        let incarnation = self
            .nodes
            .with(|nodes| nodes.directories.incarnation(hello.node));
        hello.judge(&self.me, expected, incarnation)
    }

    /// Rejects a member that was removed, and a plaintext connection once TLS is required.
    fn tolerates/*>check_still_allowed*/(&self, identity: Proven) -> Result<(), Refusal> {
        match identity {
            Proven::Tls(Holder::Member(member))
                if self
                    .nodes
                    .with(|nodes| nodes.directories.has_removed(member)) =>
            {
                Err(Refusal::Removed)
            }
            _ => identity.meets_stage(self.tls.get()),
        }
    }

    /// Returns once an open connection is no longer allowed: its node was removed, or this node now
    /// requires TLS.
    pub(crate) async fn until_refused/*>wait_until_revoked*/(&self, stream: &MaybeTls<TcpStream>) {
        if self.tls.get().is_none() {
            return std::future::pending().await;
        }
        let identity = Proven::by(stream);
        while self.tolerates(identity).is_ok() {
            self.rt.sleep(SWEEP).await;
        }
    }

    /// Builds this side's proof of the secret, with the age claim for the sender of `hello`.
    fn prove/*>build_proof*/(&self, transcript: &Greeting, side: Side, hello: &Hello) -> [u8; HEAD_BYTES] {
        let mut proof = transcript.prove(&self.me.secret, side);
        self.age(|age| age.claim(hello).write(&mut proof));
        proof
    }

    /// Compares the age counters in a verified proof. Refuses the connection if the replicas that
    /// run here turn out to be outdated.
    fn compare/*>compare_ages*/(&self, side: Side, hello: &Hello, proof: &[u8; HEAD_BYTES]) -> Result<(), Refusal> {
        let claim = Claim::read(proof)?;
        self.age(|age| age.compare(hello, claim, side));
        if self.is_overtaken() {
            Err(Refusal::Starting)
        } else {
            Ok(())
        }
    }

    /// Reads the name of a node that wants to join, and returns the encoded response. The node
    /// learns the outcome of its admission from a later announcement.
    async fn hear/*>handle_announcement*/(
        &self,
        stream: &MaybeTls<TcpStream>,
        head: &[u8; HEAD_BYTES],
        mut introduction: Introduction,
    ) -> io::Result<Result<Vec<u8>, Refusal>> {
        let mut name = match name_bytes(head) {
            Ok(length) => vec![0; length],
            Err(refusal) => return Ok(Err(refusal)),
        };
        fill(stream, &mut name).await?;
        Ok(caller(head, &name, &self.me.secret).map(|name| {
            introduction.refuses = self.nodes.with(|nodes| nodes.directories.call(name));
            reply(head, &self.me.secret, &introduction)
        }))
    }

    /// Runs the connecting side of the handshake with the `expected` core, and returns its hello.
    pub(crate) async fn greet/*>handshake_outgoing*/(
        &self,
        stream: &MaybeTls<TcpStream>,
        expected: (NodeId, CoreId),
        class: Lane,
    ) -> Result<Hello, Failed> {
        let sent = Hello::of(&self.me, class).encode(self.nonce());
        send(stream, sent).await?;
        let received = receive(stream).await?;
        let node = Some(expected.0);
        if Kind::of(&received) == Some(Kind::Refusal) {
            return Err(Failed::Refused(node, Refusal::decode(&received)));
        }
        let Some(hello) = Hello::decode(&received) else {
            return Err(Failed::Refused(node, Refusal::Stranger));
        };
        let identity = Proven::by(stream);
        let validated = self.judge(&hello, Some(expected));
        let validated = validated.and_then(|()| identity.backs_hello(&hello));
        if let Err(refusal) = validated.and_then(|()| self.tolerates(identity)) {
            return Err(refuse(stream, node, refusal).await);
        }
        let transcript = Greeting {
            hellos: [sent, received],
        };
        send(stream, self.prove(&transcript, Side::Connects, &hello)).await?;
        let proof = receive(stream).await?;
        let verified = transcript.check(&self.me.secret, Side::Listens, &proof);
        let verified = verified.and_then(|()| self.compare(Side::Listens, &hello, &proof));
        verified.map_err(|refusal| Failed::Refused(node, refusal))?;
        Ok(hello)
    }

    /// Runs the accepting side of the handshake. Returns the peer's hello, and the proof to send
    /// once the connection is registered. `None` if the peer only sent a query or request, which
    /// has been served.
    pub(crate) async fn welcome/*>handshake_incoming*/(
        &self,
        stream: &MaybeTls<TcpStream>,
    ) -> Result<Option<(Hello, [u8; HEAD_BYTES])>, Failed> {
        let received = receive(stream).await?;
        let tls = self.tls.get();
        let identity = Proven::by(stream);
        let admitted = identity
            .admits(tls, &received)
            .and_then(|()| match Kind::of(&received) {
                // A removed node may still query, which is how it learns of its removal.
                Some(Kind::Question) => Ok(()),
                _ => self.tolerates(identity),
            });
        if let Err(refusal) = admitted {
            return Err(refuse(stream, None, refusal).await);
        }
        let Some(hello) = Hello::decode(&received) else {
            let introduction = self.nodes.with(|nodes| nodes.directories.about());
            let response = match (Kind::of(&received), introduction) {
                (Some(Kind::Question), Some(introduction)) => answer(&received, &self.me.secret, &introduction),
                (Some(Kind::Call), Some(introduction)) => self.hear(stream, &received, introduction).await?,
                (Some(Kind::Question | Kind::Call), None) => Err(Refusal::Starting),
                (Some(Kind::Request), _) => {
                    request::reply(stream, tls, identity, &received).await?
                }
                _ => Err(Refusal::Stranger),
            };
            return match response {
                Ok(response) => {
                    stream.send(vec![response.into()]).await?;
                    Ok(None)
                }
                Err(refusal) => Err(refuse(stream, None, refusal).await),
            };
        };
        let node = Some(hello.node);
        if let Err(refusal) = identity.backs_hello(&hello) {
            return Err(refuse(stream, node, refusal).await);
        }
        // A starting node runs the handshake as soon as it has loaded its age, because all nodes
        // may be waiting to compare.
        if self.receiver().is_none() && self.age(|_| ()).is_none() {
            return Err(refuse(stream, node, Refusal::Starting).await);
        }
        let sent = Hello::of(&self.me, hello.lane).encode(self.nonce());
        send(stream, sent).await?;
        let transcript = Greeting {
            hellos: [received, sent],
        };
        let proof = receive(stream).await?;
        let verified = transcript.check(&self.me.secret, Side::Connects, &proof);
        let accepted = verified
            .and_then(|()| self.judge(&hello, None))
            .and_then(|()| self.compare(Side::Connects, &hello, &proof))
            .and_then(|()| self.receiver().map(drop).ok_or(Refusal::Starting));
        if let Err(refusal) = accepted {
            return Err(refuse(stream, node, refusal).await);
        }
        let proof = self.prove(&transcript, Side::Listens, &hello);
        Ok(Some((hello, proof)))
    }
}
