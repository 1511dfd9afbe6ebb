//! Replies to the requests of `messages.rs`, on the housekeeping thread.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use corelog_base::{NodeId, Principal};
use corelog_cluster::LEVEL_OF_JOIN_TOKENS;
use corelog_front::Access;
use corelog_peers::{Directories, MemberInfo, MutualTls, Requester};
use corelog_tls::authority::{Anchor, Holder, KeyRing, Order, Token, TokenRefusal};
use corelog_tls::{ExposeSecret, now};
use sha2::{Digest, Sha256};
use tokio::runtime::Handle;
use tokio::sync::{Mutex, Semaphore, watch};
use tokio::time::sleep;

use crate::data_dir::member::MemberList;
use crate::error::Error;
use crate::security::anonymous::AnonymousAcls;
use crate::security::auditor::Auditor;
use crate::security::enrolment::APPLICANT_LIFETIME;
use crate::security::entries::Entries;
use crate::security::grants::{Grant, grant};
use crate::security::keeper::{InUse, Keeper};
use crate::security::ledger::{Ledger, TokenRecord, Unrecorded};
use crate::security::messages::{Authorities, Machine, Manage, Reply, Request, Status, Step};

/// Being answered at a time: so many of operators, and as many of all others.
const REQUESTS_MAX: usize = 32;
const RECONCILE_EVERY: Duration = Duration::from_secs(1);
/// How long a node that starts waits for a controller quorum, before it judges tokens by its own records.
const CATCH_UP_MAX: Duration = Duration::from_secs(15);
const MACHINE_HASH_BYTES: usize = 12;

pub(super) struct Attendant {
    tls: MutualTls,
    keeper: Arc<Mutex<Keeper>>,
    /// It can be read while the keeper waits for the disk.
    in_use: watch::Receiver<InUse>,
    ledger: Ledger,
    auditor: Auditor,
    /// Empty while this node is no member.
    cluster: OnceLock<Cluster>,
}

/// What a member knows of its cluster.
pub(super) struct Cluster {
    pub(super) node: NodeId,
    /// It counts until this node has the metadata.
    pub(super) stored_level: u16,
    /// When this node started. None if it can have missed no record of a token, as in a new cluster.
    pub(super) behind_since: Option<Instant>,
    pub(super) member_list: watch::Receiver<MemberList>,
    pub(super) directories: Directories,
    pub(super) access: Access,
    pub(super) anonymous: AnonymousAcls,
}

impl Cluster {
    fn level(&self) -> u16 {
        self.member_list.borrow().level.max(self.stored_level)
    }

    fn grant(&self, machine: Option<&Machine>) -> Grant {
        let runs = |one: &MemberInfo| {
            one.node == self.node.0 || self.directories.is_heard(NodeId(one.node))
        };
        grant(self.level(), &self.directories.members(), runs, machine)
    }
}

impl From<Unrecorded> for Reply {
    fn from(why: Unrecorded) -> Self {
        match why {
            Unrecorded::Refused(why) => Self::Refused(why.to_string()),
            Unrecorded::NoQuorum(why) | Unrecorded::Unwritten(why) => Self::Later(why),
        }
    }
}

impl Attendant {
    /// Answers requests and renews the certificate until the process ends.
    pub(super) fn start(keeper: Keeper, ledger: Ledger, auditor: Auditor) -> Arc<Self> {
        let attendant = Arc::new(Self {
            tls: keeper.tls(),
            in_use: keeper.in_use(),
            keeper: Arc::new(Mutex::new(keeper)),
            ledger,
            auditor,
            cluster: OnceLock::new(),
        });
        tokio::spawn(Keeper::renew(Arc::clone(&attendant.keeper)));
        let this = Arc::clone(&attendant);
        let housekeeping = Handle::current();
        let turns = [(); 2].map(|()| Arc::new(Semaphore::new(REQUESTS_MAX)));
        attendant.tls.attend(move |from, request| {
            let turns = Arc::clone(&turns[usize::from(from.holder == Holder::Operator)]);
            let this = Arc::clone(&this);
            let housekeeping = housekeeping.clone();
            Box::pin(async move {
                let turn = turns.acquire_owned().await;
                // A task of its own finishes its writes also if the connection ends.
                let reply = housekeeping.spawn(async move {
                    let _turn = turn;
                    match serde_json::from_slice(&request) {
                        Ok(request) => this.reply(from, request).await,
                        Err(_) => Reply::Refused(
                            "its version of corelog doesn't know this request".into(),
                        ),
                    }
                });
                let reply = reply
                    .await
                    .unwrap_or_else(|_| Reply::Later("it is stopping".into()));
                serde_json::to_vec(&reply).expect("numbers and text are JSON")
            })
        });
        attendant
    }

    pub(super) fn tls(&self) -> MutualTls {
        self.tls.clone()
    }

    /// See [`Keeper::reorder`].
    pub(super) async fn reorder(&self, order: Order) -> Result<(), Error> {
        self.keeper.lock().await.reorder(order).await
    }

    /// Core 0 is to run what this gives.
    pub(super) fn enter(self: &Arc<Self>, cluster: Cluster) -> Entries {
        let mut member_list = cluster.member_list.clone();
        self.auditor.attach(&cluster.access);
        assert!(
            self.cluster.set(cluster).is_ok(),
            "a node enters one cluster"
        );
        let this = Arc::clone(self);
        tokio::spawn(async move {
            while member_list
                .wait_for(|list| list.level >= LEVEL_OF_JOIN_TOKENS)
                .await
                .is_ok()
            {
                if let Err(why) = this.ledger.reconcile().await {
                    tracing::debug!("compare the join tokens with the metadata: {why}");
                }
                sleep(RECONCILE_EVERY).await;
            }
        });
        self.ledger.entries()
    }

    async fn reply(&self, from: Requester, request: Request) -> Reply {
        match request {
            Request::Join { token, machine } => {
                self.join(&token, machine.as_ref(), from.address).await
            }
            _ if matches!(from.holder, Holder::Other | Holder::Applicant) => {
                Reply::Refused("this needs a node's certificate".into())
            }
            Request::Manage(_) if from.holder != Holder::Operator => {
                Reply::Refused("this needs the authority's key".into())
            }
            Request::Manage(_) if self.status().feature_level < LEVEL_OF_JOIN_TOKENS => {
                Reply::Later(format!(
                    "it has not reached feature level {LEVEL_OF_JOIN_TOKENS}"
                ))
            }
            Request::Manage(request) => self
                .manage(request, from.address)
                .await
                .unwrap_or_else(Reply::from),
            Request::Status => Reply::Status(self.status()),
            Request::Advance { stage } => {
                self.tls.want(stage);
                Reply::Status(self.status())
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

    async fn join(&self, text: &str, machine: Option<&Machine>, address: SocketAddr) -> Reply {
        let used = match self.checked(text) {
            Ok(token) => self.use_token(&token, machine, address).await,
            Err(why) => Err(why),
        };
        if let Err(Unrecorded::Refused(why)) = used {
            let is_signed = !matches!(why, TokenRefusal::Altered | TokenRefusal::Foreign);
            let token = text.parse().ok().filter(|_| is_signed);
            self.auditor
                .refusal(address, token.as_ref().map(principal), why.to_string())
                .await;
        }
        used.unwrap_or_else(Reply::from)
    }

    /// The use is recorded before the machine gets anything.
    async fn use_token(
        &self,
        token: &Token,
        machine: Option<&Machine>,
        address: SocketAddr,
    ) -> Result<Reply, Unrecorded> {
        let grant = match self.cluster.get() {
            Some(cluster) => cluster.grant(machine),
            None if self.tls.is_forming() => Grant::Key,
            None => Grant::Later("it is no member yet"),
        };
        let id = token.id();
        let used = TokenRecord::of(token).used_by(hash(machine, address));
        match grant {
            Grant::Later(why) => return Ok(Reply::Later(why.into())),
            Grant::Key => self.ledger.note(&id, used).await?,
            Grant::CertificateWithoutQuorum => self.note_without_quorum(&id, used).await?,
            Grant::Certificate => self.ledger.commit(&id, used).await?,
            Grant::KeyOfMember(_) => match self.ledger.commit(&id, used.clone()).await {
                Err(Unrecorded::NoQuorum(_)) => self.note_without_quorum(&id, used).await?,
                committed => committed?,
            },
        }
        let keys = self.keys();
        let key = || Reply::Authority {
            pem: keys.pem().expose_secret().to_owned(),
        };
        let (reply, what) = match grant {
            Grant::Key => (key(), "the authority's key".to_owned()),
            Grant::KeyOfMember(node) => (
                key(),
                format!("the authority's key, and claims to be node {node}"),
            ),
            _ => (short_certificate(&keys), "a short certificate".to_owned()),
        };
        let change = format!("used the join token {id} for {what}");
        self.auditor.change(address, principal(token), change).await;
        Ok(reply)
    }

    /// The token may have been revoked or used up while this node was down.
    async fn note_without_quorum(&self, id: &str, used: TokenRecord) -> Result<(), Unrecorded> {
        let since = self.cluster.get().and_then(|cluster| cluster.behind_since);
        if !self.ledger.is_confirmed() && since.is_some_and(|at| at.elapsed() < CATCH_UP_MAX) {
            let why = "it has just started, and waits for the controller quorum";
            return Err(Unrecorded::NoQuorum(why.into()));
        }
        self.ledger.note(id, used).await
    }

    async fn manage(&self, request: Manage, address: SocketAddr) -> Result<Reply, Unrecorded> {
        let change = match request {
            Manage::Rotate(step) => return Ok(self.rotate(&step, address).await),
            Manage::ListTokens => {
                let mut all = self.ledger.list().await?;
                let has = Authorities::of(&self.keys());
                // After an interrupted `reissue`, another node may sign with either authority.
                let trusted = [Some(has.signer), has.previous, has.next];
                let is_trusted =
                    |one: &TokenRecord| trusted.iter().flatten().any(|name| *name == one.authority);
                all.retain(|_, one| one.expires_ms > now().0 && is_trusted(one));
                return Ok(Reply::Tokens(
                    all.into_iter()
                        .map(|(id, one)| (id, one.summary()))
                        .collect(),
                ));
            }
            Manage::RecordToken { token } => {
                let token = self.checked(&token)?;
                self.ledger
                    .commit(&token.id(), TokenRecord::of(&token))
                    .await?;
                format!("created the join token {}", token.id())
            }
            Manage::RevokeToken { token } => {
                let id = token
                    .parse::<Token>()
                    .map_or(token.clone(), |parsed| parsed.id());
                let (id, record) = match self.ledger.list().await?.remove_entry(&id) {
                    Some(listed) => listed,
                    None => match self.checked(&token) {
                        Ok(token) => (token.id(), TokenRecord::of(&token)),
                        Err(_) => {
                            return Ok(Reply::Refused(
                                "that is neither a listed id nor a valid token".into(),
                            ));
                        }
                    },
                };
                self.ledger.commit(&id, record.revocation()).await?;
                format!("revoked the join token {id}")
            }
        };
        self.auditor.change(address, operator(), change).await;
        Ok(Reply::Done)
    }

    async fn rotate(&self, step: &Step, address: SocketAddr) -> Reply {
        let mut keeper = self.keeper.lock().await;
        let before = Authorities::of(&self.keys());
        if let Err(error) = keeper.rotate(step).await {
            return Reply::Refused(error.to_string());
        }
        let keys = self.keys();
        let after = Authorities::of(&keys);
        if after != before {
            let change = match step {
                Step::Add { .. } => {
                    format!("added the authority {}", after.next.unwrap_or_default())
                }
                Step::Reissue { new } => format!("reissued the certificate by the authority {new}"),
                Step::Drop { .. } => format!(
                    "dropped the authority {}",
                    before.previous.unwrap_or_default()
                ),
            };
            self.auditor.change(address, operator(), change).await;
        }
        keys.next().map_or(Reply::Done, |next| Reply::Authority {
            pem: next.pem().expose_secret().to_owned(),
        })
    }

    fn keys(&self) -> KeyRing {
        self.in_use.borrow().keys.clone()
    }

    fn checked(&self, text: &str) -> Result<Token, Unrecorded> {
        let token = text.parse().map_err(Unrecorded::Refused)?;
        let checked = self.keys().signer().check(&token, now());
        checked.map(|()| token).map_err(Unrecorded::Refused)
    }

    fn status(&self) -> Status {
        let tls = &self.tls;
        let in_use = self.in_use.borrow().clone();
        // The stage first: from `Dial` on, the count that is read after it can only fall.
        let mut status = Status {
            stage: tls.stage(),
            plain_links: tls.plain_links(),
            certificate_expires_ms: in_use.expires.0,
            authorities: Some(Authorities::of(&in_use.keys)),
            ..Status::default()
        };
        if let Some(cluster) = self.cluster.get() {
            let members = cluster.directories.members().into_iter();
            status.members = members.map(|member| (member.node, member.name)).collect();
            status.node = Some(cluster.node.0);
            status.feature_level = cluster.level();
            status.enforces_acls = cluster.access.is_enforced();
        }
        status
    }
}

fn principal(token: &Token) -> Principal {
    Principal::user(&format!("token-{}", token.id()))
}

/// Whoever has read the authority's key.
fn operator() -> Principal {
    Principal::user("authority-key")
}

/// An earlier version is known by its address only.
fn hash(machine: Option<&Machine>, address: SocketAddr) -> String {
    let name = machine.map_or(address.ip().to_string(), |one| {
        format!("secret {}", one.secret)
    });
    let sum: [u8; 32] = Sha256::digest(name).into();
    sum.map(|byte| format!("{byte:02x}"))[..MACHINE_HASH_BYTES].concat()
}

/// It names no host, so no client takes its holder for a broker.
fn short_certificate(keys: &KeyRing) -> Reply {
    let order = Order {
        holder: Holder::Applicant,
        hosts: Vec::new(),
        lifetime: APPLICANT_LIFETIME,
    };
    match keys.signer().issue(&order, now()) {
        Ok(key) => Reply::Certificate {
            pem: key.pem.expose_secret().to_owned(),
            trusted: keys.anchors().iter().map(Anchor::pem).collect(),
        },
        Err(why) => Reply::Later(why),
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::TimestampMs;
    use corelog_peers::Stage;
    use corelog_tls::authority::{Authority, Directory};

    use super::*;
    use crate::config::Settings;
    use crate::security::keeper::order;

    #[tokio::test]
    async fn without_a_certificate_only_a_good_token_gets_anything() {
        let temp = tempfile::tempdir().unwrap();
        let mut settings = Settings::default();
        settings.set("audit.file", "off").unwrap();
        let dir = Directory::at(temp.path());
        let keys = KeyRing::from(Authority::generate(now()).unwrap());
        let order = order(&settings, Holder::Blank, None);
        let keeper = Keeper::open(dir.clone(), keys.clone(), order, Stage::Off, None).unwrap();
        let attendant =
            Attendant::start(keeper, Ledger::open(dir).unwrap(), Auditor::new(settings));
        let tls = attendant.tls();
        let address = ([127, 0, 0, 1], 1).into();
        let ask = |holder, request| attendant.reply(Requester { address, holder }, request);
        let join = |expires_in_ms| {
            let token = keys
                .signer()
                .token(TimestampMs(now().0 + expires_in_ms), None);
            let token = token.text().expose_secret().to_owned();
            Request::Join {
                token,
                machine: None,
            }
        };
        let stage = Stage::Dial;
        for holder in [Holder::Other, Holder::Applicant] {
            for request in [
                Request::Status,
                Request::Advance { stage },
                Request::AllowAnonymous { attempt: 1 },
                Request::Manage(Manage::ListTokens),
                Request::Join {
                    token: "x".into(),
                    machine: None,
                },
                join(-1),
            ] {
                assert!(matches!(ask(holder, request).await, Reply::Refused(_)));
            }
        }
        assert_eq!(tls.take_wanted(), None);
        let by_node = ask(Holder::Blank, Request::Manage(Manage::ListTokens)).await;
        assert!(matches!(by_node, Reply::Refused(_)));
        let early = ask(Holder::Other, join(600_000)).await;
        assert!(matches!(early, Reply::Later(_)), "it may have a cluster");
        tls.set_forming(true);
        let forming = ask(Holder::Other, join(600_000)).await;
        assert!(matches!(forming, Reply::Authority { .. }));
        let Reply::Status(status) = ask(Holder::Blank, Request::Advance { stage }).await else {
            panic!("a node is told the status");
        };
        assert!(!status.confirms(Stage::Accept), "it is not stored yet");
        assert_eq!(tls.take_wanted(), Some(stage));
    }
}
