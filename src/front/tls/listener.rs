//! The TLS of one listener, on all cores.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use corelog_base::{Principal, TimestampMs};
use corelog_metrics::tallies::HANDSHAKES_FAILED;
use corelog_rt::Stream;
use corelog_tls::authority::Holder;
use corelog_tls::rustls::pki_types::CertificateDer;
use corelog_tls::rustls::{self, InvalidMessage};
use corelog_tls::{Acceptor, Certificate, PrincipalRules, explain, is_tls_error};
use corelog_tls_stream::{Host, MaybeTls, Sniffed, sniff};
use futures_lite::future::or;

use super::complaints::Complaints;
use crate::audit::{Audit, Login};

/// From the connection to the end of its handshake, unless the listener's limit for a request is shorter.
const HANDSHAKE_WAIT_MAX: Duration = Duration::from_secs(10);

/// Clones share it.
#[derive(Clone, Debug)]
pub struct ListenerTls(Arc<Inner>);

/// How client certificates name principals.
#[derive(Clone, Debug)]
pub struct ClientNames {
    pub rules: PrincipalRules,
    /// A client without a certificate gets nothing. HTTP lets it shake hands all the same, because probes have none.
    pub is_required: bool,
    /// A member's certificate gets no name here. The login checks it, and serves nothing unless it is of this cluster.
    pub passes_nodes: bool,
}

#[derive(Debug)]
struct Inner {
    name: String,
    acceptor: Acceptor,
    names: Option<ClientNames>,
    takes_plaintext: bool,
    /// One per kind, so that a client with a wrong port doesn't hide one with a wrong certificate.
    plain_clients: Complaints,
    refusals: Complaints,
    floods: Complaints,
}

/// A connection after its handshake.
pub struct Accepted<S: Stream> {
    pub stream: MaybeTls<S>,
    /// The name of its certificate.
    pub principal: Option<Principal>,
}

impl ListenerTls {
    /// `names` is None where no certificate names the principal. It is given only if `acceptor` verifies certificates.
    pub fn new(name: &str, acceptor: Acceptor, names: Option<ClientNames>) -> Self {
        Self(Arc::new(Inner {
            name: name.to_owned(),
            acceptor,
            names,
            takes_plaintext: false,
            plain_clients: Complaints::new(),
            refusals: Complaints::new(),
            floods: Complaints::new(),
        }))
    }

    /// Also serves clients without TLS. They don't log in, and are `User:ANONYMOUS`.
    ///
    /// # Panics
    /// If there is a clone already.
    #[must_use]
    pub fn or_plaintext(mut self) -> Self {
        let inner = Arc::get_mut(&mut self.0).expect("no listener has it yet");
        inner.takes_plaintext = true;
        self
    }

    pub fn takes_plaintext(&self) -> bool {
        self.0.takes_plaintext
    }

    pub fn requires_certificate(&self) -> bool {
        self.0.names.as_ref().is_some_and(|names| names.is_required)
    }

    pub(crate) fn passes_nodes(&self) -> bool {
        self.0
            .names
            .as_ref()
            .is_some_and(|names| names.passes_nodes)
    }

    /// Whether the login must check this chain, because it claims to be a member's.
    pub(crate) fn leaves_to_login(&self, chain: &[CertificateDer<'_>]) -> bool {
        let leaf = chain.first().filter(|_| self.passes_nodes());
        leaf.is_some_and(|leaf| matches!(Holder::of(leaf), Holder::Member(_)))
    }

    /// Shakes hands. None if that fails: then the socket is closed, and the log says why.
    pub(crate) async fn accept<S: Stream>(
        &self,
        host: &impl Host,
        socket: S,
        wait: Duration,
        audit: &Audit,
    ) -> Option<Accepted<S>> {
        let wait = wait.min(HANDSHAKE_WAIT_MAX);
        let has_begun = AtomicBool::new(false);
        // A connection that ends or waits before its first byte is a check of the port, and no failed handshake.
        let shaken = async {
            let sniffed = sniff(socket.clone()).await.ok()?;
            if self.takes_plaintext() && !sniffed.is_tls() {
                let stream = sniffed.plain();
                let principal = None;
                return Some(Accepted { stream, principal });
            }
            has_begun.store(true, Ordering::Relaxed);
            self.accept_sniffed(host, sniffed, wait, audit).await
        };
        let late = async {
            host.pause(wait).await;
            if has_begun.load(Ordering::Relaxed) {
                let error = io::Error::new(
                    io::ErrorKind::TimedOut,
                    format!("it has not ended within {wait:?}"),
                );
                self.note_failure(socket.peer_addr(), &error, host.wall_clock());
            }
            None
        };
        let accepted = or(shaken, late).await;
        if accepted.is_none() {
            socket.close();
        }
        accepted
    }

    /// Runs the TLS handshake on a stream whose first byte has been inspected.
    pub async fn accept_sniffed<S: Stream>(
        &self,
        host: &impl Host,
        sniffed: Sniffed<S>,
        wait: Duration,
        audit: &Audit,
    ) -> Option<Accepted<S>> {
        let peer = sniffed.peer_addr();
        let wait = wait.min(HANDSHAKE_WAIT_MAX);
        let shaken = sniffed.accept(host, &self.0.acceptor, wait).await;
        let accepted = shaken.and_then(|stream| {
            let principal = self.principal(&stream).inspect_err(|_| stream.close())?;
            Ok(Accepted { stream, principal })
        });
        let login = |principal, refusal| Login {
            time: host.wall_clock(),
            address: peer,
            listener: &self.0.name,
            mechanism: "certificate",
            principal,
            refusal,
        };
        match &accepted {
            Ok(Accepted {
                principal: None, ..
            }) => {}
            Ok(Accepted { principal, .. }) => audit.login(login(principal.as_ref(), None)),
            Err(error) if is_about_the_certificate(error) => {
                let why = explain(error);
                audit.login(Login {
                    refusal: Some(&why),
                    ..login(None, None)
                });
            }
            Err(_) => {}
        }
        let failed = |error: &io::Error| self.note_failure(peer, error, host.wall_clock());
        accepted.inspect_err(failed).ok()
    }

    /// The address has too many handshakes under way.
    pub(super) fn note_flood(&self, peer: SocketAddr, count_max: usize, now: TimestampMs) {
        HANDSHAKES_FAILED.add(&self.0.name, 1.0);
        if let Some(skipped) = self.0.floods.admit(now) {
            tracing::warn!(
                %peer,
                listener = self.0.name,
                skipped,
                "closed a connection: its address has {count_max} unfinished TLS handshakes on this core"
            );
        }
    }

    fn principal<S: Stream>(&self, stream: &MaybeTls<S>) -> io::Result<Option<Principal>> {
        let (Some(names), Some(leaf)) = (&self.0.names, stream.peer_certificates().first()) else {
            return Ok(None);
        };
        if self.leaves_to_login(stream.peer_certificates()) {
            return Ok(None);
        }
        let principal =
            Certificate::parse(leaf).and_then(|leaf| names.rules.principal(&leaf.subject));
        principal
            .map(Some)
            .map_err(|why| io::Error::new(io::ErrorKind::PermissionDenied, why))
    }

    fn note_failure(&self, peer: SocketAddr, error: &io::Error, now: TimestampMs) {
        let listener = &self.0.name;
        HANDSHAKES_FAILED.add(listener, 1.0);
        if let Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) =
            cause(error)
        {
            if let Some(skipped) = self.0.plain_clients.admit(now) {
                tracing::warn!(
                    %peer,
                    listener,
                    skipped,
                    "a client without TLS has connected to a TLS listener: set its security.protocol to SSL or SASL_SSL"
                );
            }
            return;
        }
        let complaints = match error.kind() {
            io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => Some(&self.0.floods),
            io::ErrorKind::PermissionDenied => Some(&self.0.refusals),
            _ => is_tls_error(error).then_some(&self.0.refusals),
        };
        match complaints.and_then(|complaints| complaints.admit(now)) {
            Some(skipped) => {
                tracing::warn!(%peer, listener, skipped, "a TLS handshake failed: {}", explain(error))
            }
            None => tracing::debug!(%peer, listener, "a TLS handshake failed: {}", explain(error)),
        }
    }
}

fn cause(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

/// Whether this side has refused the client's certificate, or the lack of one.
fn is_about_the_certificate(error: &io::Error) -> bool {
    use rustls::Error::{InvalidCertificate, NoCertificatesPresented};
    error.kind() == io::ErrorKind::PermissionDenied
        || matches!(
            cause(error),
            Some(InvalidCertificate(_) | NoCertificatesPresented)
        )
}
