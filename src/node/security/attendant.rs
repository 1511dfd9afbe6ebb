//! Replies to the requests of `messages.rs`. It runs on the thread that has the connection, and never waits.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};

use corelog_base::{NodeId, TimestampMs};
use corelog_peers::{Directories, MutualTls, Requester};
use corelog_tls::authority::{Authority, Holder, Token};
use corelog_tls::{ExposeSecret, now};
use tokio::sync::watch;

use crate::data_dir::member::MemberList;
use crate::security::anonymous::AnonymousAcls;
use crate::security::messages::{Reply, Request, Status};

/// Anybody who reaches the port can send tokens. So the log has a refusal at most this often.
const REFUSAL_EVERY_MS: i64 = 1000;

pub(super) struct Attendant {
    authority: Arc<Authority>,
    certificate_expires_ms: AtomicI64,
    refusal_logged_ms: AtomicI64,
    /// Empty while this node is no member.
    cluster: OnceLock<Cluster>,
}

/// What a member knows of its cluster.
pub(super) struct Cluster {
    pub(super) node: NodeId,
    /// It counts until this node has the metadata.
    pub(super) stored_level: u16,
    pub(super) member_list: watch::Receiver<MemberList>,
    pub(super) directories: Directories,
    pub(super) enforces_acls: bool,
    pub(super) anonymous: AnonymousAcls,
}

impl Attendant {
    pub(super) fn new(authority: Arc<Authority>) -> Self {
        Self {
            authority,
            certificate_expires_ms: AtomicI64::new(0),
            refusal_logged_ms: AtomicI64::new(0),
            cluster: OnceLock::new(),
        }
    }

    pub(super) fn note_expiry(&self, at: TimestampMs) {
        self.certificate_expires_ms.store(at.0, Ordering::Relaxed);
    }

    pub(super) fn enter(&self, cluster: Cluster) {
        assert!(
            self.cluster.set(cluster).is_ok(),
            "a node enters one cluster"
        );
    }

    pub(super) fn answer(&self, tls: &MutualTls, from: Requester, request: &[u8]) -> Vec<u8> {
        let reply = match serde_json::from_slice(request) {
            Ok(request) => self.reply(tls, from, request),
            Err(_) => Reply::Refused("its version of corelog doesn't know this request".into()),
        };
        serde_json::to_vec(&reply).expect("numbers and text are JSON")
    }

    fn reply(&self, tls: &MutualTls, from: Requester, request: Request) -> Reply {
        match request {
            Request::Join { token } => self.join(&token, from.address),
            _ if from.holder == Holder::Other => {
                Reply::Refused("this needs a node's certificate".into())
            }
            Request::Status => Reply::Status(self.status(tls)),
            Request::Advance { stage } => {
                tls.want(stage);
                Reply::Status(self.status(tls))
            }
            Request::AllowAnonymous { attempt } => match self.cluster.get() {
                None => Reply::Refused("it is no member yet".into()),
                Some(cluster) => match cluster.anonymous.create(attempt) {
                    None => Reply::Pending,
                    Some(Ok(())) => Reply::Done,
                    Some(Err(why)) => Reply::Refused(why),
                },
            },
        }
    }

    fn join(&self, token: &str, address: SocketAddr) -> Reply {
        let now = now();
        let token = token.parse::<Token>();
        match token.and_then(|token| self.authority.check(&token, now)) {
            Ok(()) => {
                tracing::info!(%address, "a machine has joined by a token, and has the authority's key now");
                let pem = self.authority.pem().expose_secret().to_owned();
                Reply::Authority { pem }
            }
            Err(why) => {
                let logged = self.refusal_logged_ms.load(Ordering::Relaxed);
                if (now.0 - logged).abs() >= REFUSAL_EVERY_MS {
                    self.refusal_logged_ms.store(now.0, Ordering::Relaxed);
                    tracing::warn!(%address, "refused a machine that wants to join: {why}");
                }
                Reply::Refused(why.to_string())
            }
        }
    }

    fn status(&self, tls: &MutualTls) -> Status {
        // The stage first: from `Dial` on, the count that is read after it can only fall.
        let mut status = Status {
            stage: tls.stage(),
            plain_links: tls.plain_links(),
            certificate_expires_ms: self.certificate_expires_ms.load(Ordering::Relaxed),
            ..Status::default()
        };
        if let Some(cluster) = self.cluster.get() {
            let members = cluster.directories.members().into_iter();
            status.members = members.map(|member| (member.node, member.name)).collect();
            status.node = Some(cluster.node.0);
            status.feature_level = cluster.member_list.borrow().level.max(cluster.stored_level);
            status.enforces_acls = cluster.enforces_acls;
        }
        status
    }
}

#[cfg(test)]
mod tests {
    use corelog_peers::Stage;

    use super::*;
    use crate::config::Settings;
    use crate::security::keeper::order;

    #[test]
    fn without_a_certificate_only_a_good_token_gets_anything() {
        let authority = Arc::new(Authority::generate(now()).unwrap());
        let key = authority.issue(&order(&Settings::default(), Holder::Blank, None), now());
        let tls = MutualTls::new(authority.anchor(), &key.unwrap().identity, Stage::Off);
        let attendant = Attendant::new(Arc::clone(&authority));
        let ask = |holder, request| {
            let address = ([127, 0, 0, 1], 1).into();
            attendant.reply(&tls, Requester { address, holder }, request)
        };
        let join = |expires_in_ms| {
            let token = authority.token(TimestampMs(now().0 + expires_in_ms));
            let token = token.text().expose_secret().to_owned();
            Request::Join { token }
        };
        let stage = Stage::Dial;
        for request in [
            Request::Status,
            Request::Advance { stage },
            Request::AllowAnonymous { attempt: 1 },
            Request::Join { token: "x".into() },
            join(-1),
        ] {
            assert!(matches!(ask(Holder::Other, request), Reply::Refused(_)));
        }
        assert_eq!(tls.take_wanted(), None);
        assert!(matches!(
            ask(Holder::Other, join(600_000)),
            Reply::Authority { .. }
        ));
        let Reply::Status(status) = ask(Holder::Blank, Request::Advance { stage }) else {
            panic!("a node is told the status");
        };
        assert!(!status.confirms(Stage::Accept), "it is not stored yet");
        assert_eq!(tls.take_wanted(), Some(stage));
    }
}
