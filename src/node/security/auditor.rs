//! Writes what happens to tokens and to the authority into the audit log, and into the node's log.

use std::net::SocketAddr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, Ordering};

use corelog_base::Principal;
use corelog_front::Access;
use corelog_front::audit::{Audit, Login};
use corelog_tls::now;
use tokio::sync::Mutex;

use crate::config::Settings;
use crate::data_dir::blocking::on_disk;

/// Anybody who reaches the port can send tokens. So the logs have a refusal of each kind at most this often.
const REFUSAL_EVERY_MS: i64 = 1000;

pub(super) struct Auditor {
    /// Empty while this node is no member. Its audit log may be opened later.
    access: OnceLock<Access>,
    /// Until then, the log is opened by these for one line at a time.
    settings: Mutex<Settings>,
    /// Of made-up tokens, and of real ones. So a stranger can't hide that a revoked token is tried.
    refusal_logged_ms: [AtomicI64; 2],
}

impl Auditor {
    pub(super) fn new(settings: Settings) -> Self {
        Self {
            access: OnceLock::new(),
            settings: Mutex::new(settings),
            refusal_logged_ms: Default::default(),
        }
    }

    pub(super) fn attach(&self, access: &Access) {
        self.access.get_or_init(|| access.clone());
    }

    pub(super) async fn change(&self, address: SocketAddr, by: Principal, change: String) {
        tracing::info!(%address, principal = by.as_str(), "{change}");
        self.write(move |audit| audit.change_by_peer(now(), address, &by, &change))
            .await;
    }

    /// `token` is None unless the authority has signed it.
    pub(super) async fn refusal(&self, address: SocketAddr, token: Option<Principal>, why: String) {
        let time = now();
        let logged = &self.refusal_logged_ms[usize::from(token.is_some())];
        if (time.0 - logged.load(Ordering::Relaxed)).abs() < REFUSAL_EVERY_MS {
            return;
        }
        logged.store(time.0, Ordering::Relaxed);
        tracing::warn!(%address, "refused a machine that wants to join: {why}");
        let line = move |audit: &Audit| {
            audit.login(Login {
                time,
                address,
                listener: Audit::PEERS,
                mechanism: "join token",
                principal: token.as_ref(),
                refusal: Some(&why),
            });
        };
        self.write(line).await;
    }

    async fn write(&self, line: impl FnOnce(&Audit) + Send + 'static) {
        if let Some(access) = self.access.get() {
            return line(access.audit());
        }
        let turn = self.settings.lock().await;
        let settings = turn.clone();
        on_disk(move || match settings.access() {
            Ok(access) => {
                line(access.audit());
                access.audit().flush();
            }
            Err(why) => tracing::warn!("{why}"),
        })
        .await;
    }
}
