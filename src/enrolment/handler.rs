//! Handles the requests of `messages.rs`, on the housekeeping thread.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use corelog_base::{NodeId, Principal};
use corelog_data_dir::member::MemberList;
use corelog_front::AccessControl;
use corelog_node_error::Error;
use corelog_peers::{MemberInfo, MemberRegistry, MutualTls, Requester};
use corelog_tls::authority::{
    AuthorityKeyRing, CertificateHolder, CertificateSpec, JoinToken, JoinTokenError, TrustAnchor,
};
use corelog_tls::{ExposeSecret, now};
use sha2::{Digest, Sha256};
use tokio::runtime::Handle;
use tokio::sync::{Mutex, Semaphore, watch};
use tokio::time::sleep;

use crate::address_proof::{AddressEvidence, AddressProof};
use crate::anonymous::AnonymousAclCreator;
use crate::auditor::SecurityAuditor;
use crate::certificate_manager::{ActiveKeys, CertificateManager};
use crate::enrolment::APPLICANT_CERTIFICATE_LIFETIME;
use crate::entries::SecurityEntriesHandle;
use crate::grants::{JoinGrant, decide_grant};
use crate::messages::{
    AuthorityFingerprints, JoiningMachine, OperatorRequest, RotationRequest, SecurityReply,
    SecurityRequest, SecurityStatus,
};
use crate::token_ledger::{LedgerError, TokenLedger, TokenRecord};

/// How many requests of operators are handled at a time. All other callers share a second limit of
/// the same size.
const CONCURRENT_REQUESTS_MAX: usize = 32;
/// How often the local token records are merged with those in the metadata.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a starting node waits for a controller quorum before it checks tokens against its local
/// records.
const CATCH_UP_WAIT_MAX: Duration = Duration::from_secs(15);
/// How many bytes of a SHA-256 hash identify a machine in a token's record.
const MACHINE_HASH_BYTES: usize = 12;

/// Handles the requests of joining machines and of `corelog security` on the peer port.
pub(super) struct SecurityHandler {
    tls: MutualTls,
    certificate_manager: Arc<Mutex<CertificateManager>>,
    /// The keys in use. They can be read while the certificate manager waits for the disk.
    active_keys: watch::Receiver<ActiveKeys>,
    ledger: TokenLedger,
    auditor: SecurityAuditor,
    /// The peer names in `--join`, with which this node may form a new cluster.
    join_names: Vec<String>,
    /// The node's view of its cluster. Empty until the node is a member.
    cluster: OnceLock<ClusterContext>,
}

/// The state of the cluster that a member needs to handle security requests.
pub(super) struct ClusterContext {
    pub(super) local_node: NodeId,
    /// The feature level from the data directory. It applies until this node has the metadata.
    pub(super) stored_feature_level: u16,
    /// The time at which this node started. `None` if it can't have missed a token record, as in a
    /// new cluster.
    pub(super) catching_up_since: Option<Instant>,
    pub(super) member_list: watch::Receiver<MemberList>,
    /// The members' data directories, and which members are connected.
    pub(super) directories: MemberRegistry,
    /// The listeners' access control, with the audit log.
    pub(super) access: AccessControl,
    pub(super) anonymous_acls: AnonymousAclCreator,
}

impl ClusterContext {
    /// Returns the higher of the metadata's feature level and the stored one.
    fn feature_level(&self) -> u16 {
        self.member_list.borrow().feature_level.max(self.stored_feature_level)
    }

    /// Returns whether the cluster is new, and can't record tokens yet. A node that has just
    /// formed it assumes so until it has the metadata.
    fn is_forming(&self) -> bool {
        let list = self.member_list.borrow();
        list.is_forming || (list.members.is_empty() && self.catching_up_since.is_none())
    }

    /// Decides what a machine with a valid token receives.
    fn grant_for(&self, machine: &JoiningMachine) -> JoinGrant {
        let is_running = |member: &MemberInfo| {
            member.node == self.local_node.0 || self.directories.is_connected(NodeId(member.node))
        };
        decide_grant(&self.directories.members(), is_running, machine)
    }
}

impl From<LedgerError> for SecurityReply {
    fn from(error: LedgerError) -> Self {
        match error {
            LedgerError::Refused(reason) => Self::Refused(reason.to_string()),
            LedgerError::NoQuorum(reason) | LedgerError::WriteFailed(reason) => Self::Later(reason),
        }
    }
}

impl SecurityHandler {
    /// Starts to handle requests and to renew the node's certificate, until the process ends.
    pub(super) fn start(
        manager: CertificateManager,
        ledger: TokenLedger,
        auditor: SecurityAuditor,
        join_names: Vec<String>,
    ) -> Arc<Self> {
        let handler = Arc::new(Self {
            tls: manager.tls(),
            active_keys: manager.subscribe(),
            certificate_manager: Arc::new(Mutex::new(manager)),
            ledger,
            auditor,
            join_names,
            cluster: OnceLock::new(),
        });
        tokio::spawn(CertificateManager::renewal_loop(Arc::clone(&handler.certificate_manager)));

        let this = Arc::clone(&handler);
        let housekeeping = Handle::current();
        // Operators have their own limit, so that other callers can't lock them out.
        let semaphores = [(); 2].map(|()| Arc::new(Semaphore::new(CONCURRENT_REQUESTS_MAX)));
        handler.tls.set_request_handler(move |requester, request| {
            let semaphore = Arc::clone(
                &semaphores[usize::from(requester.holder == CertificateHolder::Operator)],
            );
            let this = Arc::clone(&this);
            let housekeeping = housekeeping.clone();
            Box::pin(async move {
                let permit = semaphore.acquire_owned().await;
                // A separate task finishes its writes even if the connection closes.
                let reply = housekeeping.spawn(async move {
                    let _permit = permit;
                    match serde_json::from_slice(&request) {
                        Ok(request) => this.handle_request(requester, request).await,
                        Err(_) => SecurityReply::Refused(
                            "its version of corelog doesn't support this request".into(),
                        ),
                    }
                });

                let reply =
                    reply.await.unwrap_or_else(|_| SecurityReply::Later("it is stopping".into()));
                serde_json::to_vec(&reply).expect("a reply always serializes to JSON")
            })
        });

        handler
    }

    pub(super) fn tls(&self) -> MutualTls {
        self.tls.clone()
    }

    /// Reissues the node's certificate unless it already matches `spec`.
    pub(super) async fn update_certificate(&self, spec: CertificateSpec) -> Result<(), Error> {
        self.certificate_manager.lock().await.set_spec(spec).await
    }

    /// Connects the handler to the cluster that the node has joined, and starts to reconcile token
    /// records. Core 0 must run the worker of the returned handle.
    pub(super) fn attach_cluster(
        self: &Arc<Self>,
        cluster: ClusterContext,
    ) -> SecurityEntriesHandle {
        let mut member_list = cluster.member_list.clone();
        self.auditor.attach(&cluster.access);
        assert!(self.cluster.set(cluster).is_ok(), "a node joins only one cluster");

        let this = Arc::clone(self);
        tokio::spawn(async move {
            while member_list
                .wait_for(|list| !list.members.is_empty() && !list.is_forming)
                .await
                .is_ok()
            {
                if let Err(reason) = this.ledger.reconcile().await {
                    tracing::debug!("compare the join tokens with the metadata: {reason}");
                }
                sleep(RECONCILE_INTERVAL).await;
            }
        });
        self.ledger.entries()
    }

    /// Checks that the requester's certificate permits the request, and executes it.
    async fn handle_request(
        &self,
        requester: Requester,
        request: SecurityRequest,
    ) -> SecurityReply {
        match request {
            SecurityRequest::Join { token, machine: Some(machine) } => {
                self.handle_join(&token, &machine, requester.address).await
            }
            SecurityRequest::Join { machine: None, .. } => SecurityReply::Refused(
                "this version of corelog is too old for the cluster: start a newer one".into(),
            ),
            _ if matches!(
                requester.holder,
                CertificateHolder::Other | CertificateHolder::Applicant
            ) =>
            {
                SecurityReply::Refused("this needs a node's certificate".into())
            }
            SecurityRequest::Manage(_) if requester.holder != CertificateHolder::Operator => {
                SecurityReply::Refused("this needs the authority's key".into())
            }
            SecurityRequest::Manage(_) if !self.has_formed_cluster() => {
                SecurityReply::Later("its cluster is new, and not all nodes have started".into())
            }
            SecurityRequest::Manage(request) => self
                .handle_operator_request(request, requester.address)
                .await
                .unwrap_or_else(SecurityReply::from),
            SecurityRequest::Status => SecurityReply::Status(self.status()),
            SecurityRequest::Advance { stage } => {
                self.tls.request_stage(stage);
                SecurityReply::Status(self.status())
            }
            SecurityRequest::AllowAnonymous { attempt } => match self.cluster.get() {
                None => SecurityReply::Refused("it is not a member yet".into()),
                Some(cluster) => match cluster.anonymous_acls.poll_create(attempt) {
                    None => SecurityReply::Pending,
                    Some(Ok(())) => SecurityReply::Done,
                    Some(Err(reason)) => SecurityReply::Refused(reason),
                },
            },
        }
    }

    /// Returns whether this node is a member of a cluster that has formed.
    fn has_formed_cluster(&self) -> bool {
        self.cluster.get().is_some_and(|cluster| !cluster.is_forming())
    }

    /// Verifies and redeems the join token in `text`. A rejection is written to the audit log.
    async fn handle_join(
        &self,
        text: &str,
        machine: &JoiningMachine,
        address: SocketAddr,
    ) -> SecurityReply {
        let result = match self.verify_token(text) {
            Ok(token) => self.redeem_token(&token, machine, address).await,
            Err(reason) => Err(reason),
        };

        if let Err(LedgerError::Refused(reason)) = result {
            let is_signed =
                !matches!(reason, JoinTokenError::Altered | JoinTokenError::WrongAuthority);
            let token = text.parse().ok().filter(|_| is_signed);
            self.auditor
                .log_refusal(address, token.as_ref().map(token_principal), reason.to_string())
                .await;
        }
        result.unwrap_or_else(SecurityReply::from)
    }

    /// Returns the authority's key or a short-lived certificate for a verified token. The use is
    /// recorded before the machine receives anything.
    async fn redeem_token(
        &self,
        token: &JoinToken,
        machine: &JoiningMachine,
        address: SocketAddr,
    ) -> Result<SecurityReply, LedgerError> {
        let grant = match self.cluster.get() {
            Some(cluster) => cluster.grant_for(machine),
            None if self.tls.is_forming() => JoinGrant::KeyForInitialMember,
            None => JoinGrant::RetryLater("it is not a member yet"),
        };

        let location = self.check_address(grant, machine, address).await;
        if let Err(reason) = &location
            && machine.needs_key
        {
            let principal = Some(token_principal(token));
            self.auditor.log_refusal(address, principal, reason.clone()).await;
            return Ok(SecurityReply::Later(reason.clone()));
        }

        let id = token.id();
        let record = TokenRecord::new(token).with_use(machine_hash(machine));
        match grant {
            JoinGrant::RetryLater(reason) => return Ok(SecurityReply::Later(reason.into())),
            JoinGrant::KeyForInitialMember => self.ledger.record_locally(&id, record).await?,
            JoinGrant::CertificateWithoutQuorum => {
                self.record_use_without_quorum(&id, record).await?
            }
            JoinGrant::Certificate => self.ledger.commit(&id, record).await?,
            // A new cluster can't record a use until this member has registered.
            JoinGrant::KeyForMember(_) if !self.has_formed_cluster() => {
                self.record_use_without_quorum(&id, record).await?
            }
            JoinGrant::KeyForMember(_) => match self.ledger.commit(&id, record.clone()).await {
                Err(LedgerError::NoQuorum(_)) => {
                    self.record_use_without_quorum(&id, record).await?
                }
                committed => committed?,
            },
        }

        let keys = self.keys();
        let key = || SecurityReply::Authority { pem: keys.to_pem().expose_secret().to_owned() };
        let (reply, granted) = match grant {
            JoinGrant::KeyForInitialMember if location.is_ok() => {
                (key(), "the authority's key".to_owned())
            }
            JoinGrant::KeyForMember(node) if location.is_ok() => {
                (key(), format!("the authority's key, and claims to be node {node}"))
            }
            _ => (issue_applicant_certificate(&keys), "a short certificate".to_owned()),
        };

        let change = format!("used the join token {id} for {granted}");
        self.auditor.log_change(address, token_principal(token), change).await;
        Ok(reply)
    }

    /// Checks that the machine is at the peer address that `grant` requires, if there is one. The
    /// error tells its operator what to do.
    async fn check_address(
        &self,
        grant: JoinGrant,
        machine: &JoiningMachine,
        source: SocketAddr,
    ) -> Result<(), String> {
        let names = match grant {
            JoinGrant::KeyForInitialMember => self.join_names.clone(),
            JoinGrant::KeyForMember(node) => {
                let claimed = self.status().members.into_iter().filter(|(id, _)| *id == node.0);
                claimed.map(|(_, name)| name).collect()
            }
            _ => return Ok(()),
        };

        let evidence = AddressEvidence {
            proof: machine.needs_key.then(|| AddressProof::from_secret(&machine.secret)),
            source: (grant == JoinGrant::KeyForInitialMember).then_some(source.ip()),
        };
        if evidence.matches_any(&names).await {
            return Ok(());
        }

        Err(format!(
            "only the machine at {} gets the authority's key. Start the node there, or copy \
             authority.key from another node into its security directory",
            names.join(" or ")
        ))
    }

    /// Records a token's use on this node only. A node that has just started first waits for the
    /// quorum, because the token may have been revoked or used up while it was down.
    async fn record_use_without_quorum(
        &self,
        id: &str,
        record: TokenRecord,
    ) -> Result<(), LedgerError> {
        let since = self.cluster.get().and_then(|cluster| cluster.catching_up_since);
        if !self.ledger.is_confirmed()
            && since.is_some_and(|start| start.elapsed() < CATCH_UP_WAIT_MAX)
        {
            let reason = "it has just started, and waits for the controller quorum";
            return Err(LedgerError::NoQuorum(reason.into()));
        }

        self.ledger.record_locally(id, record).await
    }

    /// Lists, records or revokes tokens, or rotates the authority. Changes are audited.
    async fn handle_operator_request(
        &self,
        request: OperatorRequest,
        address: SocketAddr,
    ) -> Result<SecurityReply, LedgerError> {
        let change = match request {
            OperatorRequest::Rotate(step) => return Ok(self.handle_rotation(&step, address).await),
            OperatorRequest::ListTokens => {
                let mut records = self.ledger.list().await?;
                let authorities = AuthorityFingerprints::from_keys(&self.keys());
                // After an interrupted `reissue`, another node may sign with either authority.
                let trusted = [Some(authorities.signer), authorities.previous, authorities.next];
                let is_trusted = |record: &TokenRecord| {
                    trusted.iter().flatten().any(|name| *name == record.authority)
                };
                records.retain(|_, record| record.expires_ms > now().0 && is_trusted(record));

                return Ok(SecurityReply::Tokens(
                    records.into_iter().map(|(id, record)| (id, record.summary())).collect(),
                ));
            }
            OperatorRequest::RecordToken { token } => {
                let token = self.verify_token(&token)?;
                self.ledger.commit(&token.id(), TokenRecord::new(&token)).await?;
                format!("created the join token {}", token.id())
            }
            OperatorRequest::RevokeToken { token } => {
                let id = token.parse::<JoinToken>().map_or(token.clone(), |parsed| parsed.id());
                let (id, record) = match self.ledger.list().await?.remove_entry(&id) {
                    Some(listed) => listed,
                    None => match self.verify_token(&token) {
                        Ok(token) => (token.id(), TokenRecord::new(&token)),
                        Err(_) => {
                            return Ok(SecurityReply::Refused(
                                "that is neither a listed id nor a valid token".into(),
                            ));
                        }
                    },
                };

                self.ledger.commit(&id, record.into_revocation()).await?;
                format!("revoked the join token {id}")
            }
        };

        self.auditor.log_change(address, operator_principal(), change).await;
        Ok(SecurityReply::Done)
    }

    /// Applies one step of replacing the authority, and audits the change. The reply carries the
    /// added authority, if there is one.
    async fn handle_rotation(&self, step: &RotationRequest, address: SocketAddr) -> SecurityReply {
        let mut manager = self.certificate_manager.lock().await;
        let before = AuthorityFingerprints::from_keys(&self.keys());
        if let Err(error) = manager.rotate(step).await {
            return SecurityReply::Refused(error.to_string());
        }

        let keys = self.keys();
        let after = AuthorityFingerprints::from_keys(&keys);
        if after != before {
            let change = match step {
                RotationRequest::Add { .. } => {
                    format!("added the authority {}", after.next.unwrap_or_default())
                }
                RotationRequest::Reissue { new } => {
                    format!("reissued the certificate by the authority {new}")
                }
                RotationRequest::Drop { .. } => {
                    format!("dropped the authority {}", before.previous.unwrap_or_default())
                }
            };
            self.auditor.log_change(address, operator_principal(), change).await;
        }

        keys.next().map_or(SecurityReply::Done, |next| SecurityReply::Authority {
            pem: next.to_pem().expose_secret().to_owned(),
        })
    }

    /// Returns the authorities in use.
    fn keys(&self) -> AuthorityKeyRing {
        self.active_keys.borrow().keys.clone()
    }

    /// Parses a join token, and checks its signature and expiry.
    fn verify_token(&self, text: &str) -> Result<JoinToken, LedgerError> {
        let token = text.parse().map_err(LedgerError::Refused)?;
        let checked = self.keys().signer().verify_token(&token, now());
        checked.map(|()| token).map_err(LedgerError::Refused)
    }

    /// Returns this node's TLS stage, certificate expiry, authorities and members.
    fn status(&self) -> SecurityStatus {
        let tls = &self.tls;
        let active = self.active_keys.borrow().clone();
        // Read the stage first. From `Dial` on, the count that is read after it can only fall.
        let mut status = SecurityStatus {
            stage: tls.stage(),
            plain_links: tls.plain_links(),
            certificate_expires_ms: active.certificate_expiry.0,
            authorities: Some(AuthorityFingerprints::from_keys(&active.keys)),
            ..SecurityStatus::default()
        };

        if let Some(cluster) = self.cluster.get() {
            let members = cluster.directories.members().into_iter();
            status.members = members.map(|member| (member.node, member.name)).collect();
            status.node = Some(cluster.local_node.0);
            status.feature_level = cluster.feature_level();
            status.enforces_acls = cluster.access.is_enforced();
        }
        status
    }
}

/// Returns the name of a token's holder in the audit log.
fn token_principal(token: &JoinToken) -> Principal {
    Principal::user(&format!("token-{}", token.id()))
}

/// Returns the name in the audit log of anyone who holds the authority's key.
fn operator_principal() -> Principal {
    Principal::user("authority-key")
}

/// Returns the id under which a machine's use of a token is counted: a hash of its secret.
fn machine_hash(machine: &JoiningMachine) -> String {
    let digest: [u8; 32] = Sha256::digest(format!("secret {}", machine.secret)).into();
    hex::encode(&digest[..MACHINE_HASH_BYTES])
}

/// Issues the short-lived certificate with which a machine requests admission. It names no host, so
/// no client takes its holder for a broker.
fn issue_applicant_certificate(keys: &AuthorityKeyRing) -> SecurityReply {
    let spec = CertificateSpec {
        holder: CertificateHolder::Applicant,
        hosts: Vec::new(),
        lifetime: APPLICANT_CERTIFICATE_LIFETIME,
    };
    match keys.signer().issue(&spec, now()) {
        Ok(key) => SecurityReply::Certificate {
            pem: key.pem.expose_secret().to_owned(),
            trusted: keys.anchors().iter().map(TrustAnchor::to_pem).collect(),
        },
        Err(error) => SecurityReply::Later(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use corelog_base::TimestampMs;
    use corelog_config::NodeSettings;
    use corelog_peers::PeerTlsStage;
    use corelog_tls::authority::{CertificateAuthority, SecurityDir};

    use super::*;
    use crate::certificate_manager::certificate_spec;

    /// Starts the handler of a node that has not joined a cluster, with a new authority and its
    /// files in `path`. Returns it with the authority's keys.
    fn start_unjoined_handler(path: &Path) -> (Arc<SecurityHandler>, AuthorityKeyRing) {
        let mut settings = NodeSettings::default();
        settings.set("audit.file", "off").unwrap();
        let dir = SecurityDir::new(path);
        let keys = AuthorityKeyRing::from(CertificateAuthority::generate(now()).unwrap());
        let spec = certificate_spec(&settings, CertificateHolder::UnjoinedNode, None);

        let manager =
            CertificateManager::open(dir.clone(), keys.clone(), spec, PeerTlsStage::Off, None)
                .unwrap();
        let handler = SecurityHandler::start(
            manager,
            TokenLedger::open(dir).unwrap(),
            SecurityAuditor::new(settings),
            vec!["127.0.0.1:1".into()],
        );
        (handler, keys)
    }

    #[tokio::test]
    async fn without_a_certificate_only_a_good_token_gets_anything() {
        let temp = tempfile::tempdir().unwrap();
        let (handler, keys) = start_unjoined_handler(temp.path());
        let tls = handler.tls();
        let address = ([127, 0, 0, 1], 1).into();
        let send = |holder, request| handler.handle_request(Requester { address, holder }, request);

        let machine =
            || Some(JoiningMachine { secret: "s".into(), incarnation: 7, needs_key: false });
        let join = |expires_in_ms| {
            let token = keys.signer().issue_token(TimestampMs(now().0 + expires_in_ms), None);
            let token = token.encode().expose_secret().to_owned();
            SecurityRequest::Join { token, machine: machine() }
        };
        let stage = PeerTlsStage::Dial;

        for holder in [CertificateHolder::Other, CertificateHolder::Applicant] {
            for request in [
                SecurityRequest::Status,
                SecurityRequest::Advance { stage },
                SecurityRequest::AllowAnonymous { attempt: 1 },
                SecurityRequest::Manage(OperatorRequest::ListTokens),
                SecurityRequest::Join { token: "x".into(), machine: machine() },
                SecurityRequest::Join { token: "x".into(), machine: None },
                join(-1),
            ] {
                assert!(matches!(send(holder, request).await, SecurityReply::Refused(_)));
            }
        }
        assert_eq!(tls.take_requested_stage(), None);

        let by_node = send(
            CertificateHolder::UnjoinedNode,
            SecurityRequest::Manage(OperatorRequest::ListTokens),
        )
        .await;
        assert!(matches!(by_node, SecurityReply::Refused(_)));

        let early = send(CertificateHolder::Other, join(600_000)).await;
        assert!(matches!(early, SecurityReply::Later(_)), "it may have a cluster");

        tls.set_forming(true);
        let forming = send(CertificateHolder::Other, join(600_000)).await;
        assert!(matches!(forming, SecurityReply::Authority { .. }));

        let stranger =
            Requester { address: ([127, 0, 0, 2], 1).into(), holder: CertificateHolder::Other };
        let unlisted = handler.handle_request(stranger, join(600_000)).await;
        assert!(matches!(unlisted, SecurityReply::Certificate { .. }), "not in --join");

        let SecurityReply::Status(status) =
            send(CertificateHolder::UnjoinedNode, SecurityRequest::Advance { stage }).await
        else {
            panic!("a node receives the status");
        };
        assert!(!status.has_completed(PeerTlsStage::Accept), "it is not stored yet");
        assert_eq!(tls.take_requested_stage(), Some(stage));
    }
}
