//! Issues and renews this node's certificate. The node has the authority's key, so it needs no
//! other node for that.

use std::sync::Arc;
use std::time::Duration;

use corelog_base::TimestampMs;
use corelog_metrics::tallies::{CERTIFICATE_EXPIRY, CERTIFICATE_LIFETIME};
use corelog_peers::{MutualTls, Stage};
use corelog_tls::authority::{Directory, Holder, KeyRing, Membership, Order};
use corelog_tls::{Identity, date, now};
use tokio::sync::{Mutex, watch};
use tokio::time::sleep;

use crate::config::Settings;
use crate::data_dir::blocking::on_disk;
use crate::data_dir::member::Member;
use crate::error::Error;
use crate::host::own_names::own_names;
use crate::host::peer_address::PeerAddress;
use crate::security::messages::Step;

/// The longest pause between two checks for a renewal. One long sleep would miss a jump of the
/// clock.
const LOOK_EVERY_MAX/*>RENEWAL_CHECK_INTERVAL_MAX*/: Duration = Duration::from_secs(60);
/// A certificate is checked for renewal at least this many times during its lifetime.
const LOOKS_PER_LIFETIME_MIN/*>CHECKS_PER_LIFETIME_MIN*/: u32 = 20;

/// Owns the authority's keys and this node's certificate: it issues, stores and renews them.
pub(super) struct Keeper/*>CertificateManager*/ {
    /// The security directory.
    dir: Directory,
    keys: KeyRing,
    /// Publishes the keys after each change.
    in_use/*>active_keys*/: watch::Sender<InUse>,
    tls: MutualTls,
    /// The holder, hosts and lifetime that the certificate must have.
    order/*>spec*/: Order,
    /// The node's key and certificate, as stored in the directory.
    stored/*>stored_identity*/: Identity,
}

/// The stored authorities and certificate that apply to new connections.
#[derive(Clone)]
pub(super) struct InUse/*>ActiveKeys*/ {
    pub(super) keys: KeyRing,
    /// The time at which the node's certificate expires.
    pub(super) expires/*>certificate_expiry*/: TimestampMs,
}

/// Returns the identity that the node's certificate must name: its membership, or blank before it
/// has joined.
pub(super) fn holder/*>certificate_holder*/(member: &Member) -> Holder {
    member.me().map_or(Holder::Blank, |local| {
        Holder::Member(Membership {
            node: local.replica.node,
            replica: local.replica.id,
            incarnation: local.incarnation,
        })
    })
}

/// Describes a certificate that is valid for this machine's names, and for every host that the node
/// advertises or listens on.
pub(super) fn order/*>certificate_spec*/(settings: &Settings, holder: Holder, peer_address: Option<&PeerAddress>) -> Order {
    let mut hosts = own_names();
    hosts.extend(settings.security.names.iter().cloned());
    let mut listens = vec![settings.http_listen];
    for listener in settings.listeners().unwrap_or_default() {
        hosts.push(listener.host);
        listens.push(listener.at);
    }
    if let Ok(Some(listen)) = settings.native_listen() {
        hosts.push(settings.native_host(listen));
        listens.push(listen);
    }
    hosts.extend(peer_address.map(|peer_address| peer_address.name.host.clone()));
    let addresses = listens
        .iter()
        .map(|address| address.ip())
        .filter(|address| !address.is_unspecified());
    hosts.extend(addresses.map(|address| address.to_string()));
    hosts.sort();
    hosts.dedup();
    Order {
        holder,
        hosts,
        lifetime: settings.security.certificate_lifetime,
    }
}

/// Sets the expiry metric that has the label `certificate`.
fn show_expiry/*>set_expiry_metric*/(certificate: &str, expires: TimestampMs) {
    CERTIFICATE_EXPIRY.set(certificate, (expires.0 / 1000) as f64);
}

impl Keeper {
    /// Stores the authority, and issues a certificate unless the stored one matches `spec`.
    /// `applicant_tls` is reused if the node has had TLS as an applicant. It blocks on file I/O.
    ///
    /// # Errors
    /// If a file can't be written.
    pub(super) fn open(
        dir: Directory,
        keys: KeyRing,
        spec: Order,
        stage: Stage,
        applicant_tls: Option<MutualTls>,
    ) -> Result<Self, Error> {
        dir.store_authority(&keys)?;
        let authority = keys.signer();
        let is_usable = |identity: &Identity| {
            spec.is_met_by(identity, now())
                && authority.anchor().holder(identity.chain()) == spec.holder
        };
        let stored = match dir.node_key().filter(is_usable) {
            Some(identity) => identity,
            None => {
                let key = authority.issue(&spec, now())?;
                dir.store_node_key(&key)?;
                key.identity
            }
        };
        let tls = applicant_tls.unwrap_or_else(|| MutualTls::new(authority.anchor(), &stored, stage));
        tls.trusted().replace(keys.anchors());
        tls.renew(&stored);
        let active_keys = watch::Sender::new(InUse {
            keys: keys.clone(),
            expires: stored.certificate().not_after,
        });
        let manager = Self {
            dir,
            keys,
            in_use: active_keys,
            tls,
            order: spec,
            stored,
        };
        manager.publish();
        Ok(manager)
    }

    pub(super) fn tls(&self) -> MutualTls {
        self.tls.clone()
    }

    /// Returns a receiver that always has the keys in use.
    pub(super) fn in_use/*>subscribe*/(&self) -> watch::Receiver<InUse> {
        self.in_use.subscribe()
    }

    /// Updates the expiry metrics, and sends the current keys to the subscribers.
    fn publish(&self) {
        let keys = self.keys.clone();
        let expires = self.stored.certificate().not_after;
        show_expiry("node", expires);
        CERTIFICATE_LIFETIME.set("node", self.order.lifetime.as_secs_f64());
        show_expiry("authority", keys.signer().anchor().not_after());
        self.in_use.send_replace(InUse { keys, expires });
    }

    /// Applies one step of replacing the authority, and reissues the certificate if the signer has
    /// changed. The rename of `authority.key` commits the step. After a crash, startup derives the
    /// other files from it.
    ///
    /// # Errors
    /// If the step is out of order, or a file can't be written. The step may be repeated.
    pub(super) async fn rotate(&mut self, step: &Step) -> Result<(), Error> {
        let dir = self.dir.clone();
        let keys = step.apply(&self.keys)?;
        self.keys = on_disk(move || dir.store_authority(&keys).map(|()| keys)).await?;
        self.tls.trusted().replace(self.keys.anchors());
        if self.keys.signer().anchor().holder(self.stored.chain()) != self.order.holder {
            return self.issue().await;
        }
        self.publish();
        Ok(())
    }

    /// Changes what the certificate must contain, and reissues it unless it already matches.
    ///
    /// # Errors
    /// If the certificate can't be written.
    pub(super) async fn reorder/*>set_spec*/(&mut self, spec: Order) -> Result<(), Error> {
        self.order = spec;
        if self.order.is_met_by(&self.stored, now()) {
            Ok(())
        } else {
            self.issue().await
        }
    }

    /// Issues and stores a new certificate. Peer connections use it at once, even if the disk is
    /// full or hangs. The client listeners read it from the file.
    async fn issue(&mut self) -> Result<(), Error> {
        let key = self.keys.signer().issue(&self.order, now())?;
        self.tls.renew(&key.identity);
        let dir = self.dir.clone();
        self.stored = on_disk(move || dir.store_node_key(&key).map(|()| key.identity)).await?;
        self.publish();
        Ok(())
    }

    /// Renews the certificate whenever it is due. Never returns.
    pub(super) async fn renew/*>renewal_loop*/(manager: Arc<Mutex<Self>>) {
        loop {
            let lifetime = manager.lock().await.renew_if_due().await;
            sleep(LOOK_EVERY_MAX.min(lifetime / LOOKS_PER_LIFETIME_MIN)).await;
        }
    }

    /// Renews the certificate if it is due or no longer matches. Returns the configured lifetime.
    async fn renew_if_due(&mut self) -> Duration {
        if self.order.is_due(&self.stored, now()) || !self.order.is_met_by(&self.stored, now()) {
            let issued = self.issue().await;
            let expires = date(self.stored.certificate().not_after);
            match issued {
                Ok(()) => tracing::info!(expires, "renewed this node's certificate"),
                Err(error) => tracing::warn!(expires, "cannot renew this node's certificate: {error}"),
            }
        }
        self.order.lifetime
    }
}
