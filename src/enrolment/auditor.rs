//! Writes events about join tokens and the authority to the audit log and to the node's log.
//!
//! The lines have the listener `peers`. The principal `User:token-ID` is a machine with a join
//! token, and `User:authority-key` is `corelog security`. A failed proof of address is audited too.

use std::net::SocketAddr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, Ordering};

use corelog_base::Principal;
use corelog_config::NodeSettings;
use corelog_data_dir::blocking::run_blocking;
use corelog_front::AccessControl;
use corelog_front::audit::{AuditLog, AuditedLogin};
use corelog_tls::now;
use tokio::sync::Mutex;

/// The shortest time between two logged refusals of one kind. Anybody who reaches the port can send
/// tokens.
const REFUSAL_LOG_INTERVAL_MS: i64 = 1000;

/// Logs uses and refusals of join tokens, and changes to the authority.
pub(super) struct SecurityAuditor {
    /// The access control that owns the audit log, which may be opened later. Empty until the node
    /// is a member.
    access: OnceLock<AccessControl>,
    /// The settings with which the audit log is opened for each line, until `access` is set.
    settings: Mutex<NodeSettings>,
    /// The time of the last logged refusal of a forged token, and of a real one. They are separate,
    /// so that forged tokens can't hide attempts with a revoked one.
    refusal_logged_ms: [AtomicI64; 2],
}

impl SecurityAuditor {
    pub(super) fn new(settings: NodeSettings) -> Self {
        Self {
            access: OnceLock::new(),
            settings: Mutex::new(settings),
            refusal_logged_ms: Default::default(),
        }
    }

    /// Uses the node's shared audit log from now on.
    pub(super) fn attach(&self, access: &AccessControl) {
        self.access.get_or_init(|| access.clone());
    }

    /// Logs a change that `principal` has made from `address`.
    pub(super) async fn log_change(
        &self,
        address: SocketAddr,
        principal: Principal,
        change: String,
    ) {
        tracing::info!(%address, principal = principal.as_str(), "{change}");
        self.with_audit_log(move |audit| {
            audit.record_peer_change(now(), address, &principal, &change)
        })
        .await;
    }

    /// Logs a rejected join, subject to the rate limit. `token` is `None` unless the authority has
    /// signed the token.
    pub(super) async fn log_refusal(
        &self,
        address: SocketAddr,
        token: Option<Principal>,
        reason: String,
    ) {
        let time = now();
        let last_logged_ms = &self.refusal_logged_ms[usize::from(token.is_some())];
        if (time.0 - last_logged_ms.load(Ordering::Relaxed)).abs() < REFUSAL_LOG_INTERVAL_MS {
            return;
        }
        last_logged_ms.store(time.0, Ordering::Relaxed);

        tracing::warn!(%address, "refused a machine that wants to join: {reason}");
        let write_line = move |audit: &AuditLog| {
            audit.record_login(AuditedLogin {
                time,
                address,
                listener: AuditLog::PEER_LISTENER,
                mechanism: "join token",
                principal: token.as_ref(),
                refusal: Some(&reason),
            });
        };
        self.with_audit_log(write_line).await;
    }

    /// Calls `write_line` with the audit log. Before the node is a member, it opens and flushes the
    /// log for this call.
    async fn with_audit_log(&self, write_line: impl FnOnce(&AuditLog) + Send + 'static) {
        if let Some(access) = self.access.get() {
            return write_line(access.audit());
        }

        // The lock is held across the write, so that only one thread has the file open.
        let guard = self.settings.lock().await;
        let settings = guard.clone();
        run_blocking(move || match settings.build_access_control() {
            Ok(access) => {
                write_line(access.audit());
                access.audit().flush();
            }
            Err(reason) => tracing::warn!("{reason}"),
        })
        .await;
    }
}
