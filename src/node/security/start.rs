//! Security at a node's start: the authority, then a certificate, and another one once the node knows its place.
//!
//! A machine that joins a running cluster gets the authority only once it knows its place. Until then it has a short
//! certificate, in memory. After a kill at any point, it shows its token again.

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

/// A node may have been removed because its disk hangs. It ends all the same.
const DELETE_MAX: Duration = Duration::from_secs(5);

/// Of a node that has a certificate, and looks for its place.
pub(crate) struct Starting {
    dir: Directory,
    standing: Standing,
}

enum Standing {
    HasKey(Arc<Attendant>),
    Applicant(Enrolment, MutualTls),
}

/// Of a member.
pub(crate) struct Security(Arc<Attendant>);

/// What core 0 does for the attendant.
pub(crate) struct SecurityTasks(AnonymousAcls, Entries);

/// How a node comes by the authority.
pub(crate) enum Source {
    Stored(KeyRing),
    Token(Token),
}

/// Only reads.
///
/// # Errors
/// The directory can't be read, or neither it nor a token gives the authority.
pub(crate) fn source(settings: &Settings, dir: &Directory) -> Result<Source, Error> {
    let shown = dir.path().display();
    let token = settings.security.token();
    match dir.authority()? {
        // The token has done its work. It may have expired since, and its file may be gone.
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

/// None if this node has no certificate. A node with a token waits here until another one answers.
///
/// # Errors
/// The token is refused, or what could not be read or written.
pub(crate) async fn start(
    rt: &Runtime,
    settings: &mut Settings,
    past: &mut DirState,
) -> Result<Option<Starting>, Error> {
    let Some(dir) = settings.security_dir() else {
        // An earlier start with a certificate has come to no cluster, so nobody counts on its stage.
        if let DirState::Blank(member) = past {
            member.tls = Stage::Off;
        }
        settings.start_security(None);
        return Ok(None);
    };
    let stage = settings.stage_at_start();
    let source = source(settings, &dir)?;
    // Only the end of the process gives the lock back, because a write may still hang on another thread.
    std::mem::forget(dir.lock()?);
    let (member, holder) = match past {
        DirState::Blank(member) => (member, Holder::Blank),
        DirState::Member(_, member) => {
            let holder = holder(member);
            (member, holder)
        }
    };
    let order = order(settings, holder, None);
    let standing = match source {
        Source::Stored(keys) => Standing::HasKey(attend(settings, &dir, keys, order, None).await?),
        Source::Token(token) => {
            let at = dir.clone();
            let enrolment = Enrolment {
                token,
                secret: on_disk(move || at.join_secret()).await?,
                incarnation: member.incarnation,
                names: others(settings, member),
            };
            match enrolment.apply().await? {
                Granted::Key(keys) => {
                    Standing::HasKey(attend(settings, &dir, keys, order, None).await?)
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
    let tls = match &standing {
        Standing::HasKey(attendant) => attendant.tls(),
        Standing::Applicant(_, tls) => tls.clone(),
    };
    settings.start_security(Some((dir.clone(), tls)));
    Ok(Some(Starting { dir, standing }))
}

/// Stores the authority and a certificate, and answers requests from then on.
async fn attend(
    settings: &Settings,
    dir: &Directory,
    keys: KeyRing,
    order: Order,
    earlier: Option<MutualTls>,
) -> Result<Arc<Attendant>, Error> {
    let dir = dir.clone();
    let stage = settings.stage_at_start();
    let open = move || {
        (
            Keeper::open(dir.clone(), keys, order, stage, earlier),
            Ledger::open(dir),
        )
    };
    let (keeper, ledger) = on_disk(open).await;
    Ok(Attendant::start(
        keeper?,
        ledger?,
        Auditor::new(settings.clone()),
    ))
}

/// The nodes that may take the token.
fn others(settings: &Settings, member: &Member) -> Vec<String> {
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
    /// Renews an applicant's certificate. It only ends if the token is refused.
    pub(crate) async fn until_refused<O>(&self) -> Result<O, Error> {
        match &self.standing {
            Standing::Applicant(enrolment, tls) => Err(enrolment.renew(tls).await),
            Standing::HasKey(_) => std::future::pending().await,
        }
    }

    /// The node is a member now, and knows its names. No core runs yet.
    ///
    /// # Errors
    /// The token is refused, or the certificate could not be written.
    pub(crate) async fn certify(
        self,
        settings: &Settings,
        member: &Member,
        own: Option<&PeerAddress>,
    ) -> Result<Security, Error> {
        let order = order(settings, holder(member), own);
        let attendant = match self.standing {
            Standing::HasKey(attendant) => attendant.reorder(order).await.map(|()| attendant)?,
            Standing::Applicant(enrolment, tls) => {
                let enrolment = Enrolment {
                    incarnation: member.incarnation,
                    names: others(settings, member),
                    ..enrolment
                };
                let keys = enrolment.fetch_key().await?;
                attend(settings, &self.dir, keys, order, Some(tls)).await?
            }
        };
        let first = settings.listeners()?.into_iter().next();
        let has_tls = |name| settings.protocol_of(ListenerKind::Kafka, name).has_tls();
        let address = NodeAddress {
            has_tls: first.as_ref().is_some_and(|first| has_tls(&first.name)),
            kafka: first.map(|first| HostPort::of(first.host, first.port).to_string()),
            peers: own.map(|own| own.name.to_string()),
        };
        let dir = self.dir.clone();
        if let Err(why) = on_disk(move || dir.store_address(&address)).await {
            tracing::warn!(
                "commands on this machine have to be told where this node listens: {why}"
            );
        }
        Ok(Security(attendant))
    }
}

impl Security {
    /// From now on, the commands are told of the cluster. Core 0 is to run what this gives.
    pub(crate) fn enter(
        &self,
        (identity, member): (Identity, &Member),
        (member_list, directories): (&watch::Receiver<MemberList>, &Directories),
        door: &corelog_front::Options,
    ) -> SecurityTasks {
        let anonymous = AnonymousAcls::new();
        // A node that has just joined has not stored the cluster's level yet.
        let has_joined = member.replaces || !member.learners.is_empty();
        let is_behind = has_joined || member.level >= LEVEL_OF_JOIN_TOKENS;
        let cluster = Cluster {
            node: identity.node,
            stored_level: member.level,
            behind_since: is_behind.then(Instant::now),
            member_list: member_list.clone(),
            directories: directories.clone(),
            access: door.access.clone(),
            anonymous: anonymous.clone(),
        };
        SecurityTasks(anonymous, self.0.enter(cluster))
    }
}

impl SecurityTasks {
    pub(crate) fn run_on_core(&self, broker: &Broker) {
        self.0.run_on_core(broker);
        self.1.run_on_core(broker);
    }
}

/// A node that was removed deletes its keys. So its machine can't come back without a token, and holds nothing that
/// opens the cluster.
pub(crate) async fn leave(settings: &Settings) {
    let settings = settings.clone();
    let deleting = on_disk(move || match settings.security_dir() {
        Some(dir) if is_of(&dir, &settings.data) => dir.delete_keys(),
        _ => Ok(()),
    });
    let deleted = timeout(DELETE_MAX, deleting).await;
    if let Err(why) = deleted.unwrap_or_else(|_| Err("the disk hangs".into())) {
        tracing::warn!(
            "delete authority.key and node.pem in this node's security directory: {why}"
        );
    }
}

/// The directory may serve a new node by now, and somebody has started the old data directory by mistake.
fn is_of(dir: &Directory, data: &Path) -> bool {
    let (Some(key), Ok(Some(member))) = (dir.node_key(), Member::peek(data)) else {
        return false;
    };
    key.chain().first().map(|leaf| Holder::of(leaf)) == Some(holder(&member))
}
