//! Another cluster, a *rival*, has members with the names of this cluster's nodes. Its nodes call those names.
//!
//! | the rival lists under other directories | what has happened | this node |
//! |---|---|---|
//! | all members of this cluster that have registered | nodes without their disks have formed one of the two, and only a person knows which | takes no records, and serves those that it has |
//! | none, but it was recovered from this node's directory | this directory is a backup from before the recovery | the same |
//! | only some; or this cluster was recovered | names were used again | warns |
//!
//! `rival` in the data directory has a sentence per rival that stops this node, so a restart changes nothing. An empty
//! file `dismissed-ID` says that the cluster with this id was given up.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use corelog_base::Monotonic;
use corelog_broker::{Broker, Finding, FindingKind, Subject};
use corelog_cluster::ClusterId;
use corelog_peers::{ClusterView, Introduction};
use corelog_rt::{Runtime, timeout};
use tokio::sync::Notify;

use crate::data_dir::identity::{known, new_cluster};
use crate::error::{Context, Error};

const NAME: &str = "rival";
const DISMISSED: &str = "dismissed-";
const SHARED_NAME: FindingKind = FindingKind::warning("name_in_other_cluster");
/// The last bytes of a recovered cluster's id. So members that join later know it too, without a record.
const RECOVERED: [u8; 4] = *b"rcvd";
/// Between two looks for a dismissal, while there is a rival.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// A rival that runs calls many times within this.
const WARNING_KEPT: Duration = Duration::from_secs(30);
/// Of each kind. Another one is heard once one of these has gone.
const RIVALS_MAX: usize = 16;

/// All threads of the node share it.
#[derive(Default)]
pub(crate) struct SplitBrain {
    dir: PathBuf,
    /// What the start has read in the file.
    noted: String,
    rivals: Mutex<Rivals>,
    called: Notify,
}

/// By the ids of their clusters.
#[derive(Default)]
struct Rivals {
    /// With the reason why this node takes no writes.
    fencing: BTreeMap<String, String>,
    /// With the warning, and the time of the last call.
    overlapping: BTreeMap<String, (String, Monotonic)>,
    dismissed: BTreeSet<String>,
}

impl SplitBrain {
    /// What earlier starts have noted. A file that can't be read says nothing: the rival calls again.
    pub(crate) async fn load(rt: &Runtime, dir: &Path, cluster: ClusterId) -> Self {
        let mut rivals = Rivals {
            dismissed: read_dismissed(rt, dir).await,
            ..Rivals::default()
        };
        let noted = read_noted(rt, dir).await;
        for why in noted.lines() {
            if let Some(id) = rival_in(why)
                && !rivals.dismissed.contains(id)
                && !is_recovered(cluster)
            {
                tracing::error!("{why}");
                rivals.fencing.insert(id.to_owned(), why.to_owned());
            }
        }
        Self {
            dir: dir.to_owned(),
            noted,
            rivals: Mutex::new(rivals),
            called: Notify::new(),
        }
    }

    /// A member of some cluster `says` who it is. `name` and `incarnation` are this node's.
    pub(crate) fn hear(
        &self,
        own_cluster: &ClusterView,
        (name, incarnation): (&str, u64),
        says: &Introduction,
        now: Monotonic,
    ) {
        let ours = ClusterId(own_cluster.cluster);
        let Some(theirs) = says.founded.as_ref().filter(|of| of.cluster != ours.0) else {
            return;
        };
        let Some(known) = theirs.members.iter().find(|known| known.name == name) else {
            return;
        };
        let id = ClusterId(theirs.cluster).to_string();
        let mut rivals = self.rivals();
        if rivals.dismissed.contains(&id) || rivals.fencing.contains_key(&id) {
            return;
        }
        let caller = &says.name;
        let node = known.node;
        let dismiss = self.command(&id);
        let knows = format!("{caller} knows {name} as node {node} of cluster {id}");
        let is_backup = is_recovered(ClusterId(theirs.cluster)) && known.incarnation == incarnation;
        let cause = if is_backup {
            "This data directory is a backup from before `corelog log recover`"
        } else {
            "One of the two was formed on empty data directories"
        };
        if !is_recovered(ours)
            && (is_backup || lists_all(theirs, own_cluster))
            && rivals.fencing.len() < RIVALS_MAX
        {
            let why = format!(
                "this node takes no writes: it belongs to cluster {ours}, but {knows}. {cause}. \
                 To keep this cluster, stop the other one and run `{dismiss}` on this machine. To keep \
                 the other one, copy the records that you need from here, then start each node of this cluster with a new \
                 --data DIR and --join {caller}"
            );
            tracing::error!("{why}");
            rivals.overlapping.remove(&id);
            rivals.fencing.insert(id, why);
            self.called.notify_one();
        } else if let Some((_, called)) = rivals.overlapping.get_mut(&id) {
            *called = now;
        } else if rivals.overlapping.len() < RIVALS_MAX {
            let why = format!(
                "{knows}, so clients of that cluster may write here. Remove node {node} there, or stop that cluster. If \
                 it was given up, dismiss it on this machine"
            );
            tracing::warn!("{why}: `{dismiss}`");
            rivals.overlapping.insert(id, (why, now));
            self.called.notify_one();
        }
    }

    /// Why this node takes no writes.
    pub(crate) fn refusal(&self) -> Option<String> {
        self.rivals().fencing.values().next().cloned()
    }

    /// Makes a core refuse writes or take them again, and tells health.
    pub(crate) fn apply(&self, broker: &Broker) {
        let rivals = self.rivals();
        let finding = |id: &str, why: &str| Finding::new(why).with_command(self.command(id));
        let fencing = rivals.fencing.first_key_value();
        broker.refuse_writes(fencing.map(|(id, why)| finding(id, why)));
        let overlapping = rivals.overlapping.first_key_value();
        let warning = overlapping.map(|(id, (why, _))| finding(id, why));
        broker.put_finding(SHARED_NAME, Subject::Node, warning);
    }

    /// Writes rivals down for later starts, and looks for dismissals. A write that has failed is repeated.
    pub(crate) async fn keep(&self, rt: &Runtime) -> Infallible {
        let path = self.dir.join(NAME);
        let mut noted = self.noted.clone();
        let mut has_warned = false;
        loop {
            let dismissed = read_dismissed(rt, &self.dir).await;
            self.rivals().forget(dismissed, rt.now());
            let lines = Vec::from_iter(self.rivals().fencing.values().cloned()).join("\n");
            if lines != noted {
                match note(rt, &path, &lines).await {
                    Ok(()) => noted = lines,
                    Err(_) if std::mem::replace(&mut has_warned, true) => {}
                    Err(error) => tracing::warn!("write {}: {error}", path.display()),
                }
            }
            if noted.is_empty() && self.rivals().is_empty() {
                self.called.notified().await;
            } else {
                let _ = timeout(rt, LOOK_EVERY, self.called.notified()).await;
            }
        }
    }

    fn command(&self, id: &str) -> String {
        format!("corelog log dismiss {} --cluster {id}", self.dir.display())
    }

    fn rivals(&self) -> MutexGuard<'_, Rivals> {
        self.rivals.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Rivals {
    fn is_empty(&self) -> bool {
        self.fencing.is_empty() && self.overlapping.is_empty()
    }

    /// Time ends only a warning.
    fn forget(&mut self, dismissed: BTreeSet<String>, now: Monotonic) {
        for id in dismissed.difference(&self.dismissed) {
            tracing::info!("cluster {id} is dismissed: its calls mean nothing from now on");
            self.fencing.remove(id);
            self.overlapping.remove(id);
        }
        self.dismissed.extend(dismissed);
        self.overlapping
            .retain(|_, (_, called)| now < *called + WARNING_KEPT);
    }
}

/// `corelog log dismiss`: the cluster with this id never stops the node of this directory. The node may be running.
///
/// # Errors
/// The id is not that of another cluster, or the directory is no node's, or can't be written.
pub async fn dismiss(rt: &Runtime, dir: &Path, cluster: &str) -> Result<(), Error> {
    let parsed = cluster.parse::<ClusterId>();
    let cluster = parsed.map_err(|()| format!("{cluster} is not the id of a cluster"))?;
    if known(rt, dir).await?.0.cluster == cluster {
        return Err(Error::new(format!(
            "{cluster} is this node's own cluster: name the other one"
        )));
    }
    let path = dir.join(format!("{DISMISSED}{cluster}"));
    let written = rt.write_small(&path, Vec::new()).await;
    written.with_context(|| format!("write {}", path.display()))
}

/// The id for a cluster that `corelog log recover` makes.
pub(crate) fn recovered_cluster(rt: &Runtime) -> ClusterId {
    let ClusterId(mut id) = new_cluster(rt);
    id[12..].copy_from_slice(&RECOVERED);
    ClusterId(id)
}

pub(super) fn is_recovered(cluster: ClusterId) -> bool {
    cluster.0.ends_with(&RECOVERED)
}

/// Whether they list the name of each of our members, and none of our directories. They know a directory that an earlier
/// version has recovered.
///
/// The name of a node that is only admitted doesn't count. It may never come: a blank node that
/// hears of both clusters joins neither.
fn lists_all(theirs: &ClusterView, ours: &ClusterView) -> bool {
    ours.members.iter().all(|member| {
        let is_listed = theirs.members.iter().any(|known| known.name == member.name);
        theirs.node_of(member.incarnation).is_none() && (is_listed || member.is_new)
    })
}

/// The id in a line of the file. Version 0.2.0 has it at the same place.
fn rival_in(sentence: &str) -> Option<&str> {
    Some(sentence.split_once(" of cluster ")?.1.split_once('.')?.0)
}

async fn read_noted(rt: &Runtime, dir: &Path) -> String {
    let bytes = rt.read_small(&dir.join(NAME)).await.unwrap_or_default();
    String::from_utf8(bytes).unwrap_or_default()
}

async fn note(rt: &Runtime, path: &Path, lines: &str) -> io::Result<()> {
    if !lines.is_empty() {
        return rt.write_small(path, lines.into()).await;
    }
    match rt.remove_file(path).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Only names are read, so the files may be another user's.
async fn read_dismissed(rt: &Runtime, dir: &Path) -> BTreeSet<String> {
    let files = rt.read_dir(dir).await.unwrap_or_default();
    let ids = files
        .iter()
        .filter_map(|file| file.name.to_str()?.strip_prefix(DISMISSED));
    ids.filter(|id| id.parse::<ClusterId>().is_ok())
        .map(str::to_owned)
        .collect()
}

#[cfg(test)]
mod tests {
    use corelog_base::NodeId;

    use super::*;
    use crate::data_dir::member::Member;

    fn cluster(names: &[&str]) -> ClusterView {
        let mut all = (1..).zip(names).map(|(node, name)| {
            let name = Some((*name).to_owned());
            Member {
                name,
                ..Member::new()
            }
            .alone(NodeId(node))
        });
        let mut first = all.next().unwrap();
        first.learners.extend(all.flat_map(|other| other.voters));
        first.founded([8; 16])
    }

    #[test]
    fn a_rival_lists_all_names_under_other_directories() {
        let old = cluster(&["a:1", "b:1", "c:1"]);
        let check = |ours: &ClusterView| lists_all(&old, ours);
        assert!(check(&cluster(&["a:1"])));
        assert!(check(&cluster(&["a:1", "b:1"])));
        let mut grown = cluster(&["a:1", "d:1"]);
        assert!(!check(&grown));
        grown.members[1].is_new = true;
        assert!(check(&grown), "d:1 has not registered");
        assert!(!check(&old), "it was recovered");
    }

    #[test]
    fn the_note_of_an_earlier_version_names_its_rival() {
        let noted = "this node takes no writes: it has formed cluster X on an empty data directory, but b.c:1 knows a:1 as \
                     node 1 of cluster Y. Copy the records";
        assert_eq!(rival_in(noted), Some("Y"));
    }
}
