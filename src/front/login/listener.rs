//! What the logins of one listener share on one core.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{Monotonic, Principal};
use corelog_broker::Broker;
use corelog_metrics::tallies::LOGINS_FAILED;
use corelog_rt::{Credits, Shared};

use crate::audit::{self, Audit};
use crate::connection::{Options, Session};
use crate::sasl::Sasl;
use crate::tls::ListenerTls;

/// How often deadlines and revocations are looked at.
const SWEEP_EVERY: Duration = Duration::from_secs(1);
/// Anybody can cause a refusal, so the log tells of one at most this often. The audit log counts them all.
const TELL_EVERY: Duration = Duration::from_secs(1);
/// One address may hold one of so many parts of a core's connections without having logged in, but at least the minimum.
const WAITING_SHARES: u32 = 16;
const WAITING_MIN: u32 = 16;

pub(crate) struct Logins {
    pub(super) broker: Broker,
    pub(super) sasl: Arc<Sasl>,
    /// From the connection's start to the end of its first login.
    pub(super) login_wait: Duration,
    name: String,
    tls: Option<ListenerTls>,
    audit: Audit,
    waiting_max: u32,
    /// Bounded by the listener's connections, and by those that have ended since the last sweep.
    open: Shared<Vec<Weak<dyn Reviewed>>>,
    addresses: Shared<BTreeMap<IpAddr, Weak<Address>>>,
    told: Cell<Option<Monotonic>>,
}

/// A connection's login, as the sweep sees it.
pub(super) trait Reviewed {
    /// Ends the connection if it is late, expired or revoked.
    fn review(&self, now: Monotonic);
}

/// What the connections of one address share.
pub(super) struct Address {
    /// For those that have not logged in yet.
    pub(super) waiting: Credits,
    /// One password check at a time, so that no address can fill the queue of the thread that checks.
    pub(super) checks: Credits,
}

/// A login, or a refusal.
pub(super) struct Event<'a> {
    pub(super) peer: SocketAddr,
    pub(super) mechanism: &'static str,
    pub(super) principal: Option<&'a Principal>,
    pub(super) refusal: Option<&'a str>,
}

impl Logins {
    /// None if the listener has no SASL, and doesn't pass a node's key.
    pub(crate) fn start(broker: &Broker, name: &str, options: &Options) -> Option<Rc<Self>> {
        let sasl = if options.tls.as_ref().is_some_and(ListenerTls::passes_nodes) {
            options
                .node_logins
                .clone()
                .expect("a listener that passes nodes can check them")
        } else {
            options.sasl.clone()?
        };
        let logins = Rc::new(Self {
            sasl,
            tls: options.tls.clone(),
            broker: broker.clone(),
            login_wait: options.frame_wait,
            name: name.to_owned(),
            audit: options.access.audit().clone(),
            waiting_max: (options.connections_max / WAITING_SHARES).max(WAITING_MIN),
            open: Shared::new(Vec::new()),
            addresses: Shared::new(BTreeMap::new()),
            told: Cell::new(None),
        });
        let rt = broker.runtime().clone();
        let weak = Rc::downgrade(&logins);
        broker.runtime().spawn(async move {
            while weak.upgrade().map(|logins| logins.sweep()).is_some() {
                rt.sleep(SWEEP_EVERY).await;
            }
        });
        Some(logins)
    }

    /// Whether this connection must log in.
    pub(super) fn guards(&self, session: &Session) -> bool {
        match &self.tls {
            Some(tls) if tls.passes_nodes() => tls.leaves_to_login(session.certificates()),
            Some(tls) if tls.takes_plaintext() => session.is_tls(),
            _ => true,
        }
    }

    pub(super) fn address(&self, ip: IpAddr) -> Rc<Address> {
        self.addresses.with(|addresses| {
            let known = addresses.entry(ip.to_canonical()).or_default();
            known.upgrade().unwrap_or_else(|| {
                let address = Rc::new(Address {
                    waiting: Credits::new(self.waiting_max.into()),
                    checks: Credits::new(1),
                });
                *known = Rc::downgrade(&address);
                address
            })
        })
    }

    pub(super) fn watch(&self, login: Weak<dyn Reviewed>) {
        self.open.with(|open| open.push(login));
    }

    fn sweep(&self) {
        self.addresses
            .with(|all| all.retain(|_, address| address.strong_count() > 0));
        let open: Vec<_> = self.open.with(|open| {
            open.retain(|login| login.strong_count() > 0);
            open.iter().filter_map(Weak::upgrade).collect()
        });
        let now = self.broker.runtime().now();
        for login in open {
            login.review(now);
        }
    }

    pub(super) fn record(&self, event: Event<'_>) {
        let Event {
            peer,
            mechanism,
            principal,
            refusal,
        } = event;
        let rt = self.broker.runtime();
        self.audit.login(audit::Login {
            time: rt.wall(),
            address: peer,
            listener: &self.name,
            mechanism,
            principal,
            refusal,
        });
        let Some(why) = refusal else {
            return;
        };
        LOGINS_FAILED.add(mechanism, 1.0);
        let now = rt.now();
        if self.told.get().is_none_or(|at| now.since(at) >= TELL_EVERY) {
            self.told.set(Some(now));
            let user = principal.map(Principal::name);
            tracing::info!(%peer, listener = self.name, mechanism, user, "authentication failed: {why}");
        }
    }
}
