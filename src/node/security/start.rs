//! Sets up security during startup: obtains the authority, issues a certificate, and reissues it
//! once the node is a member.
//!
//! A machine that joins a running cluster receives the authority's key only once it is a member.
//! Until then it has a short-lived certificate, in memory. After a crash at any point, it presents
//! its token again.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use corelog_broker::Broker;
use corelog_cluster::LEVEL_OF_JOIN_TOKENS;
use corelog_peers::{Directories, MutualTls, Stage};
use corelog_rt::Runtime;
use corelog_tls::authority::{Directory, Holder, KeyRing, NodeAddress, Order, Token};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::config::Settings;
use crate::config::listeners::HostPort;
use crate::config::protocols::ListenerKind;
use crate::data_dir::blocking::on_disk;
use crate::data_dir::identity::{DirState, Identity};
use crate::data_dir::member::{Member, MemberList};
use crate::error::Error;
use crate::host::peer_address::PeerAddress;
use crate::security::anonymous::AnonymousAcls;
use crate::security::attendant::{Attendant, Cluster};
use crate::security::auditor::Auditor;
use crate::security::enrolment::{Enrolment, Granted};
use crate::security::entries::Entries;
use crate::security::keeper::{Keeper, holder, order};
use crate::security::ledger::Ledger;

/// How long a removed node waits for the deletion of its keys. It may have been removed because its
/// disk hangs, and must still exit.
const DELETE_MAX/*>DELETE_KEYS_TIMEOUT*/: Duration = Duration::from_secs(5);

/// The security state of a node that has a certificate, and has not entered its cluster yet.
pub(crate) struct Starting/*>JoiningSecurity*/ {
    dir: Directory,
    standing/*>credentials*/: Standing,
}

/// The credentials with which a starting node contacts its cluster.
enum Standing/*>StartupCredentials*/ {
    /// The node has the authority's key, and already handles security requests.
    HasKey(Arc<Attendant>),
    /// The node has only a join token and a short-lived certificate.
    Applicant(Enrolment, MutualTls),
}

/// The security state of a member, which has the authority's key and its final certificate.
pub(crate) struct Security/*>MemberSecurity*/(Arc<Attendant>);

/// The workers that core 0 runs to give the security handler access to the metadata.
pub(crate) struct SecurityTasks {
    anonymous_acls: AnonymousAcls,
    entries: Entries,
}

/// The way in which a starting node obtains the authority's key.
pub(crate) enum Source/*>AuthoritySource*/ {
    /// The key is in the security directory.
    Stored(KeyRing),
    /// The key must be requested from the cluster with this join token.
    Token(Token),
}

/// Returns the stored authority, or else the configured join token. It writes nothing.
///
/// # Errors
/// If the directory can't be read, if there is neither a key nor a token, or if they belong to
/// different authorities.
pub(crate) fn source/*>find_authority_source*/(settings: &Settings, dir: &Directory) -> Result<Source, Error> {
    let shown = dir.path().display();
    let token = settings.security.token();
    match dir.authority()? {
        // The token is no longer needed. It may have expired, and its file may be gone.
        Some(keys) => match token {
            Ok(Some(token)) if !keys.knows(token.authority()) => Err(Error::new(format!(
                "the token is for another authority than the one in {shown}: leave out the token, or name an \
                 empty --security-dir DIR"
            ))),
            _ => Ok(Source::Stored(keys)),
        },
        None => token?.map(Source::Token).ok_or_else(|| {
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
pub(crate) async fn start(
    rt: &Runtime,
    settings: &mut Settings,
    dir_state: &mut DirState,
) -> Result<Option<Starting>, Error> {
    let Some(dir) = settings.security_dir() else {
        // An earlier start with a certificate never joined a cluster, so no peer relies on its
        // stage.
        if let DirState::Blank(member) = dir_state {
            member.tls = Stage::Off;
        }
        settings.start_security(None);
        return Ok(None);
    };
    let stage = settings.stage_at_start();
    let source = source(settings, &dir)?;
    // Only the exit of the process releases the lock, because a write may still hang on another
    // thread.
    std::mem::forget(dir.lock()?);
    let (member, holder) = match dir_state {
        DirState::Blank(member) => (member, Holder::Blank),
        DirState::Member(_, member) => {
            let holder = holder(member);
            (member, holder)
        }
    };
    let spec = order(settings, holder, None);
    let credentials = match source {
        Source::Stored(keys) => Standing::HasKey(attend(settings, &dir, keys, spec, None).await?),
        Source::Token(token) => {
            let security_dir = dir.clone();
            let enrolment = Enrolment {
                token,
                secret: on_disk(move || security_dir.join_secret()).await?,
                incarnation: member.incarnation,
                names: others(settings, member),
            };
            match enrolment.apply().await? {
                Granted::Key(keys) => {
                    Standing::HasKey(attend(settings, &dir, keys, spec, None).await?)
                }
                Granted::Certificate(identity, trusted) => {
                    let tls = MutualTls::new(&trusted[0], &identity, stage);
                    tls.trusted().replace(trusted);
                    Standing::Applicant(enrolment, tls)
                }
            }
        }
    };
    if member.tls != stage {
        member.tls = stage;
        member.save(rt, &settings.data).await?;
    }
    let tls = match &credentials {
        Standing::HasKey(handler) => handler.tls(),
        Standing::Applicant(_, tls) => tls.clone(),
    };
    settings.start_security(Some((dir.clone(), tls)));
    Ok(Some(Starting { dir, standing: credentials }))
}

/// Stores the authority and a certificate, and starts to handle security requests.
async fn attend/*>start_handler*/(
    settings: &Settings,
    dir: &Directory,
    keys: KeyRing,
    spec: Order,
    applicant_tls: Option<MutualTls>,
) -> Result<Arc<Attendant>, Error> {
    let dir = dir.clone();
    let stage = settings.stage_at_start();
    let open = move || {
        (
            Keeper::open(dir.clone(), keys, spec, stage, applicant_tls),
            Ledger::open(dir),
        )
    };
    let (manager, ledger) = on_disk(open).await;
    Ok(Attendant::start(
        manager?,
        ledger?,
        Auditor::new(settings.clone()),
    ))
}

/// Returns the other nodes that may accept the token: those in `--join`, and the stored members.
fn others/*>join_candidates*/(settings: &Settings, member: &Member) -> Vec<String> {
    let join = settings.join.iter().map(ToString::to_string);
    let mut names: Vec<String> = join
        .chain(member.all().map(|peer| peer.name.clone()))
        .collect();
    names.retain(|name| !name.is_empty() && Some(name) != member.name.as_ref());
    names.sort();
    names.dedup();
    names
}

impl Starting {
    /// Keeps renewing an applicant's certificate. Returns only if the token is rejected.
    pub(crate) async fn until_refused/*>renew_until_refused*/<O>(&self) -> Result<O, Error> {
        match &self.standing {
            Standing::Applicant(enrolment, tls) => Err(enrolment.renew(tls).await),
            Standing::HasKey(_) => std::future::pending().await,
        }
    }

    /// Issues the certificate that names the node as a member, and stores its addresses for local
    /// commands. An applicant first fetches the authority's key. Call it before the cores run.
    ///
    /// # Errors
    /// If the token is rejected, or the certificate can't be written.
    pub(crate) async fn certify/*>into_member*/(
        self,
        settings: &Settings,
        member: &Member,
        peer_address: Option<&PeerAddress>,
    ) -> Result<Security, Error> {
        let spec = order(settings, holder(member), peer_address);
        let handler = match self.standing {
            Standing::HasKey(handler) => handler.reorder(spec).await.map(|()| handler)?,
            Standing::Applicant(enrolment, tls) => {
                let enrolment = Enrolment {
                    incarnation: member.incarnation,
                    names: others(settings, member),
                    ..enrolment
                };
                let keys = enrolment.fetch_key().await?;
                attend(settings, &self.dir, keys, spec, Some(tls)).await?
            }
        };
        let first = settings.listeners()?.into_iter().next();
        let has_tls = |name| settings.protocol_of(ListenerKind::Kafka, name).has_tls();
        let address = NodeAddress {
            has_tls: first.as_ref().is_some_and(|first| has_tls(&first.name)),
            kafka: first.map(|first| HostPort::of(first.host, first.port).to_string()),
            peers: peer_address.map(|peer_address| peer_address.name.to_string()),
        };
        let dir = self.dir.clone();
        if let Err(error) = on_disk(move || dir.store_address(&address)).await {
            tracing::warn!(
                "cannot store this node's address, so commands on this machine need it as a flag: {error}"
            );
        }
        Ok(Security(handler))
    }
}

impl Security {
    /// Gives the security handler its view of the cluster, and returns the tasks that core 0 must
    /// run.
    pub(crate) fn enter/*>attach_cluster*/(
        &self,
        identity: Identity,
        member: &Member,
        member_list: &watch::Receiver<MemberList>,
        directories: &Directories,
        listener_options: &corelog_front::Options,
    ) -> SecurityTasks {
        let anonymous = AnonymousAcls::new();
        // A node that has just joined has not stored the cluster's feature level yet.
        let has_joined = member.replaces || !member.learners.is_empty();
        let is_behind = has_joined || member.level >= LEVEL_OF_JOIN_TOKENS;
        let cluster = Cluster {
            node: identity.node,
            stored_level: member.level,
            behind_since: is_behind.then(Instant::now),
            member_list: member_list.clone(),
            directories: directories.clone(),
            access: listener_options.access.clone(),
            anonymous: anonymous.clone(),
        };
        SecurityTasks {
            anonymous_acls: anonymous,
            entries: self.0.enter(cluster),
        }
    }
}

impl SecurityTasks {
    /// Spawns the workers. Core 0 calls it once it has the metadata.
    pub(crate) fn run_on_core/*>spawn*/(&self, broker: &Broker) {
        self.anonymous_acls.run_on_core(broker);
        self.entries.run_on_core(broker);
    }
}

/// Deletes the keys of a node that was removed. Its machine then has no access to the cluster, and
/// needs a token to join again.
pub(crate) async fn leave/*>delete_keys_after_removal*/(settings: &Settings) {
    let settings = settings.clone();
    let deleting = on_disk(move || match settings.security_dir() {
        Some(dir) if is_of(&dir, &settings.data) => dir.delete_keys(),
        _ => Ok(()),
    });
    let deleted = timeout(DELETE_MAX, deleting).await;
    if let Err(error) = deleted.unwrap_or_else(|_| Err("the disk hangs".into())) {
        tracing::warn!(
            "delete authority.key and node.pem in this node's security directory: {error}"
        );
    }
}

/// Returns whether the certificate in `dir` names the node of the data directory `data`. A new node
/// may use `dir` by now, while the old data directory was started by mistake.
fn is_of/*>belongs_to_data_dir*/(dir: &Directory, data: &Path) -> bool {
    let (Some(key), Ok(Some(member))) = (dir.node_key(), Member::peek(data)) else {
        return false;
    };
    key.chain().first().map(|leaf| Holder::of(leaf)) == Some(holder(&member))
}
