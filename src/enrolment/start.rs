//! Sets up security during startup: obtains the authority, issues a certificate, and reissues it
//! once the node is a member.
//!
//! A machine that joins a running cluster receives the authority's key only once it is a member.
//! Until then it has a short-lived certificate, in memory. After a crash at any point, it presents
//! its token again.
//!
//! An HTTP listener that uses the node's certificate responds only once the node is a member and
//! has its own key. A single node with logins and no security directory opens no port for peers.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use corelog_broker::Broker;
use corelog_config::{HostPort, ListenerKind, NodeSettings};
use corelog_data_dir::blocking::run_blocking;
use corelog_data_dir::identity::{DataDirState, NodeIdentity};
use corelog_data_dir::member::{LocalMember, MemberList};
use corelog_host::peer_address::PeerAddress;
use corelog_node_error::Error;
use corelog_peers::{MemberRegistry, MutualTls, PeerTlsStage};
use corelog_rt::Runtime;
use corelog_tls::authority::{
    AuthorityKeyRing, CertificateHolder, CertificateSpec, JoinToken, NodeAddress, SecurityDir,
};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::anonymous::AnonymousAclCreator;
use crate::auditor::SecurityAuditor;
use crate::certificate_manager::{CertificateManager, certificate_holder, certificate_spec};
use crate::enrolment::{GrantedCredentials, TokenEnrolment};
use crate::entries::SecurityEntriesHandle;
use crate::handler::{ClusterContext, SecurityHandler};
use crate::token_ledger::TokenLedger;

/// How long a removed node waits for the deletion of its keys. It may have been removed because its
/// disk hangs, and must still exit.
const DELETE_KEYS_TIMEOUT: Duration = Duration::from_secs(5);

/// The security state of a node that has a certificate, and has not entered its cluster yet.
pub struct JoiningSecurity {
    dir: SecurityDir,
    credentials: StartupCredentials,
    /// Whether the data directory belonged to a cluster before this start.
    was_member: bool,
}

/// The credentials with which a starting node contacts its cluster.
enum StartupCredentials {
    /// The node has the authority's key, and already handles security requests.
    HasKey(Arc<SecurityHandler>),
    /// The node has only a join token and a short-lived certificate.
    Applicant(TokenEnrolment, MutualTls),
}

/// The security state of a member, which has the authority's key and its final certificate.
pub struct MemberSecurity {
    handler: Arc<SecurityHandler>,
    /// Whether this start has formed a new cluster, in which no token is recorded yet.
    has_formed_cluster: bool,
}

/// The workers that core 0 runs to give the security handler access to the metadata.
pub struct SecurityTasks {
    anonymous_acls: AnonymousAclCreator,
    entries: SecurityEntriesHandle,
}

/// The way in which a starting node obtains the authority's key.
pub enum AuthoritySource {
    /// The key is in the security directory.
    Stored(AuthorityKeyRing),
    /// The key must be requested from the cluster with this join token.
    Token(JoinToken),
}

/// Returns the stored authority, or else the configured join token. It writes nothing.
///
/// # Errors
/// If the directory can't be read, if there is neither a key nor a token, or if they belong to
/// different authorities.
pub fn find_authority_source(
    settings: &NodeSettings,
    dir: &SecurityDir,
) -> Result<AuthoritySource, Error> {
    let shown = dir.path().display();
    let token = settings.security.token();
    match dir.load_authority()? {
        // The token is no longer needed. It may have expired, and its file may be gone.
        Some(keys) => match token {
            Ok(Some(token)) if !keys.recognizes(token.authority()) => Err(Error::new(format!(
                "the token is for another authority than the one in {shown}: leave out the token, or name an \
                 empty --security-dir DIR"
            ))),
            _ => Ok(AuthoritySource::Stored(keys)),
        },
        None => token?.map(AuthoritySource::Token).ok_or_else(|| {
            Error::new(format!(
                "{shown} lacks the authority's key. To join a cluster, start with --join and a --token from \
                 `corelog security token`. For a new cluster, run `corelog security init --dir {shown}`"
            ))
        }),
    }
}

/// Obtains a certificate, and stores the TLS for peers in `settings`. Returns `None` if the node
/// has no security directory. A node with a token waits here until another node responds.
///
/// # Errors
/// If the token is rejected, or a file can't be read or written.
pub async fn start(
    rt: &Runtime,
    settings: &mut NodeSettings,
    dir_state: &mut DataDirState,
) -> Result<Option<JoiningSecurity>, Error> {
    let Some(dir) = settings.security_dir() else {
        // An earlier start with a certificate never joined a cluster, so no peer relies on its
        // stage.
        if let DataDirState::Blank(member) = dir_state {
            member.tls_stage = PeerTlsStage::Off;
        }
        settings.set_startup_security(None);
        return Ok(None);
    };

    let stage = settings.stage_at_start();
    let source = find_authority_source(settings, &dir)?;
    // Only the exit of the process releases the lock, because a write may still hang on another
    // thread.
    std::mem::forget(dir.lock()?);

    let was_member = matches!(dir_state, DataDirState::Member(..));
    let (member, holder) = match dir_state {
        DataDirState::Blank(member) => (member, CertificateHolder::UnjoinedNode),
        DataDirState::Member(_, member) => {
            let holder = certificate_holder(member);
            (member, holder)
        }
    };
    let spec = certificate_spec(settings, holder, None);

    let credentials = match source {
        AuthoritySource::Stored(keys) => {
            StartupCredentials::HasKey(start_handler(settings, &dir, keys, spec, None).await?)
        }
        AuthoritySource::Token(token) => {
            let security_dir = dir.clone();
            let enrolment = TokenEnrolment {
                token,
                secret: run_blocking(move || security_dir.load_or_create_join_secret()).await?,
                incarnation: member.incarnation,
                peer_names: join_candidates(settings, member),
            };
            match enrolment.request_credentials().await? {
                GrantedCredentials::Key(keys) => StartupCredentials::HasKey(
                    start_handler(settings, &dir, keys, spec, None).await?,
                ),
                GrantedCredentials::Certificate(identity, trusted) => {
                    let tls = MutualTls::new(&trusted[0], &identity, stage);
                    tls.trusted().replace(trusted);
                    StartupCredentials::Applicant(enrolment, tls)
                }
            }
        }
    };

    if member.tls_stage != stage {
        member.tls_stage = stage;
        member.save(rt, &settings.data_dir).await?;
    }

    let tls = match &credentials {
        StartupCredentials::HasKey(handler) => handler.tls(),
        StartupCredentials::Applicant(_, tls) => tls.clone(),
    };
    settings.set_startup_security(Some((dir.clone(), tls)));
    Ok(Some(JoiningSecurity { dir, credentials, was_member }))
}

/// Stores the authority and a certificate, and starts to handle security requests.
async fn start_handler(
    settings: &NodeSettings,
    dir: &SecurityDir,
    keys: AuthorityKeyRing,
    spec: CertificateSpec,
    applicant_tls: Option<MutualTls>,
) -> Result<Arc<SecurityHandler>, Error> {
    let dir = dir.clone();
    let stage = settings.stage_at_start();
    let open = move || {
        (
            CertificateManager::open(dir.clone(), keys, spec, stage, applicant_tls),
            TokenLedger::open(dir),
        )
    };

    let (manager, ledger) = run_blocking(open).await;
    Ok(SecurityHandler::start(
        manager?,
        ledger?,
        SecurityAuditor::new(settings.clone()),
        settings.join.iter().map(ToString::to_string).collect(),
    ))
}

/// Returns the other nodes that may accept the token: those in `--join`, and the stored members.
fn join_candidates(settings: &NodeSettings, member: &LocalMember) -> Vec<String> {
    let join = settings.join.iter().map(ToString::to_string);
    let mut names: Vec<String> =
        join.chain(member.members().map(|peer| peer.name.clone())).collect();
    names.retain(|name| !name.is_empty() && Some(name) != member.name.as_ref());
    names.sort();
    names.dedup();
    names
}

impl JoiningSecurity {
    /// Keeps renewing an applicant's certificate. Returns only if the token is rejected.
    pub async fn renew_until_refused<O>(&self) -> Result<O, Error> {
        match &self.credentials {
            StartupCredentials::Applicant(enrolment, tls) => {
                Err(enrolment.renew_until_refused(tls).await)
            }
            StartupCredentials::HasKey(_) => std::future::pending().await,
        }
    }

    /// Issues the certificate that names the node as a member, and stores its addresses for local
    /// commands. An applicant first fetches the authority's key. Call it before the cores run.
    ///
    /// # Errors
    /// If the token is rejected, or the certificate can't be written.
    pub async fn into_member(
        self,
        settings: &NodeSettings,
        member: &LocalMember,
        peer_address: Option<&PeerAddress>,
    ) -> Result<MemberSecurity, Error> {
        let spec = certificate_spec(settings, certificate_holder(member), peer_address);
        let handler = match self.credentials {
            StartupCredentials::HasKey(handler) => {
                handler.update_certificate(spec).await.map(|()| handler)?
            }
            StartupCredentials::Applicant(enrolment, tls) => {
                let enrolment = TokenEnrolment {
                    incarnation: member.incarnation,
                    peer_names: join_candidates(settings, member),
                    ..enrolment
                };
                let peer_address =
                    peer_address.ok_or("the token needs a port for peers: add --listen-peers")?;
                let keys = enrolment.fetch_key(peer_address.listen).await?;
                start_handler(settings, &self.dir, keys, spec, Some(tls)).await?
            }
        };

        let first = settings.listeners()?.into_iter().next();
        let has_tls = |name| settings.protocol_of(ListenerKind::Kafka, name).has_tls();
        let address = NodeAddress {
            has_tls: first.as_ref().is_some_and(|first| has_tls(&first.name)),
            kafka: first.map(|first| {
                HostPort::new(first.advertised_host, first.advertised_port).to_string()
            }),
            peers: peer_address.map(|peer_address| peer_address.name.to_string()),
        };

        let dir = self.dir.clone();
        if let Err(error) = run_blocking(move || dir.store_address(&address)).await {
            tracing::warn!(
                "cannot store this node's address, so commands on this machine need it as a flag: {error}"
            );
        }

        let has_joined = member.is_replacement || !member.learners.is_empty();
        Ok(MemberSecurity { handler, has_formed_cluster: !self.was_member && !has_joined })
    }
}

impl MemberSecurity {
    /// Gives the security handler its view of the cluster, and returns the tasks that core 0 must
    /// run.
    pub fn attach_cluster(
        &self,
        identity: NodeIdentity,
        member: &LocalMember,
        member_list: &watch::Receiver<MemberList>,
        directories: &MemberRegistry,
        listener_options: &corelog_front::ListenerOptions,
    ) -> SecurityTasks {
        let anonymous = AnonymousAclCreator::new();
        let cluster = ClusterContext {
            local_node: identity.node,
            stored_feature_level: member.feature_level,
            catching_up_since: (!self.has_formed_cluster).then(Instant::now),
            member_list: member_list.clone(),
            directories: directories.clone(),
            access: listener_options.access.clone(),
            anonymous_acls: anonymous.clone(),
        };
        SecurityTasks { anonymous_acls: anonymous, entries: self.handler.attach_cluster(cluster) }
    }
}

impl SecurityTasks {
    /// Spawns the workers. Core 0 calls it once it has the metadata.
    pub fn spawn(&self, broker: &Broker) {
        self.anonymous_acls.spawn_worker(broker);
        self.entries.spawn_worker(broker);
    }
}

/// Deletes the keys of a node that was removed. Its machine then has no access to the cluster, and
/// needs a token to join again.
pub async fn delete_keys_after_removal(settings: &NodeSettings) {
    let settings = settings.clone();
    let deleting = run_blocking(move || match settings.security_dir() {
        Some(dir) if belongs_to_data_dir(&dir, &settings.data_dir) => {
            dir.delete_keys().map_err(Error::from)
        }
        _ => Ok(()),
    });

    let deleted = timeout(DELETE_KEYS_TIMEOUT, deleting).await;
    if let Err(error) = deleted.unwrap_or_else(|_| Err("the disk hangs".into())) {
        tracing::warn!(
            "delete authority.key and node.pem in this node's security directory: {error}"
        );
    }
}

/// Returns whether the certificate in `dir` names the node of the data directory `data`. A new node
/// may use `dir` by now, while the old data directory was started by mistake.
fn belongs_to_data_dir(dir: &SecurityDir, data: &Path) -> bool {
    let (Some(key), Ok(Some(member))) = (dir.load_node_key(), LocalMember::load_blocking(data))
    else {
        return false;
    };
    key.chain().first().map(|leaf| CertificateHolder::from_certificate(leaf))
        == Some(certificate_holder(&member))
}
