//! Keeps this node's certificate right and fresh. The node has the authority's key, so this needs no other node.

use std::sync::Arc;
use std::time::Duration;

use corelog_base::TimestampMs;
use corelog_metrics::tallies::CERTIFICATE_EXPIRY;
use corelog_peers::{MutualTls, Stage};
use corelog_tls::authority::{Authority, Directory, Holder, Membership, Order};
use corelog_tls::{Identity, date, now};
use tokio::sync::Mutex;
use tokio::time::sleep;

use crate::config::Settings;
use crate::data_dir::blocking::on_disk;
use crate::data_dir::member::Member;
use crate::host::own_names::own_names;
use crate::host::peer_address::PeerAddress;
use crate::security::attendant::Attendant;

/// The clock may jump, so the time of the renewal is not waited for in one piece.
const LOOK_EVERY_MAX: Duration = Duration::from_secs(60);
const LOOKS_PER_LIFETIME_MIN: u32 = 20;

pub(super) struct Keeper {
    dir: Directory,
    authority: Arc<Authority>,
    attendant: Arc<Attendant>,
    tls: MutualTls,
    order: Order,
    /// What the directory holds.
    stored: Identity,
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
    /// Keeps the stored certificate if it meets the order, and otherwise stores a new one. It blocks.
    ///
    /// # Errors
    /// What could not be written.
    pub(super) fn open(
        dir: Directory,
        authority: Arc<Authority>,
        order: Order,
        stage: Stage,
    ) -> Result<Self, String> {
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
        let tls = MutualTls::new(authority.anchor(), &stored, stage);
        let attendant = Arc::new(Attendant::new(Arc::clone(&authority)));
        attendant.note_expiry(stored.certificate().not_after);
        show_expiry("node", stored.certificate().not_after);
        show_expiry("authority", authority.anchor().not_after());
        let answering = Arc::clone(&attendant);
        tls.attend(move |tls, from, request| answering.answer(tls, from, request));
        Ok(Self {
            dir,
            authority,
            attendant,
            tls,
            order,
            stored,
        })
    }

    pub(super) fn tls(&self) -> MutualTls {
        self.tls.clone()
    }

    pub(super) fn attendant(&self) -> Arc<Attendant> {
        Arc::clone(&self.attendant)
    }

    /// The certificate says this from now on.
    ///
    /// # Errors
    /// What could not be written.
    pub(super) async fn reorder(&mut self, order: Order) -> Result<(), String> {
        self.order = order;
        match self.order.is_met_by(&self.stored, now()) {
            true => Ok(()),
            false => self.issue().await,
        }
    }

    /// Other nodes see the new certificate also if the disk is full or hangs. The listeners read it from the file.
    async fn issue(&mut self) -> Result<(), String> {
        let key = self.authority.issue(&self.order, now())?;
        self.tls.renew(&key.identity);
        let dir = self.dir.clone();
        self.stored = on_disk(move || dir.store_node_key(&key).map(|()| key.identity)).await?;
        self.attendant
            .note_expiry(self.stored.certificate().not_after);
        show_expiry("node", self.stored.certificate().not_after);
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
