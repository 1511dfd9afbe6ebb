//! Handles the requests of `messages.rs`, on the housekeeping thread.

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

/// How many requests of operators are handled at a time. All other callers share a second limit of
/// the same size.
const REQUESTS_MAX/*>CONCURRENT_REQUESTS_MAX*/: usize = 32;
/// How often the local token records are merged with those in the metadata.
const RECONCILE_EVERY/*>RECONCILE_INTERVAL*/: Duration = Duration::from_secs(1);
/// How long a starting node waits for a controller quorum before it checks tokens against its local
/// records.
const CATCH_UP_MAX/*>CATCH_UP_WAIT_MAX*/: Duration = Duration::from_secs(15);
/// How many bytes of a SHA-256 hash identify a machine in a token's record.
const MACHINE_HASH_BYTES: usize = 12;

/// Handles the requests of joining machines and of `corelog security` on the peer port.
pub(super) struct Attendant/*>SecurityHandler*/ {
    tls: MutualTls,
    keeper/*>certificate_manager*/: Arc<Mutex<Keeper>>,
    /// The keys in use. They can be read while the certificate manager waits for the disk.
    in_use/*>active_keys*/: watch::Receiver<InUse>,
    ledger: Ledger,
    auditor: Auditor,
    /// The node's view of its cluster. Empty until the node is a member.
    cluster: OnceLock<Cluster>,
}

/// The state of the cluster that a member needs to handle security requests.
pub(super) struct Cluster/*>ClusterContext*/ {
    pub(super) node/*>local_node*/: NodeId,
    /// The feature level from the data directory. It applies until this node has the metadata.
    pub(super) stored_level/*>stored_feature_level*/: u16,
    /// The time at which this node started. `None` if it can't have missed a token record, as in a
    /// new cluster.
    pub(super) behind_since/*>catching_up_since*/: Option<Instant>,
    pub(super) member_list: watch::Receiver<MemberList>,
    /// The members' data directories, and which members are connected.
    pub(super) directories: Directories,
    /// The listeners' access control, with the audit log.
    pub(super) access: Access,
    pub(super) anonymous/*>anonymous_acls*/: AnonymousAcls,
}

impl Cluster {
    /// Returns the higher of the metadata's feature level and the stored one.
    fn level/*>feature_level*/(&self) -> u16 {
        self.member_list.borrow().level.max(self.stored_level)
    }

    /// Decides what a machine with a valid token receives.
    fn grant/*>grant_for*/(&self, machine: Option<&Machine>) -> Grant {
        let is_running = |member: &MemberInfo| {
            member.node == self.node.0 || self.directories.is_heard(NodeId(member.node))
        };
        grant(self.level(), &self.directories.members(), is_running, machine)
    }
}

impl From<Unrecorded> for Reply {
    fn from(error: Unrecorded) -> Self {
        match error {
            Unrecorded::Refused(reason) => Self::Refused(reason.to_string()),
            Unrecorded::NoQuorum(reason) | Unrecorded::Unwritten(reason) => Self::Later(reason),
        }
    }
}

impl Attendant {
    /// Starts to handle requests and to renew the node's certificate, until the process ends.
    pub(super) fn start(manager: Keeper, ledger: Ledger, auditor: Auditor) -> Arc<Self> {
        let handler = Arc::new(Self {
            tls: manager.tls(),
            in_use: manager.in_use(),
            keeper: Arc::new(Mutex::new(manager)),
            ledger,
            auditor,
            cluster: OnceLock::new(),
        });
        tokio::spawn(Keeper::renew(Arc::clone(&handler.keeper)));
        let this = Arc::clone(&handler);
        let housekeeping = Handle::current();
        // Operators have their own limit, so that other callers can't lock them out.
        let semaphores = [(); 2].map(|()| Arc::new(Semaphore::new(REQUESTS_MAX)));
        handler.tls.attend(move |requester, request| {
            let semaphore = Arc::clone(&semaphores[usize::from(requester.holder == Holder::Operator)]);
            let this = Arc::clone(&this);
            let housekeeping = housekeeping.clone();
            Box::pin(async move {
                let permit = semaphore.acquire_owned().await;
                // A separate task finishes its writes even if the connection closes.
                let reply = housekeeping.spawn(async move {
                    let _permit = permit;
                    match serde_json::from_slice(&request) {
                        Ok(request) => this.reply(requester, request).await,
                        Err(_) => Reply::Refused(
                            "its version of corelog doesn't know this request".into(),
                        ),
                    }
                });
                let reply = reply
                    .await
                    .unwrap_or_else(|_| Reply::Later("it is stopping".into()));
                serde_json::to_vec(&reply).expect("a reply always serializes to JSON")
            })
        });
        handler
    }

    pub(super) fn tls(&self) -> MutualTls {
        self.tls.clone()
    }

    /// Reissues the node's certificate unless it already matches `spec`.
    pub(super) async fn reorder/*>update_certificate*/(&self, spec: Order) -> Result<(), Error> {
        self.keeper.lock().await.reorder(spec).await
    }

    /// Connects the handler to the cluster that the node has joined, and starts to reconcile token
    /// records. Core 0 must run the worker of the returned handle.
    pub(super) fn enter/*>attach_cluster*/(self: &Arc<Self>, cluster: Cluster) -> Entries {
        let mut member_list = cluster.member_list.clone();
        self.auditor.attach(&cluster.access);
        assert!(
            self.cluster.set(cluster).is_ok(),
            "a node joins only one cluster"
        );
        let this = Arc::clone(self);
        tokio::spawn(async move {
            while member_list
                .wait_for(|list| list.level >= LEVEL_OF_JOIN_TOKENS)
                .await
                .is_ok()
            {
                if let Err(reason) = this.ledger.reconcile().await {
                    tracing::debug!("compare the join tokens with the metadata: {reason}");
                }
                sleep(RECONCILE_EVERY).await;
            }
        });
        self.ledger.entries()
    }

    /// Checks that the requester's certificate permits the request, and executes it.
    async fn reply/*>handle_request*/(&self, requester: Requester, request: Request) -> Reply {
        match request {
            Request::Join { token, machine } => {
                self.join(&token, machine.as_ref(), requester.address).await
            }
            _ if matches!(requester.holder, Holder::Other | Holder::Applicant) => {
                Reply::Refused("this needs a node's certificate".into())
            }
            Request::Manage(_) if requester.holder != Holder::Operator => {
                Reply::Refused("this needs the authority's key".into())
            }
            Request::Manage(_) if self.status().feature_level < LEVEL_OF_JOIN_TOKENS => {
                Reply::Later(format!(
                    "it has not reached feature level {LEVEL_OF_JOIN_TOKENS}"
                ))
            }
            Request::Manage(request) => self
                .manage(request, requester.address)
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
                    Some(Err(reason)) => Reply::Refused(reason),
                },
            },
        }
    }

    /// Verifies and redeems the join token in `text`. A rejection is written to the audit log.
    async fn join/*>handle_join*/(&self, text: &str, machine: Option<&Machine>, address: SocketAddr) -> Reply {
        let result = match self.checked(text) {
            Ok(token) => self.use_token(&token, machine, address).await,
            Err(reason) => Err(reason),
        };
        if let Err(Unrecorded::Refused(reason)) = result {
            let is_signed = !matches!(reason, TokenRefusal::Altered | TokenRefusal::Foreign);
            let token = text.parse().ok().filter(|_| is_signed);
            self.auditor
                .refusal(address, token.as_ref().map(principal), reason.to_string())
                .await;
        }
        result.unwrap_or_else(Reply::from)
    }

    /// Returns the authority's key or a short-lived certificate for a verified token. The use is
    /// recorded before the machine receives anything.
    async fn use_token/*>redeem_token*/(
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
        let record = TokenRecord::of(token).used_by(hash(machine, address));
        match grant {
            Grant::Later(reason) => return Ok(Reply::Later(reason.into())),
            Grant::Key => self.ledger.note(&id, record).await?,
            Grant::CertificateWithoutQuorum => self.note_without_quorum(&id, record).await?,
            Grant::Certificate => self.ledger.commit(&id, record).await?,
            Grant::KeyOfMember(_) => match self.ledger.commit(&id, record.clone()).await {
                Err(Unrecorded::NoQuorum(_)) => self.note_without_quorum(&id, record).await?,
                committed => committed?,
            },
        }
        let keys = self.keys();
        let key = || Reply::Authority {
            pem: keys.pem().expose_secret().to_owned(),
        };
        let (reply, granted) = match grant {
            Grant::Key => (key(), "the authority's key".to_owned()),
            Grant::KeyOfMember(node) => (
                key(),
                format!("the authority's key, and claims to be node {node}"),
            ),
            _ => (short_certificate(&keys), "a short certificate".to_owned()),
        };
        let change = format!("used the join token {id} for {granted}");
        self.auditor.change(address, principal(token), change).await;
        Ok(reply)
    }

    /// Records a token's use on this node only. A node that has just started first waits for the
    /// quorum, because the token may have been revoked or used up while it was down.
    async fn note_without_quorum/*>record_use_without_quorum*/(&self, id: &str, record: TokenRecord) -> Result<(), Unrecorded> {
        let since = self.cluster.get().and_then(|cluster| cluster.behind_since);
        if !self.ledger.is_confirmed() && since.is_some_and(|start| start.elapsed() < CATCH_UP_MAX) {
            let reason = "it has just started, and waits for the controller quorum";
            return Err(Unrecorded::NoQuorum(reason.into()));
        }
        self.ledger.note(id, record).await
    }

    /// Lists, records or revokes tokens, or rotates the authority. Changes are audited.
    async fn manage/*>handle_operator_request*/(&self, request: Manage, address: SocketAddr) -> Result<Reply, Unrecorded> {
        let change = match request {
            Manage::Rotate(step) => return Ok(self.rotate(&step, address).await),
            Manage::ListTokens => {
                let mut records = self.ledger.list().await?;
                let authorities = Authorities::of(&self.keys());
                // After an interrupted `reissue`, another node may sign with either authority.
                let trusted = [Some(authorities.signer), authorities.previous, authorities.next];
                let is_trusted =
                    |record: &TokenRecord| trusted.iter().flatten().any(|name| *name == record.authority);
                records.retain(|_, record| record.expires_ms > now().0 && is_trusted(record));
                return Ok(Reply::Tokens(
                    records.into_iter()
                        .map(|(id, record)| (id, record.summary()))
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

    /// Applies one step of replacing the authority, and audits the change. The reply carries the
    /// added authority, if there is one.
    async fn rotate/*>handle_rotation*/(&self, step: &Step, address: SocketAddr) -> Reply {
        let mut manager = self.keeper.lock().await;
        let before = Authorities::of(&self.keys());
        if let Err(error) = manager.rotate(step).await {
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

    /// Returns the authorities in use.
    fn keys(&self) -> KeyRing {
        self.in_use.borrow().keys.clone()
    }

    /// Parses a join token, and checks its signature and expiry.
    fn checked/*>verify_token*/(&self, text: &str) -> Result<Token, Unrecorded> {
        let token = text.parse().map_err(Unrecorded::Refused)?;
        let checked = self.keys().signer().check(&token, now());
        checked.map(|()| token).map_err(Unrecorded::Refused)
    }

    /// Returns this node's TLS stage, certificate expiry, authorities and members.
    fn status(&self) -> Status {
        let tls = &self.tls;
        let active = self.in_use.borrow().clone();
        // Read the stage first. From `Dial` on, the count that is read after it can only fall.
        let mut status = Status {
            stage: tls.stage(),
            plain_links: tls.plain_links(),
            certificate_expires_ms: active.expires.0,
            authorities: Some(Authorities::of(&active.keys)),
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

/// Returns the name of a token's holder in the audit log.
fn principal/*>token_principal*/(token: &Token) -> Principal {
    Principal::user(&format!("token-{}", token.id()))
}

/// Returns the name in the audit log of anyone who holds the authority's key.
fn operator/*>operator_principal*/() -> Principal {
    Principal::user("authority-key")
}

/// Returns the id under which a machine's use of a token is counted: a hash of its secret. An
/// earlier version sends no secret, so its IP address is hashed.
fn hash/*>machine_hash*/(machine: Option<&Machine>, address: SocketAddr) -> String {
    let name = machine.map_or(address.ip().to_string(), |machine| {
        format!("secret {}", machine.secret)
    });
    let digest: [u8; 32] = Sha256::digest(name).into();
    digest.map(|byte| format!("{byte:02x}"))[..MACHINE_HASH_BYTES].concat()
}

/// Issues the short-lived certificate with which a machine requests admission. It names no host, so
/// no client takes its holder for a broker.
fn short_certificate/*>issue_applicant_certificate*/(keys: &KeyRing) -> Reply {
    let spec = Order {
        holder: Holder::Applicant,
        hosts: Vec::new(),
        lifetime: APPLICANT_LIFETIME,
    };
    match keys.signer().issue(&spec, now()) {
        Ok(key) => Reply::Certificate {
            pem: key.pem.expose_secret().to_owned(),
            trusted: keys.anchors().iter().map(Anchor::pem).collect(),
        },
        Err(reason) => Reply::Later(reason),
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
        let spec = order(&settings, Holder::Blank, None);
        let manager = Keeper::open(dir.clone(), keys.clone(), spec, Stage::Off, None).unwrap();
        let handler =
            Attendant::start(manager, Ledger::open(dir).unwrap(), Auditor::new(settings));
        let tls = handler.tls();
        let address = ([127, 0, 0, 1], 1).into();
        let send = |holder, request| handler.reply(Requester { address, holder }, request);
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
                assert!(matches!(send(holder, request).await, Reply::Refused(_)));
            }
        }
        assert_eq!(tls.take_wanted(), None);
        let by_node = send(Holder::Blank, Request::Manage(Manage::ListTokens)).await;
        assert!(matches!(by_node, Reply::Refused(_)));
        let early = send(Holder::Other, join(600_000)).await;
        assert!(matches!(early, Reply::Later(_)), "it may have a cluster");
        tls.set_forming(true);
        let forming = send(Holder::Other, join(600_000)).await;
        assert!(matches!(forming, Reply::Authority { .. }));
        let Reply::Status(status) = send(Holder::Blank, Request::Advance { stage }).await else {
            panic!("a node receives the status");
        };
        assert!(!status.confirms(Stage::Accept), "it is not stored yet");
        assert_eq!(tls.take_wanted(), Some(stage));
    }
}
