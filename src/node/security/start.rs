//! Security at a node's start: the authority, then a certificate, and another one once the node knows its place.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use corelog_peers::{Directories, Stage};
use corelog_rt::Runtime;
use corelog_tls::authority::{Authority, Directory, Holder, NodeAddress, Token};
use tokio::sync::{Mutex, watch};
use tokio::time::timeout;

use crate::config::Settings;
use crate::config::listeners::HostPort;
use crate::config::protocols::ListenerKind;
use crate::data_dir::blocking::on_disk;
use crate::data_dir::identity::{DirState, Identity};
use crate::data_dir::member::{Member, MemberList};
use crate::host::peer_address::PeerAddress;
use crate::security::anonymous::AnonymousAcls;
use crate::security::attendant::{Attendant, Cluster};
use crate::security::enrolment::enrol;
use crate::security::keeper::{Keeper, holder, order};

/// A node may have been removed because its disk hangs. It ends all the same.
const DELETE_MAX: Duration = Duration::from_secs(5);

/// Of a node that has a certificate.
pub(crate) struct Security {
    dir: Directory,
    keeper: Arc<Mutex<Keeper>>,
    attendant: Arc<Attendant>,
}

/// How a node comes by the authority.
pub(crate) enum Source {
    Stored(Box<Authority>),
    Token(Token),
}

/// Only reads.
///
/// # Errors
/// The directory can't be read, or neither it nor a token gives the authority.
pub(crate) fn source(settings: &Settings, dir: &Directory) -> Result<Source, String> {
    let shown = dir.path().display();
    let token = settings.security.token();
    match dir.authority()? {
        // The token has done its work. It may have expired since, and its file may be gone.
        Some(authority) => match token {
            Ok(Some(token)) if token.authority() != authority.anchor().fingerprint() => Err(format!(
                "the token is for another authority than the one in {shown}: leave out the token, or name an \
                 empty --security-dir DIR"
            )),
            _ => Ok(Source::Stored(Box::new(authority))),
        },
        None => token?.map(Source::Token).ok_or_else(|| {
            format!(
                "{shown} lacks the authority's key. To join a cluster, start with --join and a --token from \
                 `corelog security token`. For a new cluster, run `corelog security init --dir {shown}`"
            )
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
) -> Result<Option<Security>, String> {
    let Some(dir) = settings.security_dir() else {
        // An earlier start with a certificate has come to no cluster, so nobody counts on its stage.
        if let DirState::Blank(member) = past {
            member.tls = Stage::Off;
        }
        settings.start_security(None);
        return Ok(None);
    };
    let (stage, source) = (settings.stage_at_start(), source(settings, &dir)?);
    // Only the end of the process gives the lock back, because a write may still hang on another thread.
    std::mem::forget(dir.lock()?);
    let (member, holder) = match past {
        DirState::Blank(member) => (member, Holder::Blank),
        DirState::Member(_, member) => {
            let holder = holder(member);
            (member, holder)
        }
    };
    let authority = match source {
        Source::Stored(authority) => *authority,
        Source::Token(token) => enrol(&token, &others(settings, member)).await?,
    };
    let (at, order) = (dir.clone(), order(settings, holder, None));
    let keeper = on_disk(move || {
        at.store_authority(&authority)?;
        Keeper::open(at, Arc::new(authority), order, stage)
    });
    let keeper = keeper.await?;
    if member.tls != stage {
        member.tls = stage;
        member.save(rt, &settings.data).await?;
    }
    settings.start_security(Some((dir.clone(), keeper.tls())));
    let attendant = keeper.attendant();
    let keeper = Arc::new(Mutex::new(keeper));
    tokio::spawn(Keeper::renew(Arc::clone(&keeper)));
    Ok(Some(Security {
        dir,
        keeper,
        attendant,
    }))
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

impl Security {
    /// The node is a member now, and knows its names. No core runs yet.
    ///
    /// # Errors
    /// The certificate could not be written.
    pub(crate) async fn certify(
        &self,
        settings: &Settings,
        member: &Member,
        own: Option<&PeerAddress>,
    ) -> Result<(), String> {
        let order = order(settings, holder(member), own);
        self.keeper.lock().await.reorder(order).await?;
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
        Ok(())
    }

    /// From now on, the commands are told of the cluster. Core 0 is to run what this gives.
    pub(crate) fn enter(
        &self,
        (identity, member): (Identity, &Member),
        (member_list, directories): (&watch::Receiver<MemberList>, &Directories),
        door: &corelog_front::Options,
    ) -> AnonymousAcls {
        let anonymous = AnonymousAcls::new();
        self.attendant.enter(Cluster {
            node: identity.node,
            stored_level: member.level,
            member_list: member_list.clone(),
            directories: directories.clone(),
            enforces_acls: door.access.is_enforced(),
            anonymous: anonymous.clone(),
        });
        anonymous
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
