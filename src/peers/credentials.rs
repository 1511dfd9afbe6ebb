//! How a connection between nodes gets its TLS, and what its certificate allows.
//!
//! | the other side has | it may |
//! |---|---|
//! | no TLS | do all but send requests, until [`Stage::Require`]; then nothing |
//! | TLS, and no certificate | send requests: that is how a machine comes with its token |
//! | a certificate that is not of a node of this authority | nothing: the handshake fails |
//! | the certificate of a node that is no member yet | also ask and call |
//! | a member's certificate | also greet, as the node and the data directory that it names |
//! | that of a member that was removed | only ask, which is how it learns of its removal |

use std::io;
use std::time::Duration;

use corelog_rt::Stream;
use corelog_tls::authority::Holder;
use corelog_tls::rustls::pki_types::ServerName;
use corelog_tls::{Connector, starts_handshake};
use corelog_tls_stream::{Host, MaybeTls, connect, sniff};

use crate::head::{HEAD_BYTES, Kind};
use crate::hello::Hello;
use crate::mutual_tls::{MutualTls, Stage};
use crate::question::Introduction;
use crate::refusal::Refusal;
use crate::secret::Secret;

/// Callers have shorter limits for all that they do with a connection.
const HANDSHAKE_WAIT: Duration = Duration::from_secs(10);

/// By which a node proves that it belongs to its cluster. The secret is checked within TLS too.
#[derive(Clone, Debug, Default)]
pub struct Credentials {
    pub secret: Secret,
    /// None if the node has no certificate.
    pub tls: Option<MutualTls>,
}

impl Credentials {
    /// For a connection that this node has made to ask a question.
    ///
    /// # Errors
    /// The handshake has failed.
    pub async fn dial<H: Host, S: Stream>(&self, host: &H, stream: S) -> io::Result<MaybeTls<S>> {
        match self.tls.as_ref().filter(|tls| tls.stage() >= Stage::Dial) {
            Some(tls) => dial_tls(host, tls.connector(), stream).await,
            None => Ok(MaybeTls::Plain(stream)),
        }
    }

    /// For a connection that somebody has made to this node. Its first byte tells TLS from a head.
    ///
    /// # Errors
    /// The connection has ended, or the handshake has failed.
    pub async fn accept<H: Host, S: Stream>(&self, host: &H, stream: S) -> io::Result<MaybeTls<S>> {
        accept(host, self.tls.as_ref(), stream).await
    }
}

/// `connector` has a configuration of [`corelog_tls::authority::client_config`].
///
/// # Errors
/// The handshake has failed.
pub async fn dial_tls<H: Host, S: Stream>(
    host: &H,
    connector: &Connector,
    stream: S,
) -> io::Result<MaybeTls<S>> {
    // It is neither sent nor checked.
    let name = ServerName::from(stream.peer_addr().ip());
    connect(host, connector, name, stream, HANDSHAKE_WAIT).await
}

/// Why a handshake between nodes has failed, as far as trying again doesn't help.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HandshakeFailure {
    /// One side doesn't know the authority of the other one.
    Foreign,
    /// The other side has answered, but not with TLS.
    Plain,
    /// A certificate has expired, or is not valid yet.
    Clock,
    /// A certificate of the right authority is not a node's.
    NoNode,
}

impl HandshakeFailure {
    pub fn of(error: &io::Error) -> Option<Self> {
        use corelog_tls::rustls::{AlertDescription as Alert, CertificateError as Bad, Error};
        Some(match error.get_ref()?.downcast_ref()? {
            Error::InvalidCertificate(Bad::UnknownIssuer)
            | Error::AlertReceived(Alert::UnknownCA) => Self::Foreign,
            Error::InvalidCertificate(Bad::InvalidPurpose)
            | Error::AlertReceived(Alert::UnsupportedCertificate) => Self::NoNode,
            Error::InvalidCertificate(
                Bad::ExpiredContext { .. } | Bad::NotValidYetContext { .. },
            )
            | Error::AlertReceived(Alert::CertificateExpired) => Self::Clock,
            Error::InvalidMessage(_) => Self::Plain,
            _ => return None,
        })
    }
}

/// A few words, with the remedy.
pub fn explain_handshake(error: &io::Error) -> String {
    let why = match HandshakeFailure::of(error) {
        None => return error.to_string(),
        Some(HandshakeFailure::Foreign) => {
            "the two sides have different authorities. Run `corelog security init` on one machine only, and start \
             the others with --token"
        }
        Some(HandshakeFailure::Plain) => "it speaks no TLS. If it is a node, start it with --token",
        Some(HandshakeFailure::Clock) => {
            "a certificate is not valid now. Compare the clocks of the two machines"
        }
        Some(HandshakeFailure::NoNode) => "a certificate is a client's, and not a node's",
    };
    why.to_owned()
}

pub(crate) async fn accept<H: Host, S: Stream>(
    host: &H,
    tls: Option<&MutualTls>,
    stream: S,
) -> io::Result<MaybeTls<S>> {
    let Some(tls) = tls else {
        return Ok(MaybeTls::Plain(stream));
    };
    let sniffed = sniff(stream).await?;
    if sniffed.is_tls() {
        sniffed.accept(host, tls.acceptor(), HANDSHAKE_WAIT).await
    } else {
        Ok(sniffed.plain())
    }
}

/// What a connection has proven of its other end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Proven {
    /// It has no TLS.
    Nothing,
    Tls(Holder),
}

impl Proven {
    pub(crate) fn by<S: Stream>(stream: &MaybeTls<S>) -> Self {
        let leaf = stream.peer_certificates().first();
        if stream.is_tls() {
            Self::Tls(leaf.map_or(Holder::Other, |leaf| Holder::of(leaf)))
        } else {
            Self::Nothing
        }
    }

    /// Whether the connection may start with this head.
    pub(crate) fn admits(
        self,
        tls: Option<&MutualTls>,
        head: &[u8; HEAD_BYTES],
    ) -> Result<(), Refusal> {
        match (self, Kind::of(head)) {
            (Self::Nothing, None) if starts_handshake(head) => Err(Refusal::NoCertificate),
            (_, None) => Err(Refusal::Stranger),
            (Self::Nothing, Some(Kind::Request)) => Err(Refusal::TlsRequired),
            (Self::Nothing, _) => self.meets_stage(tls),
            (Self::Tls(_), Some(Kind::Request)) => Ok(()),
            (Self::Tls(Holder::Other), _) => Err(Refusal::Certificate),
            (Self::Tls(_), _) => Ok(()),
        }
    }

    pub(crate) fn meets_stage(self, tls: Option<&MutualTls>) -> Result<(), Refusal> {
        if self == Self::Nothing && tls.is_some_and(|tls| tls.stage() == Stage::Require) {
            Err(Refusal::TlsRequired)
        } else {
            Ok(())
        }
    }

    /// Whether the other end may say this of itself.
    pub(crate) fn backs_hello(self, hello: &Hello) -> Result<(), Refusal> {
        match self {
            Self::Nothing => Ok(()),
            Self::Tls(Holder::Member(member))
                if (member.node, member.incarnation) == (hello.node, hello.incarnation) =>
            {
                Ok(())
            }
            Self::Tls(_) => Err(Refusal::Certificate),
        }
    }

    /// As [`Proven::backs_hello`]. Only a member answers for a cluster.
    pub(crate) fn backs_answer(self, says: &Introduction) -> Result<(), Refusal> {
        match self {
            Self::Tls(Holder::Member(member)) if member.incarnation == says.incarnation => Ok(()),
            Self::Tls(_) if says.founded.is_some() => Err(Refusal::Certificate),
            _ => Ok(()),
        }
    }
}
