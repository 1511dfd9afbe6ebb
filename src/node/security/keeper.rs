//! Keeps this node's certificate right and fresh. The node has the authority's key, so this needs no other node.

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

/// The clock may jump, so the time of the renewal is not waited for in one piece.
const LOOK_EVERY_MAX: Duration = Duration::from_secs(60);
const LOOKS_PER_LIFETIME_MIN: u32 = 20;

pub(super) struct Keeper {
    dir: Directory,
    keys: KeyRing,
    in_use: watch::Sender<InUse>,
    tls: MutualTls,
    order: Order,
    /// What the directory holds.
    stored: Identity,
}

/// What is stored, and counts for new connections.
#[derive(Clone)]
pub(super) struct InUse {
    pub(super) keys: KeyRing,
    /// Of the node's certificate.
    pub(super) expires: TimestampMs,
}

/// Who the certificate of this data directory's node names.
pub(super) fn holder(member: &Member) -> Holder {
    member.me().map_or(Holder::Blank, |me| {
        Holder::Member(Membership {
            node: me.replica.node,
            replica: me.replica.id,
            incarnation: me.incarnation,
        })
    })
}

/// A certificate for this machine, and for every host by which the settings tell this node.
pub(super) fn order(settings: &Settings, holder: Holder, own: Option<&PeerAddress>) -> Order {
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
    hosts.extend(own.map(|own| own.name.host.clone()));
    let addresses = listens
        .iter()
        .map(|at| at.ip())
        .filter(|at| !at.is_unspecified());
    hosts.extend(addresses.map(|address| address.to_string()));
    hosts.sort();
    hosts.dedup();
    Order {
        holder,
        hosts,
        lifetime: settings.security.certificate_lifetime,
    }
}

fn show_expiry(certificate: &str, expires: TimestampMs) {
    CERTIFICATE_EXPIRY.set(certificate, (expires.0 / 1000) as f64);
}

impl Keeper {
    /// Keeps the stored certificate if it meets the order, and otherwise stores a new one. It blocks. `earlier` is
    /// the TLS that the node has had as an applicant.
    ///
    /// # Errors
    /// What could not be written.
    pub(super) fn open(
        dir: Directory,
        keys: KeyRing,
        order: Order,
        stage: Stage,
        earlier: Option<MutualTls>,
    ) -> Result<Self, Error> {
        dir.store_authority(&keys)?;
        let authority = keys.signer();
        let is_good = |found: &Identity| {
            order.is_met_by(found, now())
                && authority.anchor().holder(found.chain()) == order.holder
        };
        let stored = match dir.node_key().filter(is_good) {
            Some(found) => found,
            None => {
                let key = authority.issue(&order, now())?;
                dir.store_node_key(&key)?;
                key.identity
            }
        };
        let tls = earlier.unwrap_or_else(|| MutualTls::new(authority.anchor(), &stored, stage));
        tls.trusted().replace(keys.anchors());
        tls.renew(&stored);
        let in_use = watch::Sender::new(InUse {
            keys: keys.clone(),
            expires: stored.certificate().not_after,
        });
        let keeper = Self {
            dir,
            keys,
            in_use,
            tls,
            order,
            stored,
        };
        keeper.publish();
        Ok(keeper)
    }

    pub(super) fn tls(&self) -> MutualTls {
        self.tls.clone()
    }

    pub(super) fn in_use(&self) -> watch::Receiver<InUse> {
        self.in_use.subscribe()
    }

    fn publish(&self) {
        let keys = self.keys.clone();
        let expires = self.stored.certificate().not_after;
        show_expiry("node", expires);
        CERTIFICATE_LIFETIME.set("node", self.order.lifetime.as_secs_f64());
        show_expiry("authority", keys.signer().anchor().not_after());
        self.in_use.send_replace(InUse { keys, expires });
    }

    /// The rename of `authority.key` takes the step. After a kill, the start makes the other files from that one.
    ///
    /// # Errors
    /// The step is out of turn, or what could not be written. It may be repeated.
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

    /// The certificate says this from now on.
    ///
    /// # Errors
    /// What could not be written.
    pub(super) async fn reorder(&mut self, order: Order) -> Result<(), Error> {
        self.order = order;
        if self.order.is_met_by(&self.stored, now()) {
            Ok(())
        } else {
            self.issue().await
        }
    }

    /// Other nodes see the new certificate also if the disk is full or hangs. The listeners read it from the file.
    async fn issue(&mut self) -> Result<(), Error> {
        let key = self.keys.signer().issue(&self.order, now())?;
        self.tls.renew(&key.identity);
        let dir = self.dir.clone();
        self.stored = on_disk(move || dir.store_node_key(&key).map(|()| key.identity)).await?;
        self.publish();
        Ok(())
    }

    /// Never returns.
    pub(super) async fn renew(keeper: Arc<Mutex<Self>>) {
        loop {
            let lifetime = keeper.lock().await.renew_if_due().await;
            sleep(LOOK_EVERY_MAX.min(lifetime / LOOKS_PER_LIFETIME_MIN)).await;
        }
    }

    /// Gives the lifetime of a certificate.
    async fn renew_if_due(&mut self) -> Duration {
        if self.order.is_due(&self.stored, now()) || !self.order.is_met_by(&self.stored, now()) {
            let issued = self.issue().await;
            let expires = date(self.stored.certificate().not_after);
            match issued {
                Ok(()) => tracing::info!(expires, "renewed this node's certificate"),
                Err(why) => tracing::warn!(expires, "cannot renew this node's certificate: {why}"),
            }
        }
        self.order.lifetime
    }
}
