//! Sets up TLS on a connection between nodes, and decides what the peer's certificate permits.
//!
//! | the other side has | it may |
//! |---|---|
//! | no TLS | do everything except security requests, until [`Stage::Require`]; then nothing |
//! | TLS, and no certificate | send security requests, which is how a machine presents its token |
//! | a certificate that is not a node's of this authority | do nothing: the TLS handshake fails |
//! | the certificate of a node that is not a member yet | also send queries and announcements |
//! | a member's certificate | also send a hello, as the node and data directory that it names |
//! | the certificate of a removed member | only send queries, by which it learns of its removal |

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

/// The upper limit for a TLS handshake. Callers set shorter limits on their whole exchange.
const HANDSHAKE_WAIT/*>TLS_HANDSHAKE_TIMEOUT*/: Duration = Duration::from_secs(10);

/// The secret and the certificate with which a node proves that it belongs to its cluster. The
/// secret is checked within TLS too.
#[derive(Clone, Debug, Default)]
pub struct Credentials/*>PeerCredentials*/ {
    pub secret: Secret,
    /// The node's TLS state. `None` if it has no certificate.
    pub tls: Option<MutualTls>,
}

impl Credentials {
    /// Starts TLS on a connection that this node has opened for a query, if the node's stage dials
    /// with TLS.
    ///
    /// # Errors
    /// If the TLS handshake fails.
    pub async fn dial/*>secure_outgoing*/<H: Host, S: Stream>(&self, host: &H, stream: S) -> io::Result<MaybeTls<S>> {
        match self.tls.as_ref().filter(|tls| tls.stage() >= Stage::Dial) {
            Some(tls) => dial_tls(host, tls.connector(), stream).await,
            None => Ok(MaybeTls::Plain(stream)),
        }
    }

    /// Accepts TLS on an incoming connection, if its first byte starts a TLS handshake.
    ///
    /// # Errors
    /// If the connection closes, or the TLS handshake fails.
    pub async fn accept/*>secure_incoming*/<H: Host, S: Stream>(&self, host: &H, stream: S) -> io::Result<MaybeTls<S>> {
        accept(host, self.tls.as_ref(), stream).await
    }
}

/// Performs the client's side of a TLS handshake with a node. `connector` must have a configuration
/// from [`corelog_tls::authority::client_config`].
///
/// # Errors
/// If the handshake fails.
pub async fn dial_tls<H: Host, S: Stream>(
    host: &H,
    connector: &Connector,
    stream: S,
) -> io::Result<MaybeTls<S>> {
    // rustls needs a server name, but this one is neither sent nor verified.
    let name = ServerName::from(stream.peer_addr().ip());
    connect(host, connector, name, stream, HANDSHAKE_WAIT).await
}

/// A cause of a failed TLS handshake between nodes that retrying doesn't fix.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HandshakeFailure/*>TlsHandshakeFailure*/ {
    /// One side doesn't trust the authority of the other.
    Foreign/*>UnknownAuthority*/,
    /// The other side has responded, but not with TLS.
    Plain/*>NotTls*/,
    /// A certificate has expired, or is not valid yet.
    Clock/*>OutsideValidity*/,
    /// A certificate of the right authority is not a node's.
    NoNode/*>NotNodeCertificate*/,
}

impl HandshakeFailure {
    /// Returns the cause of a TLS error. `None` for any other error, which may be temporary.
    pub fn of/*>classify*/(error: &io::Error) -> Option<Self> {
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

/// Describes a failed TLS handshake, with the remedy if the cause is known.
pub fn explain_handshake(error: &io::Error) -> String {
    let message = match HandshakeFailure::of(error) {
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
    message.to_owned()
}

/// Accepts TLS if this node has a certificate and the peer starts a TLS handshake. Otherwise the
/// connection stays plaintext.
pub(crate) async fn accept/*>accept_optional_tls*/<H: Host, S: Stream>(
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

/// The identity of a connection's other end, as far as TLS has verified it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Proven/*>TlsIdentity*/ {
    /// The connection has no TLS.
    Nothing/*>Plaintext*/,
    /// The holder that the peer's certificate names, or [`Holder::Other`] without a certificate.
    Tls(Holder),
}

impl Proven {
    /// Reads the identity from the peer's certificate.
    pub(crate) fn by/*>from_stream*/<S: Stream>(stream: &MaybeTls<S>) -> Self {
        let leaf = stream.peer_certificates().first();
        if stream.is_tls() {
            Self::Tls(leaf.map_or(Holder::Other, |leaf| Holder::of(leaf)))
        } else {
            Self::Nothing
        }
    }

    /// Checks that this identity may start a connection with `head`.
    pub(crate) fn admits/*>authorize*/(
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

    /// Rejects a plaintext connection once this node requires TLS.
    pub(crate) fn meets_stage/*>check_stage*/(self, tls: Option<&MutualTls>) -> Result<(), Refusal> {
        if self == Self::Nothing && tls.is_some_and(|tls| tls.stage() == Stage::Require) {
            Err(Refusal::TlsRequired)
        } else {
            Ok(())
        }
    }

    /// Checks that the certificate names the same node and incarnation as `hello`. A plaintext
    /// connection passes.
    pub(crate) fn backs_hello/*>check_hello*/(self, hello: &Hello) -> Result<(), Refusal> {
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

    /// Checks that a node that claims membership in a cluster has that member's certificate. A
    /// plaintext connection passes.
    pub(crate) fn backs_answer/*>check_introduction*/(self, introduction: &Introduction) -> Result<(), Refusal> {
        match self {
            Self::Tls(Holder::Member(member)) if member.incarnation == introduction.incarnation => Ok(()),
            Self::Tls(_) if introduction.founded.is_some() => Err(Refusal::Certificate),
            _ => Ok(()),
        }
    }
}
