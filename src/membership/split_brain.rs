//! Detects a *rival*: another cluster that lists members with the names of this cluster's nodes.
//! The rival's nodes announce themselves to those names.
//!
//! - The rival lists all registered members of this cluster, with other incarnations. Nodes
//!   without their disks have formed one of the two clusters, and only an operator knows which.
//!   This node is *fenced*: it refuses writes, but still serves its records.
//! - The rival was recovered from this node's directory, so this is a backup from before the
//!   recovery. This node is fenced too.
//! - The rival lists only some members, or this cluster was recovered. Names were reused, and this
//!   node only warns.
//!
//! The file `rival` in the data directory has one line per rival that fences this node, so the
//! fence survives a restart. An empty file `dismissed-ID` marks the cluster ID as given up.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use corelog_base::Monotonic;
use corelog_broker::Broker;
use corelog_cluster::ClusterId;
use corelog_data_dir::identity::{load_membership, random_cluster_id};
use corelog_metrics::{Finding, FindingKind, FindingSubject};
use corelog_node_error::{Context, Error};
use corelog_peers::{ClusterView, Introduction};
use corelog_rt::{Runtime, timeout};
use tokio::sync::Notify;

/// The file in the data directory that has one message per rival cluster that fences this node.
const RIVAL_FILE_NAME: &str = "rival";
/// The start of the name of a file that marks a rival as given up. The cluster id follows.
const DISMISSED_FILE_PREFIX: &str = "dismissed-";
/// The health warning that another cluster lists a member with this node's name.
const NAME_IN_OTHER_CLUSTER: FindingKind = FindingKind::warning("name_in_other_cluster");
/// The last bytes of a recovered cluster's id. Members that join later recognize the recovery by
/// them, without a metadata record.
const RECOVERED_ID_SUFFIX: [u8; 4] = *b"rcvd";
/// The time between two scans for `dismissed-ID` files, while there is a rival.
const DISMISSAL_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a warning outlasts the rival's last announcement. A running rival sends many within
/// this time.
const WARNING_TTL: Duration = Duration::from_secs(30);
/// The most fencing rivals that are tracked, and the most overlapping ones. Others are ignored
/// until one has gone.
const RIVALS_MAX: usize = 16;

/// Tracks other clusters that list this node's name, and decides whether the node must refuse
/// writes. All threads of the node share it.
#[derive(Default)]
pub struct SplitBrainGuard {
    /// The data directory.
    dir: PathBuf,
    /// The contents of the `rival` file at startup.
    initial_contents: String,
    rivals: Mutex<RivalClusters>,
    /// Wakes [`SplitBrainGuard::sync_with_disk`] when a new rival is detected.
    rival_added: Notify,
}

/// The other clusters that list this node's name, by cluster id.
#[derive(Default)]
struct RivalClusters {
    /// The rivals that make this node refuse writes, each with the message that explains it.
    fencing: BTreeMap<String, String>,
    /// The rivals that only cause a warning, each with its message and the time of its last
    /// announcement.
    overlapping: BTreeMap<String, (String, Monotonic)>,
    /// The rivals that an operator has given up with `corelog log dismiss`.
    dismissed: BTreeSet<String>,
}

impl SplitBrainGuard {
    /// Loads the rivals and dismissals that earlier runs have saved.
    ///
    /// An unreadable file counts as empty, because a rival announces itself again.
    pub async fn load(rt: &Runtime, dir: &Path, cluster: ClusterId) -> Self {
        let mut rivals = RivalClusters {
            dismissed: list_dismissed_clusters(rt, dir).await,
            ..RivalClusters::default()
        };
        let saved = read_rival_file(rt, dir).await;
        for message in saved.lines() {
            if let Some(id) = parse_rival_id(message)
                && !rivals.dismissed.contains(id)
                && !is_recovered(cluster)
            {
                tracing::error!("{message}");
                rivals.fencing.insert(id.to_owned(), message.to_owned());
            }
        }

        Self {
            dir: dir.to_owned(),
            initial_contents: saved,
            rivals: Mutex::new(rivals),
            rival_added: Notify::new(),
        }
    }

    /// Fences this node or raises a warning if `peer` belongs to another cluster that lists this
    /// node's name.
    ///
    /// `name` and `incarnation` are those of the local node.
    pub(crate) fn check_peer(
        &self,
        local_view: &ClusterView,
        name: &str,
        incarnation: u64,
        peer: &Introduction,
        now: Monotonic,
    ) {
        let local_cluster = ClusterId(local_view.cluster);
        let Some(rival) = peer.membership.as_ref().filter(|view| view.cluster != local_cluster.0)
        else {
            return;
        };
        let Some(listed) = rival.members.iter().find(|listed| listed.name == name) else {
            return;
        };

        let id = ClusterId(rival.cluster).to_string();
        let mut rivals = self.lock_rivals();
        if rivals.dismissed.contains(&id) || rivals.fencing.contains_key(&id) {
            return;
        }

        let peer_name = &peer.name;
        let node = listed.node;
        let dismiss = self.dismiss_command(&id);
        let claim = format!("{peer_name} knows {name} as node {node} of cluster {id}");
        let is_backup = is_recovered(ClusterId(rival.cluster)) && listed.incarnation == incarnation;
        let cause = if is_backup {
            "This data directory is a backup from before `corelog log recover`"
        } else {
            "One of the two was formed on empty data directories"
        };

        if !is_recovered(local_cluster)
            && (is_backup || claims_all_members(rival, local_view))
            && rivals.fencing.len() < RIVALS_MAX
        {
            // This message is stored in the `rival` file, and the rival's id is parsed from it.
            let message = format!(
                "this node takes no writes: it belongs to cluster {local_cluster}, but {claim}. {cause}. \
                 To keep this cluster, stop the other one and run `{dismiss}` on this machine. To keep \
                 the other one, copy the records that you need from here, then start each node of this cluster with a new \
                 --data DIR and --join {peer_name}"
            );
            tracing::error!("{message}");
            rivals.overlapping.remove(&id);
            rivals.fencing.insert(id, message);
            self.rival_added.notify_one();
        } else if let Some((_, last_contact)) = rivals.overlapping.get_mut(&id) {
            *last_contact = now;
        } else if rivals.overlapping.len() < RIVALS_MAX {
            let message = format!(
                "{claim}, so clients of that cluster may write here. Remove node {node} there, or stop that cluster. If \
                 it was given up, dismiss it on this machine"
            );
            tracing::warn!("{message}: `{dismiss}`");
            rivals.overlapping.insert(id, (message, now));
            self.rival_added.notify_one();
        }
    }

    /// Returns the reason why this node refuses writes, if a rival fences it.
    pub fn fence_reason(&self) -> Option<String> {
        self.lock_rivals().fencing.values().next().cloned()
    }

    /// Makes one core refuse or accept writes according to the current rivals, and updates its
    /// health findings.
    pub fn apply_to_broker(&self, broker: &Broker) {
        let rivals = self.lock_rivals();
        let finding =
            |id: &str, message: &str| Finding::new(message).with_command(self.dismiss_command(id));
        let fencing = rivals.fencing.first_key_value();
        broker.refuse_writes(fencing.map(|(id, message)| finding(id, message)));

        let overlapping = rivals.overlapping.first_key_value();
        let warning = overlapping.map(|(id, (message, _))| finding(id, message));
        broker.put_finding(NAME_IN_OTHER_CLUSTER, FindingSubject::Node, warning);
    }

    /// Saves the fencing rivals for later starts, and picks up dismissals. Retries a failed write,
    /// and never returns.
    pub async fn sync_with_disk(&self, rt: &Runtime) -> Infallible {
        let path = self.dir.join(RIVAL_FILE_NAME);
        let mut saved = self.initial_contents.clone();
        let mut has_warned = false;

        loop {
            let dismissed = list_dismissed_clusters(rt, &self.dir).await;
            self.lock_rivals().prune(dismissed, rt.now());

            let lines = Vec::from_iter(self.lock_rivals().fencing.values().cloned()).join("\n");
            if lines != saved {
                match write_rival_file(rt, &path, &lines).await {
                    Ok(()) => saved = lines,
                    // Only the first failure is logged.
                    Err(_) if std::mem::replace(&mut has_warned, true) => {}
                    Err(error) => tracing::warn!("write {}: {error}", path.display()),
                }
            }

            if saved.is_empty() && self.lock_rivals().is_empty() {
                self.rival_added.notified().await;
            } else {
                let _ = timeout(rt, DISMISSAL_CHECK_INTERVAL, self.rival_added.notified()).await;
            }
        }
    }

    /// Returns the command line that dismisses the rival with this cluster id.
    fn dismiss_command(&self, id: &str) -> String {
        format!("corelog log dismiss {} --cluster {id}", self.dir.display())
    }

    fn lock_rivals(&self) -> MutexGuard<'_, RivalClusters> {
        self.rivals.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RivalClusters {
    /// Returns whether no rival causes a fence or a warning.
    fn is_empty(&self) -> bool {
        self.fencing.is_empty() && self.overlapping.is_empty()
    }

    /// Removes the newly dismissed rivals and the expired warnings. A fence never expires.
    fn prune(&mut self, dismissed: BTreeSet<String>, now: Monotonic) {
        for id in dismissed.difference(&self.dismissed) {
            tracing::info!("cluster {id} is dismissed: this node ignores it from now on");
            self.fencing.remove(id);
            self.overlapping.remove(id);
        }

        self.dismissed.extend(dismissed);
        self.overlapping.retain(|_, (_, last_contact)| now < *last_contact + WARNING_TTL);
    }
}

/// Marks a rival cluster as given up, so that it never fences the node of `dir`. This is
/// `corelog log dismiss`. The node may be running.
///
/// # Errors
/// If `cluster` is not the id of another cluster, `dir` belongs to no node, or the write fails.
pub async fn dismiss(rt: &Runtime, dir: &Path, cluster: &str) -> Result<(), Error> {
    let parsed = cluster.parse::<ClusterId>();
    let cluster = parsed.map_err(|()| format!("{cluster} is not the id of a cluster"))?;
    if load_membership(rt, dir).await?.0.cluster == cluster {
        return Err(Error::new(format!(
            "{cluster} is this node's own cluster: name the other one"
        )));
    }

    let path = dir.join(format!("{DISMISSED_FILE_PREFIX}{cluster}"));
    let written = rt.write_small(&path, Vec::new()).await;
    written.with_context(|| format!("write {}", path.display()))
}

/// Returns a random cluster id with the suffix that marks a cluster from `corelog log recover`.
pub fn new_recovered_cluster_id(rt: &Runtime) -> ClusterId {
    let ClusterId(mut id) = random_cluster_id(rt);
    let suffix_start = id.len() - RECOVERED_ID_SUFFIX.len();
    id[suffix_start..].copy_from_slice(&RECOVERED_ID_SUFFIX);
    ClusterId(id)
}

/// Returns whether `corelog log recover` has created this cluster id.
pub(super) fn is_recovered(cluster: ClusterId) -> bool {
    cluster.0.ends_with(&RECOVERED_ID_SUFFIX)
}

/// Returns whether `rival` lists the name of every member of `local`, but none of their
/// incarnations.
///
/// A rival does list the incarnation of a directory that an earlier release has recovered. The name
/// of a node that is only admitted is not required. That node may never register: a blank node that
/// finds both clusters joins neither.
fn claims_all_members(rival: &ClusterView, local: &ClusterView) -> bool {
    local.members.iter().all(|member| {
        let is_listed = rival.members.iter().any(|known| known.name == member.name);
        rival.node_of(member.incarnation).is_none() && (is_listed || member.is_new)
    })
}

/// Extracts the rival's cluster id from a line of the `rival` file. It also works for the lines of
/// version 0.2.0.
fn parse_rival_id(line: &str) -> Option<&str> {
    Some(line.split_once(" of cluster ")?.1.split_once('.')?.0)
}

/// Returns the contents of the `rival` file, or an empty string if it can't be read.
async fn read_rival_file(rt: &Runtime, dir: &Path) -> String {
    let bytes = rt.read_small(&dir.join(RIVAL_FILE_NAME)).await.unwrap_or_default();
    String::from_utf8(bytes).unwrap_or_default()
}

/// Writes the `rival` file, or removes it if `lines` is empty.
async fn write_rival_file(rt: &Runtime, path: &Path, lines: &str) -> io::Result<()> {
    if !lines.is_empty() {
        return rt.write_small(path, lines.into()).await;
    }
    match rt.remove_file(path).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Returns the cluster ids of the `dismissed-ID` files. It reads only their names, so another user
/// may own them.
async fn list_dismissed_clusters(rt: &Runtime, dir: &Path) -> BTreeSet<String> {
    let files = rt.read_dir(dir).await.unwrap_or_default();
    let ids =
        files.iter().filter_map(|file| file.name.to_str()?.strip_prefix(DISMISSED_FILE_PREFIX));
    ids.filter(|id| id.parse::<ClusterId>().is_ok()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use corelog_base::NodeId;
    use corelog_data_dir::member::LocalMember;

    use super::*;

    fn cluster(names: &[&str]) -> ClusterView {
        let mut members = (1..).zip(names).map(|(node, name)| {
            let name = Some((*name).to_owned());
            LocalMember { name, ..LocalMember::for_test() }.with_sole_voter(NodeId(node))
        });

        let mut first = members.next().unwrap();
        first.learners.extend(members.flat_map(|other| other.voters));
        first.to_cluster_view([8; 16])
    }

    #[test]
    fn a_rival_lists_all_names_under_other_directories() {
        let old = cluster(&["a:1", "b:1", "c:1"]);
        let check = |local: &ClusterView| claims_all_members(&old, local);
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
        let saved = "this node takes no writes: it has formed cluster X on an empty data directory, but b.c:1 knows a:1 as \
                     node 1 of cluster Y. Copy the records";
        assert_eq!(parse_rival_id(saved), Some("Y"));
    }
}
