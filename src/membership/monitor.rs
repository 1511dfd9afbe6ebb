//! Keeps track of the other members while the node runs, and polls those that are disconnected.
//!
//! A member may return with an empty data directory (see `replacement.rs`) or under another name
//! (see `sightings.rs`). The monitor also stops this node if it was removed, or if another
//! directory has replaced its own.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::NodeId;
use corelog_data_dir::identity::NodeIdentity;
use corelog_data_dir::member::{ClusterMember, LocalMember, MemberList};
use corelog_data_dir::removal;
use corelog_node_error::{Error, ExitReason};
use corelog_peers::{ClusterView, Introduction, MemberRegistry, PeerCredentials};
use corelog_rt::{Runtime, Task, timeout};
use tokio::sync::{Notify, mpsc};

use crate::admission::serve_announcements;
use crate::events::{
    MembershipEvent, PollResponse, classify_response, detect_local_exclusion, is_removed,
};
use crate::metadata_link::MetadataLink;
use crate::query::{PENDING_QUERIES_MAX, announce_to_peer, query_peer};
use crate::sightings::{MemberChange, MemberSightings, needs_announcement};
use crate::split_brain::{SplitBrainGuard, is_recovered};

/// The time between two queries to a disconnected member, and between two ticks of the monitor.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The number of poll intervals between two queries to a connected member, which may report that
/// this node was removed.
const TICKS_PER_CONNECTED_QUERY: u32 = 10;

/// The parts of the node that the membership monitor uses.
pub struct MonitorContext<'a> {
    /// The data directory.
    pub dir: &'a Path,
    /// The `host:port` under which peers reach this node.
    pub name: Option<String>,
    /// The credentials for queries, and the state shared with the transport. `None` for a single
    /// node that others can't join.
    pub peers: Option<(&'a PeerCredentials, &'a MemberRegistry)>,
    /// The detector of rival clusters, which gets the announcements of nodes that belong to a
    /// cluster.
    pub split_brain: &'a SplitBrainGuard,
}

/// A channel to the monitor for peer introductions that don't come from its own polls.
pub struct IntroductionQueue {
    pub sender: mpsc::Sender<Introduction>,
    receiver: mpsc::Receiver<Introduction>,
}

impl Default for IntroductionQueue {
    fn default() -> Self {
        let (sender, receiver) = mpsc::channel(PENDING_QUERIES_MAX);
        Self { sender, receiver }
    }
}

/// Tracks the members and admits new nodes. Returns only if this node was removed or its data
/// directory was replaced.
pub async fn monitor_membership(
    rt: &Runtime,
    context: MonitorContext<'_>,
    identity: NodeIdentity,
    member: LocalMember,
    link: MetadataLink,
    introductions: IntroductionQueue,
) -> ExitReason {
    let Some((credentials, directories)) = context.peers else {
        link.keep_feature_level_saved(rt, context.dir, member).await;
        return pending().await;
    };

    let IntroductionQueue { sender, receiver } = introductions;
    // A member repeats an announcement that is dropped because the queue is full.
    let admissions =
        serve_announcements(rt, directories, credentials, &link, context.split_brain, |peer| {
            drop(sender.try_send(peer))
        });

    let (response_sender, responses) = mpsc::channel(1);
    let removed = Arc::new(Notify::new());
    // Detect a removal outside of the monitor's loop. The loop may be waiting for the disk, and a
    // node is often removed because its disk hangs.
    let mut list = link.member_list.clone();
    let local = member.clone();
    let delisted =
        list.wait_for(|list| is_removed(identity, &local, &list.members, list.next_replica));

    let monitor = MembershipMonitor {
        rt,
        dir: context.dir,
        name: context.name,
        directories,
        credentials,
        identity,
        member,
        is_unsaved: false,
        member_list: MemberList::default(),
        sightings: MemberSightings::default(),
        response_sender,
        removed: Arc::clone(&removed),
        announcements: Vec::new(),
        pollers: BTreeMap::new(),
        seceded_members: BTreeSet::new(),
        too_old_members: BTreeMap::new(),
    };

    let end = tokio::select! {
        biased;
        Ok(_) = delisted => ExitReason::Removed(removal::exit_message(identity)),
        () = removed.notified() => ExitReason::Removed(removal::exit_message(identity)),
        end = monitor.run(responses, receiver, &link, context.split_brain) => end,
        () = admissions => pending().await,
    };
    if let ExitReason::Removed(_) = end {
        removal::write_marker(rt, context.dir, identity).await;
    }
    end
}

/// The event loop that keeps `member.json` and the transport's list of members current.
struct MembershipMonitor<'a> {
    rt: &'a Runtime,
    dir: &'a Path,
    /// The `host:port` under which peers reach this node.
    name: Option<String>,
    /// The members' incarnations and connection states, shared with the cores' transports.
    directories: &'a MemberRegistry,
    credentials: &'a PeerCredentials,
    identity: NodeIdentity,
    /// The current contents of `member.json`.
    member: LocalMember,
    /// Whether `member.json` lags behind `member` because a write has failed.
    is_unsaved: bool,
    /// The latest members according to the metadata.
    member_list: MemberList,
    /// The members that have reported a name which the metadata doesn't have yet.
    sightings: MemberSightings,
    /// The channel on which the pollers deliver responses.
    response_sender: mpsc::Sender<PollResponse>,
    /// The signal of a poller that this node was removed.
    removed: Arc<Notify>,
    /// The tasks that are announcing this node to peers.
    announcements: Vec<Task<()>>,
    /// The polled name and the polling task of each other member.
    pollers: BTreeMap<NodeId, (String, Task<()>)>,
    /// The members that have left for a cluster of their own. Each is logged only once.
    seceded_members: BTreeSet<NodeId>,
    /// The members whose release is too old to rejoin, each with the incarnation for which that was
    /// logged.
    too_old_members: BTreeMap<NodeId, u64>,
}

impl MembershipMonitor<'_> {
    /// Handles events until the node must stop. Each event is saved before the next one is handled.
    async fn run(
        mut self,
        mut responses: mpsc::Receiver<PollResponse>,
        mut introductions: mpsc::Receiver<Introduction>,
        link: &MetadataLink,
        split_brain: &SplitBrainGuard,
    ) -> ExitReason {
        let mut member_list = link.member_list.clone();
        let mut next_tick = self.rt.now();
        self.publish_members();
        self.update_pollers();

        loop {
            // The rarer events come first, so that none starves.
            let exit = tokio::select! {
                biased;
                Ok(()) = member_list.changed() => {
                    let member_list = member_list.borrow_and_update().clone();
                    self.handle_member_list(member_list).await
                }
                () = self.rt.sleep(next_tick.since(self.rt.now())) => None,
                Some(response) = responses.recv() => self.handle_poll_response(response).await,
                Some(peer) = introductions.recv() => self.handle_introduction(&peer, split_brain),
            };
            if let Some(end) = exit {
                return end;
            }

            if self.rt.now() >= next_tick {
                self.advance_tls_stage().await;
                if self.is_unsaved {
                    self.save_members().await;
                }
                if self.sightings.expire(self.rt.now()) {
                    self.publish_members();
                    self.update_pollers();
                }
                next_tick = self.rt.now() + POLL_INTERVAL;
            }
        }
    }

    /// Advances to the TLS stage that `corelog security enable` has requested, if any.
    ///
    /// The stage is saved first, because other nodes rely on it once it is confirmed.
    async fn advance_tls_stage(&mut self) {
        let Some(tls) = &self.credentials.tls else {
            return;
        };
        let Some(stage) = tls.take_requested_stage() else {
            return;
        };

        let mut next = self.member.clone();
        next.tls_stage = stage;
        if let Err(error) = next.save(self.rt, self.dir).await {
            return tracing::warn!("cannot advance the stage of TLS between nodes: {error}");
        }

        self.member = next;
        tls.advance(stage);
        tracing::info!(stage = stage.name(), "TLS between nodes is at a new stage");
    }

    /// Starts and stops tasks so that each other member is polled under its current name.
    fn update_pollers(&mut self) {
        let members = self.sightings.apply(self.cluster_view()).members.into_iter();
        let mut others: BTreeMap<_, _> =
            members.map(|listed| (NodeId(listed.node), listed.name)).collect();
        others.remove(&self.identity.node);

        self.pollers.retain(|node, (name, _)| others.get(node) == Some(name));
        for (node, name) in others {
            if !self.pollers.contains_key(&node) {
                let poller = MemberPoller {
                    identity: self.identity,
                    member: self.member.clone(),
                    credentials: self.credentials.clone(),
                    directories: self.directories.clone(),
                    response_sender: self.response_sender.clone(),
                    removed: Arc::clone(&self.removed),
                };
                let polled_name = name.clone();
                let task =
                    Task::spawn(self.rt, async move |rt| poller.run(rt, node, polled_name).await);
                self.pollers.insert(node, (name, task));
            }
        }
    }

    /// Acts on the response to a poll. Returns the reason to stop, if this node was removed or
    /// replaced.
    async fn handle_poll_response(&mut self, response: PollResponse) -> Option<ExitReason> {
        match classify_response(self.identity, &self.member, &response) {
            MembershipEvent::Unchanged => {
                self.learn_members_from(&response.introduction);

                let known = self.cluster_view();
                let local = known.members.iter().find(|listed| listed.node == self.identity.node.0);
                if local.is_some_and(|local| {
                    needs_announcement(&response.introduction, known.cluster, local)
                }) {
                    self.announce_to(response.introduction.name);
                }
                None
            }
            MembershipEvent::PeerRejoining(incarnation) => {
                self.accept_new_incarnation(response, incarnation).await;
                None
            }
            MembershipEvent::PeerTooOld(incarnation) => {
                if self.too_old_members.insert(response.node, incarnation) != Some(incarnation) {
                    let level = self.member.feature_level;
                    let name = response.introduction.name;
                    tracing::warn!(
                        "the cluster has reached feature level {level}, and {name} rejoins without its data and with an \
                         older version of corelog, which doesn't support it: start a newer one there"
                    );
                }
                None
            }
            MembershipEvent::LocalDirReplaced => Some(self.replaced_exit()),
            MembershipEvent::PeerOutsideCluster => {
                // The announcement lets a blank node find this cluster, and a rival cluster detect
                // the conflict.
                self.announce_to(response.introduction.name);
                None
            }
            // Trust the removal only if the peer's list is the later one. The peer may run on a
            // backup from before this node joined.
            MembershipEvent::LocalNodeRemoved
                if self.directories.is_peer_membership_current(&response.introduction) =>
            {
                Some(self.removed_exit())
            }
            MembershipEvent::LocalNodeRemoved => None,
            // The peer runs on a backup from before this cluster's recovery, and must be notified.
            MembershipEvent::PeerSeceded(cluster)
                if is_recovered(self.identity.cluster) && !is_recovered(cluster) =>
            {
                self.announce_to(response.introduction.name);
                None
            }
            MembershipEvent::PeerSeceded(cluster) => {
                if self.seceded_members.insert(response.node) {
                    let node = response.node.0;
                    let name = response.introduction.name;
                    tracing::warn!(
                        node,
                        name,
                        "a member was recovered with `corelog log recover`, and continues alone as cluster {cluster}: \
                         what clients write there is missing here. Stop it if that was a mistake"
                    );
                }
                None
            }
        }
    }

    /// Saves and publishes the new incarnation of a member that rejoins with an empty directory.
    /// Does nothing while the old directory is still connected.
    async fn accept_new_incarnation(&mut self, response: PollResponse, incarnation: u64) {
        let node = response.node;
        // Lock out the old directory first, so that it can't connect during the write.
        if !self.directories.replace_incarnation(node, incarnation) {
            return;
        }

        let saved =
            save_peer_incarnation(self.rt, self.dir, &mut self.member, node, incarnation).await;
        if let Err(error) = saved {
            tracing::warn!("a member that has lost its data cannot rejoin yet: {error}");
            return;
        }

        // Publish only now: the rejoining node takes that as proof that its incarnation is saved.
        self.publish_members();
        let name = response.introduction.name;
        tracing::info!(node = node.0, name, "a member rejoins without its data");
    }

    /// Announces this node to the peer `name` in the background, so that the peer queries it. The
    /// next poll repeats this if needed.
    fn announce_to(&mut self, name: String) {
        if let Some(local_name) = self.name.clone() {
            let credentials = self.credentials.clone();
            self.announcements.retain(|task| !task.is_finished());
            self.announcements.push(Task::spawn(self.rt, async move |rt| {
                drop(announce_to_peer(rt, &name, &credentials, &local_name).await)
            }));
        }
    }

    /// Handles a member of any cluster that has announced itself or was found at startup. Returns
    /// the reason to stop, if this node was removed or replaced.
    fn handle_introduction(
        &mut self,
        peer: &Introduction,
        split_brain: &SplitBrainGuard,
    ) -> Option<ExitReason> {
        if peer.incarnation == self.member.incarnation {
            tracing::warn!(
                "another process has announced itself under the name of this node. If it was started on a copy of this data \
                 directory, it is refused, and this node keeps running"
            );
            return None;
        }

        match detect_local_exclusion(self.identity, &self.member, peer) {
            Some(MembershipEvent::LocalNodeRemoved) => {
                return self
                    .directories
                    .is_peer_membership_current(peer)
                    .then(|| self.removed_exit());
            }
            Some(_) => return Some(self.replaced_exit()),
            None => self.learn_members_from(peer),
        }

        if let Some(name) = &self.name {
            let incarnation = self.member.incarnation;
            split_brain.check_peer(&self.cluster_view(), name, incarnation, peer, self.rt.now());
        }
        None
    }

    /// Learns the current name of a member, and, until this node has the metadata, the other
    /// members that it lists.
    ///
    /// A node that has joined while this one was down may be the controller. It can deliver the
    /// metadata only if this node has its address.
    fn learn_members_from(&mut self, peer: &Introduction) {
        let view = peer.membership.as_ref();
        let Some(view) = view.filter(|view| view.cluster == self.identity.cluster.0) else {
            return;
        };

        if self.member_list.members.is_empty() {
            self.member = self.member.clone().with_new_members_from(view);
        }

        let is_local = |node: NodeId| node == self.identity.node;
        if !view.node_of(peer.incarnation).is_some_and(is_local) {
            let known = self.cluster_view();
            if let Some(MemberChange::Moved(member)) =
                self.sightings.record(&known, peer, self.rt.now())
            {
                tracing::info!(node = member.node, name = member.name, "a member has moved");
            }
        }

        self.update_pollers();
        self.publish_members();
    }

    /// Adopts and saves the members from the metadata. Returns the reason to stop, if this node was
    /// removed.
    async fn handle_member_list(&mut self, member_list: MemberList) -> Option<ExitReason> {
        let local_node = self.identity.node.0;
        if member_list.members.iter().all(|member| member.node != local_node) {
            let MemberList { members, next_replica, .. } = &member_list;
            return is_removed(self.identity, &self.member, members, *next_replica)
                .then(|| self.removed_exit());
        }

        self.directories.set_members_epoch(member_list.epoch);
        let next = self.member.clone().updated_from_metadata(&member_list, self.name.clone());
        if next != self.member {
            for (list, other_list, message) in [
                (&next, &self.member, "a node has joined the cluster"),
                (&self.member, &next, "a node has left the cluster"),
            ] {
                let is_in_other = |peer: &&ClusterMember| {
                    other_list.members().any(|o| o.replica.node == peer.replica.node)
                };
                for peer in list.members().filter(|peer| !is_in_other(peer)) {
                    tracing::info!(node = peer.replica.node.0, name = peer.name, "{message}");
                }
            }

            // Accept the new members' connections before the write, which may hang.
            self.directories.admit_members(&member_list.members);
            self.member = next;
            self.save_members().await;
        }

        self.member_list = member_list;
        self.update_pollers();
        self.publish_members();
        None
    }

    /// Writes `member.json`. A failed write is retried at each tick, and logged only once.
    async fn save_members(&mut self) {
        let saved = self.member.save(self.rt, self.dir).await;
        if let Err(error) = &saved
            && !self.is_unsaved
        {
            tracing::warn!("cannot save the list of members, will retry: {error}");
        }
        self.is_unsaved = saved.is_err();
    }

    /// Returns the cluster according to the metadata, but with this node's current name.
    fn cluster_view(&self) -> ClusterView {
        let mut view = self.member.to_cluster_view(self.identity.cluster.0);
        view.next_replica = self.member_list.next_replica;

        for member in &mut view.members {
            let mut known = self.member_list.members.iter();
            member.is_new = known.any(|listed| listed.node == member.node && listed.is_new);
            if let Some(name) = self.name.as_ref().filter(|_| member.node == self.identity.node.0) {
                member.name.clone_from(name);
            }
        }
        view
    }

    /// Updates the list of members that the transport uses and that responses to queries carry.
    fn publish_members(&self) {
        self.directories.set_cluster(self.sightings.apply(self.cluster_view()));
    }

    /// Returns the exit reason of a node that was removed from the cluster.
    fn removed_exit(&self) -> ExitReason {
        ExitReason::Removed(removal::exit_message(self.identity))
    }

    /// Returns the exit reason of a node whose data directory was replaced by another one.
    fn replaced_exit(&self) -> ExitReason {
        ExitReason::Failed(Error::new(format!(
            "node {} of cluster {} has used another data directory since {dir} was last in use. Keep this one: it may have \
                 the only replica of some partitions. If the other one came from a start without the disk, run \
                 `corelog log reclaim {dir}` and start again. Otherwise start the node from the other one",
            self.identity.node,
            self.identity.cluster,
            dir = self.dir.display()
        )))
    }
}

/// The state of the task that polls one other member.
struct MemberPoller {
    /// The identity of the local node.
    identity: NodeIdentity,
    /// The local node's membership when the task started.
    member: LocalMember,
    credentials: PeerCredentials,
    directories: MemberRegistry,
    /// The channel to the monitor.
    response_sender: mpsc::Sender<PollResponse>,
    /// The signal that a response has shown the removal of the local node.
    removed: Arc<Notify>,
}

impl MemberPoller {
    /// Polls the member `node` at `name` and forwards its responses, until one shows that the local
    /// node was removed.
    async fn run(self, rt: &Runtime, node: NodeId, name: String) {
        // The last time that the member was connected, or that its address didn't respond.
        let mut last_reset = rt.now();
        for tick in 1u32.. {
            rt.sleep(POLL_INTERVAL).await;
            if self.directories.is_connected(node) {
                last_reset = rt.now();
                if !tick.is_multiple_of(TICKS_PER_CONNECTED_QUERY) {
                    continue;
                }
            }

            let Ok(peer) = query_peer(rt, &name, &self.credentials).await else {
                last_reset = rt.now();
                continue;
            };
            if detect_local_exclusion(self.identity, &self.member, &peer)
                == Some(MembershipEvent::LocalNodeRemoved)
                && self.directories.is_peer_membership_current(&peer)
            {
                return self.removed.notify_one();
            }

            let disconnected_for = rt.now().since(last_reset);
            // The timeout keeps the polls going while the monitor waits for the disk.
            drop(
                timeout(
                    rt,
                    POLL_INTERVAL,
                    self.response_sender.send(PollResponse {
                        node,
                        introduction: peer,
                        disconnected_for,
                    }),
                )
                .await,
            );
        }
    }
}

/// Durably records the new incarnation of the member `node`. `member` changes only if the write
/// succeeds.
async fn save_peer_incarnation(
    rt: &Runtime,
    dir: &Path,
    member: &mut LocalMember,
    node: NodeId,
    incarnation: u64,
) -> Result<(), Error> {
    let mut updated = member.clone();
    for peer in updated.members_mut() {
        if peer.replica.node == node {
            peer.incarnation = incarnation;
        }
    }

    updated.save(rt, dir).await?;
    *member = updated;
    Ok(())
}

#[cfg(test)]
#[path = "monitor_test.rs"]
mod tests;

#[cfg(test)]
#[path = "monitor_disk_test.rs"]
mod disk_tests;
