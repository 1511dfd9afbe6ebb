//! Issues and renews this node's certificate. The node has the authority's key, so it needs no
//! other node for that.

use std::sync::Arc;
use std::time::Duration;

use corelog_base::TimestampMs;
use corelog_config::NodeSettings;
use corelog_data_dir::blocking::run_blocking;
use corelog_data_dir::member::LocalMember;
use corelog_host::local_names::local_names;
use corelog_host::peer_address::PeerAddress;
use corelog_metrics::process_wide::{CERTIFICATE_EXPIRY, CERTIFICATE_LIFETIME};
use corelog_node_error::Error;
use corelog_peers::{MutualTls, PeerTlsStage};
use corelog_tls::authority::{
    AuthorityKeyRing, CertificateHolder, CertificateSpec, CertifiedMember, SecurityDir,
};
use corelog_tls::{KeyWithChain, format_date, now};
use tokio::sync::{Mutex, watch};
use tokio::time::sleep;

use crate::messages::RotationRequest;

/// The longest pause between two checks for a renewal. One long sleep would miss a jump of the
/// clock.
const RENEWAL_CHECK_INTERVAL_MAX: Duration = Duration::from_secs(60);
/// A certificate is checked for renewal at least this many times during its lifetime.
const CHECKS_PER_LIFETIME_MIN: u32 = 20;

/// Owns the authority's keys and this node's certificate: it issues, stores and renews them.
pub(super) struct CertificateManager {
    /// The security directory.
    dir: SecurityDir,
    keys: AuthorityKeyRing,
    /// Publishes the keys after each change.
    active_keys: watch::Sender<ActiveKeys>,
    tls: MutualTls,
    /// The holder, hosts and lifetime that the certificate must have.
    spec: CertificateSpec,
    /// The node's key and certificate, as stored in the directory.
    stored_identity: KeyWithChain,
}

/// The stored authorities and certificate that apply to new connections.
#[derive(Clone)]
pub(super) struct ActiveKeys {
    pub(super) keys: AuthorityKeyRing,
    /// The time at which the node's certificate expires.
    pub(super) certificate_expiry: TimestampMs,
}

/// Returns the identity that the node's certificate must name: its membership, or blank before it
/// has joined.
pub(super) fn certificate_holder(member: &LocalMember) -> CertificateHolder {
    member.local_entry().map_or(CertificateHolder::UnjoinedNode, |local| {
        CertificateHolder::Member(CertifiedMember {
            node: local.replica.node,
            replica: local.replica.id,
            incarnation: local.incarnation,
        })
    })
}

/// Describes a certificate that is valid for this machine's names, and for every host that the node
/// advertises or listens on.
pub(super) fn certificate_spec(
    settings: &NodeSettings,
    holder: CertificateHolder,
    peer_address: Option<&PeerAddress>,
) -> CertificateSpec {
    let mut hosts = local_names();
    hosts.extend(settings.security.names.iter().cloned());

    let mut listens = vec![settings.http_listen];
    listens.extend(settings.registry_listen);
    for listener in settings.listeners().unwrap_or_default() {
        hosts.push(listener.advertised_host);
        listens.push(listener.bind_address);
    }
    if let Ok(Some(listen)) = settings.native_listen() {
        hosts.push(settings.native_advertised_host(listen));
        listens.push(listen);
    }

    hosts.extend(peer_address.map(|peer_address| peer_address.name.host.clone()));
    let addresses =
        listens.iter().map(|address| address.ip()).filter(|address| !address.is_unspecified());
    hosts.extend(addresses.map(|address| address.to_string()));

    hosts.sort();
    hosts.dedup();
    CertificateSpec { holder, hosts, lifetime: settings.security.certificate_lifetime }
}

/// Sets the expiry metric that has the label `certificate`.
fn set_expiry_metric(certificate: &str, expires: TimestampMs) {
    CERTIFICATE_EXPIRY.set(certificate, (expires.0 / 1000) as f64);
}

impl CertificateManager {
    /// Stores the authority, and issues a certificate unless the stored one matches `spec`.
    /// `applicant_tls` is reused if the node has had TLS as an applicant. It blocks on file I/O.
    ///
    /// # Errors
    /// If a file can't be written.
    pub(super) fn open(
        dir: SecurityDir,
        keys: AuthorityKeyRing,
        spec: CertificateSpec,
        stage: PeerTlsStage,
        applicant_tls: Option<MutualTls>,
    ) -> Result<Self, Error> {
        dir.store_authority(&keys)?;

        let authority = keys.signer();
        let is_usable = |identity: &KeyWithChain| {
            spec.is_met_by(identity, now())
                && authority.anchor().verified_holder(identity.chain()) == spec.holder
        };
        let stored = match dir.load_node_key().filter(is_usable) {
            Some(identity) => identity,
            None => {
                let key = authority.issue(&spec, now())?;
                dir.store_node_key(&key)?;
                key.identity
            }
        };

        let tls =
            applicant_tls.unwrap_or_else(|| MutualTls::new(authority.anchor(), &stored, stage));
        tls.trusted().replace(keys.anchors());
        tls.set_identity(&stored);

        let active_keys = watch::Sender::new(ActiveKeys {
            keys: keys.clone(),
            certificate_expiry: stored.certificate().not_after,
        });
        let manager = Self { dir, keys, active_keys, tls, spec, stored_identity: stored };
        manager.publish();
        Ok(manager)
    }

    pub(super) fn tls(&self) -> MutualTls {
        self.tls.clone()
    }

    /// Returns a receiver that always has the keys in use.
    pub(super) fn subscribe(&self) -> watch::Receiver<ActiveKeys> {
        self.active_keys.subscribe()
    }

    /// Updates the expiry metrics, and sends the current keys to the subscribers.
    fn publish(&self) {
        let keys = self.keys.clone();
        let expires = self.stored_identity.certificate().not_after;

        set_expiry_metric("node", expires);
        CERTIFICATE_LIFETIME.set("node", self.spec.lifetime.as_secs_f64());
        set_expiry_metric("authority", keys.signer().anchor().not_after());

        self.active_keys.send_replace(ActiveKeys { keys, certificate_expiry: expires });
    }

    /// Applies one step of replacing the authority, and reissues the certificate if the signer has
    /// changed. The rename of `authority.key` commits the step. After a crash, startup derives the
    /// other files from it.
    ///
    /// # Errors
    /// If the step is out of order, or a file can't be written. The step may be repeated.
    pub(super) async fn rotate(&mut self, step: &RotationRequest) -> Result<(), Error> {
        let dir = self.dir.clone();
        let keys = step.apply(&self.keys)?;
        self.keys = run_blocking(move || dir.store_authority(&keys).map(|()| keys)).await?;
        self.tls.trusted().replace(self.keys.anchors());

        if self.keys.signer().anchor().verified_holder(self.stored_identity.chain())
            != self.spec.holder
        {
            return self.issue().await;
        }
        self.publish();
        Ok(())
    }

    /// Changes what the certificate must contain, and reissues it unless it already matches.
    ///
    /// # Errors
    /// If the certificate can't be written.
    pub(super) async fn set_spec(&mut self, spec: CertificateSpec) -> Result<(), Error> {
        self.spec = spec;
        if self.spec.is_met_by(&self.stored_identity, now()) { Ok(()) } else { self.issue().await }
    }

    /// Issues and stores a new certificate. Peer connections use it at once, even if the disk is
    /// full or hangs. The client listeners read it from the file.
    async fn issue(&mut self) -> Result<(), Error> {
        let key = self.keys.signer().issue(&self.spec, now())?;
        self.tls.set_identity(&key.identity);
        let dir = self.dir.clone();
        self.stored_identity =
            run_blocking(move || dir.store_node_key(&key).map(|()| key.identity)).await?;
        self.publish();
        Ok(())
    }

    /// Renews the certificate whenever it is due. Never returns.
    pub(super) async fn renewal_loop(manager: Arc<Mutex<Self>>) {
        loop {
            let lifetime = manager.lock().await.renew_if_due().await;
            sleep(RENEWAL_CHECK_INTERVAL_MAX.min(lifetime / CHECKS_PER_LIFETIME_MIN)).await;
        }
    }

    /// Renews the certificate if it is due or no longer matches. Returns the configured lifetime.
    async fn renew_if_due(&mut self) -> Duration {
        if self.spec.is_renewal_due(&self.stored_identity, now())
            || !self.spec.is_met_by(&self.stored_identity, now())
        {
            let issued = self.issue().await;
            let expires = format_date(self.stored_identity.certificate().not_after);
            match issued {
                Ok(()) => tracing::info!(expires, "renewed this node's certificate"),
                Err(error) => {
                    tracing::warn!(expires, "cannot renew this node's certificate: {error}")
                }
            }
        }
        self.spec.lifetime
    }
}
