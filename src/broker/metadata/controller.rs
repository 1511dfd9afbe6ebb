//! The controller, which decides on metadata changes. It lives on core 0 only.
//!
//! It plans each change against an image that includes all its earlier proposals, so a change need
//! not wait for the previous one to commit. It replies once the change is committed, and every core
//! of this node has applied it and started the groups that it creates.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use corelog_base::{
    CollectTree, CoreId, EntryKind, GroupId, LogEntry, LogIndex, Monotonic, NodeId, RaftMember,
};
use corelog_base::{LogStart, Offset, Term, TimestampMs};
use corelog_cluster::{
    MetadataImage, MetadataRecord, ObservedState, plan_bootstrap, plan_maintenance,
};
use corelog_consensus::{Consensus, ConsensusInput, RaftRole};

use super::ReplayedMetadata;
use super::change_logging::log_automatic_change;
use super::observer::ClusterObserver;
use super::plan::{PlannedChange, RequestPlanner};
use super::updates::{PublishedUpdate, UpdateContent};
use crate::Error;
use crate::api::admin::{AdminReply, AdminRequest};
use crate::api::{Leadership, QuorumStatus};
use crate::replica::{LogStartBounds, LogStartDelay};
use crate::step::effects::Effects;
use crate::step::message::{ReplyTo, ShardReply};

/// The number of metadata entries after which the image is written as one snapshot record. The
/// entries before that record are then dropped.
const SNAPSHOT_INTERVAL_ENTRIES: u64 = 20_000;
/// The maximum number of changes that wait for their commit. A connection requests one change at a
/// time, so only abandoned requests can reach this limit.
const UNCOMMITTED_CHANGES_MAX: usize = 16_384;

/// This node's replica of the metadata state machine. On every node it publishes committed changes
/// to the cores. On the leader it also plans and proposes changes.
pub(crate) struct Controller {
    node: NodeId,
    core_count: u16,
    /// The voters with which the cluster is formed, if it doesn't exist yet.
    bootstrap_voters: Vec<RaftMember>,
    /// The last known leader and epoch of the metadata group.
    leadership: Leadership,
    /// The committed metadata with all uncommitted proposals applied. Valid only while this node
    /// leads.
    planned_image: MetadataImage,
    is_leader: bool,
    /// Whether this node leads and has committed an entry as the leader, so that it can plan
    /// changes.
    is_ready: bool,
    /// The offset that the commit must reach (exclusive) until this leader has raised the feature
    /// level. Until then, the metadata counts as current on no node, so no replica starts.
    raise_end: Option<Offset>,
    /// The offset of the next proposal.
    next_offset: Offset,
    /// The index of the last committed entry that was published to the cores.
    applied_index: LogIndex,
    /// The index of the latest committed snapshot, or of the log start if there has been none since
    /// this node started.
    snapshot_index: LogIndex,
    /// Whether a snapshot is proposed and not committed yet.
    snapshot_proposed: bool,
    /// Whether corruption was found in the metadata log since its latest snapshot.
    is_corrupt: bool,
    /// The value of `is_corrupt` that was last passed to consensus.
    is_corruption_reported: bool,
    /// The log start at the latest snapshot. It takes effect once no member needs the entries
    /// before it.
    pending_log_start: Option<LogStart>,
    /// Limits how long the pending log start waits for lagging members.
    log_start_delay: LogStartDelay,
    /// The changes that wait for their commit, oldest first. Each has the offset that the commit
    /// must reach (exclusive), the requester, and the reply.
    proposed: VecDeque<(Offset, ReplyTo, AdminReply)>,
    /// The version of the last update that was published to the cores.
    published_version: u64,
    /// The published updates that some core has not applied yet, by version.
    applying: BTreeMap<u64, PendingUpdate>,
    /// The requests that wait for entries that have not committed on this node.
    index_waiters: Vec<IndexWaiter>,
    observer: ClusterObserver,
    /// Whether something has happened that may call for automatic changes, such as moves.
    is_planning_due: bool,
    /// The error for which this replica refuses all further changes.
    failure: Option<Error>,
}

/// A request that waits until this node has committed the metadata through `index`.
struct IndexWaiter {
    index: LogIndex,
    deadline: Monotonic,
    reply_to: ReplyTo,
}

/// A published metadata update that some cores have not applied yet, with the replies that wait for
/// them.
struct PendingUpdate {
    /// The cores that have not applied the update yet.
    remaining_cores: BTreeSet<CoreId>,
    /// The replies to send once all cores have applied the update.
    replies: Vec<(ReplyTo, AdminReply)>,
    /// The requests that wait for this update, or for an earlier one, to be applied.
    waiters: Vec<ReplyTo>,
}

impl Controller {
    /// Creates the controller at startup. Also returns the first updates to publish, which carry
    /// the replayed metadata.
    pub(crate) fn new(
        node: NodeId,
        core_count: u16,
        bootstrap_voters: Vec<RaftMember>,
        replay: &ReplayedMetadata,
    ) -> (Self, Vec<PublishedUpdate>) {
        let start = replay.restored.as_ref().map(|group| group.start.index);
        let mut controller = Self {
            node,
            core_count,
            bootstrap_voters,
            leadership: Leadership::UNKNOWN,
            planned_image: MetadataImage::default(),
            is_leader: false,
            is_ready: false,
            raise_end: None,
            next_offset: Offset(0),
            applied_index: replay.applied_index,
            snapshot_index: start.unwrap_or(LogIndex(1)),
            snapshot_proposed: false,
            is_corrupt: false,
            is_corruption_reported: false,
            pending_log_start: None,
            log_start_delay: LogStartDelay::default(),
            proposed: VecDeque::new(),
            published_version: 0,
            applying: BTreeMap::new(),
            index_waiters: Vec::new(),
            observer: ClusterObserver::default(),
            is_planning_due: false,
            failure: None,
        };

        let topics = replay.deleted.topics().cloned().collect();
        let deleted = controller.publish(UpdateContent::Deleted(topics), Vec::new());
        let records = vec![replay.image.snapshot()];
        let initial_image = controller.publish(UpdateContent::Records(records), Vec::new());

        (controller, vec![deleted, initial_image])
    }

    /// Handles a change of the metadata group's leader or of this replica's role. If this node
    /// doesn't lead, all uncommitted changes fail with `TimedOut`.
    pub(crate) fn handle_role_change(
        &mut self,
        leadership: Leadership,
        role: RaftRole,
        log_end: Offset,
        effects: &mut Effects,
    ) {
        self.leadership = leadership;
        if role != RaftRole::Leader {
            self.stop_planning();
            // The proposals may still commit under another leader, so their outcome is unknown.
            return self.fail_proposals_from(Offset(0), &Error::TimedOut, effects);
        }

        if !self.is_leader {
            self.is_leader = true;
            self.is_ready = false;
            self.next_offset = log_end;
        }
    }

    /// Fails the proposal at offset `from` and all later ones with `NotController`. Consensus has
    /// refused them, so they will never commit. Earlier proposals keep waiting until another node
    /// leads.
    pub(crate) fn handle_refused_proposal(&mut self, from: Offset, effects: &mut Effects) {
        self.stop_planning();
        let error = self.not_controller_error();
        self.fail_proposals_from(from, &error, effects);
    }

    /// Handles a failure of this metadata replica's log or Raft engine.
    ///
    /// With peers the process ends, because it would serve a stale image forever while the others
    /// go on. A single node serves what it has, and refuses changes.
    pub(crate) fn fail(&mut self, reason: &str, has_peers: bool, effects: &mut Effects) {
        if has_peers {
            effects.fatal_error =
                Some(format!("this node's replica of the metadata failed: {reason}"));
            return;
        }

        if self.failure.is_none() {
            tracing::error!(
                "the metadata log has failed, and all further changes are refused: {reason}"
            );
        }

        let error = Error::Storage(reason.to_owned());
        self.fail_proposals_from(Offset(0), &error, effects);
        self.failure = Some(error);
    }

    /// Stops acting as the leader. The planned image is invalid from now on.
    fn stop_planning(&mut self) {
        self.is_leader = false;
        self.is_ready = false;
        self.raise_end = None;
        self.snapshot_proposed = false;
    }

    /// Replies with `error` to every change that was proposed at offset `from` or later.
    fn fail_proposals_from(&mut self, from: Offset, error: &Error, effects: &mut Effects) {
        let first_failed = self.proposed.partition_point(|(end, ..)| *end <= from);
        for (_, reply_to, _) in self.proposed.drain(first_failed..) {
            effects.reply(reply_to, ShardReply::Admin(Err(error.clone())));
        }
    }

    /// Starts planning from the committed image, once this leader has committed an entry of its own
    /// term. Returns the update that reports the metadata as current.
    ///
    /// If the feature level needs a raise, that is the first proposal, so no change is planned
    /// below it. The update then follows its commit.
    pub(crate) fn handle_leader_ready(
        &mut self,
        committed: &MetadataImage,
        effects: &mut Effects,
    ) -> Vec<PublishedUpdate> {
        // A single replica that gains members continues in a new term, and gets here again. It has
        // lost nothing and may have uncommitted proposals, so it keeps its planned image.
        if !self.is_ready {
            self.planned_image = committed.clone();
            self.is_ready = true;
        }

        if self.planned_image.needs_raise()
            && let Some(cluster) = self.planned_image.cluster_id()
        {
            let records = plan_bootstrap(&self.planned_image, cluster, &self.bootstrap_voters);
            self.propose_automatic_changes(&records, effects);
            self.raise_end = Some(self.next_offset);
        }

        match self.raise_end {
            Some(_) => Vec::new(),
            None => self.publish_caught_up(),
        }
    }

    /// Returns the image that includes all uncommitted proposals, or `None` unless this node is the
    /// active controller.
    pub(crate) fn planned_image(&self) -> Option<&MetadataImage> {
        if self.is_ready { Some(&self.planned_image) } else { None }
    }

    fn not_controller_error(&self) -> Error {
        not_controller_error(self.leadership, self.node)
    }

    /// Plans and proposes a requested metadata change. The reply is sent once all cores have
    /// applied the change, or at once if this node can't accept it.
    pub(crate) fn handle_admin_request(
        &mut self,
        reply_to: ReplyTo,
        request: AdminRequest,
        now: TimestampMs,
        random: &dyn Fn() -> u64,
        effects: &mut Effects,
    ) {
        if let Some(failure) = &self.failure {
            return effects.reply(reply_to, ShardReply::Admin(Err(failure.clone())));
        }
        if !self.is_leader || !self.is_ready {
            return effects.reply(reply_to, ShardReply::Admin(Err(self.not_controller_error())));
        }
        if self.proposed.len() >= UNCOMMITTED_CHANGES_MAX {
            tracing::warn!(
                "a change of the metadata is refused: {UNCOMMITTED_CHANGES_MAX} earlier ones wait for their commit"
            );
            return effects.reply(reply_to, ShardReply::Admin(Err(Error::TimedOut)));
        }

        // A finished move or a node's new state may allow further moves.
        self.is_planning_due |= matches!(
            request.without_envelope(),
            AdminRequest::CompleteReassignment { .. } | AdminRequest::SetNodeState { .. }
        );

        // A node that is refused admission keeps retrying, so a refusal by a stale leader is
        // harmless.
        let requester_retries = matches!(request, AdminRequest::AdmitNode(_));
        let PlannedChange { records, reply } = RequestPlanner::plan(
            &mut self.planned_image,
            request,
            &self.bootstrap_voters,
            self.observer.observed(),
            now,
            random,
        );

        // This node may have been deposed without noticing. So a reply that refuses the change, or
        // finds it done already, is valid only once a later entry has committed. An empty entry is
        // enough.
        let has_peers = self.bootstrap_voters.len() > 1 || self.planned_image.voters().len() > 1;
        let must_confirm_leadership = has_peers && !requester_retries && self.proposed.is_empty();
        if must_confirm_leadership || !records.is_empty() {
            self.propose(&records, effects);
        } else if self.proposed.is_empty() {
            return effects.reply(reply_to, ShardReply::Admin(Ok(reply)));
        }

        // A request without records waits too: its reply may rest on a proposal that can still be
        // lost.
        self.proposed.push_back((self.next_offset, reply_to, reply));
    }

    /// Updates the observed state of the cluster, and proposes the automatic changes that follow
    /// from it: see [`plan_maintenance`]. Called periodically.
    pub(crate) fn observe_and_plan(
        &mut self,
        now: Monotonic,
        observed: ObservedState,
        effects: &mut Effects,
    ) {
        self.observer.update(now, &self.planned_image, observed);

        self.observer.retain_disks(|node| {
            let has_left = self.is_ready && self.planned_image.node(node).is_none();
            self.is_leader && !has_left
        });

        self.is_planning_due = true;
        self.plan_automatic_changes(effects);
    }

    /// Returns the state of the cluster that the planner gets in addition to the image.
    pub(crate) fn observed(&self) -> &ObservedState {
        self.observer.observed()
    }

    pub(crate) fn observer_mut(&mut self) -> &mut ClusterObserver {
        &mut self.observer
    }

    /// Proposes the cluster's next automatic changes, such as moves. Does nothing unless this node
    /// is the active controller and something has happened since the last plan.
    pub(crate) fn plan_automatic_changes(&mut self, effects: &mut Effects) {
        let is_active = self.is_leader && self.is_ready && self.failure.is_none();
        if !is_active || !self.is_planning_due {
            return;
        }
        self.is_planning_due = false;

        let records = plan_maintenance(&self.planned_image, self.observer.observed());
        if !records.is_empty() {
            self.propose_automatic_changes(&records, effects);
        }
    }

    /// Logs and proposes records that no request has asked for, and applies them to the planned
    /// image.
    fn propose_automatic_changes(&mut self, records: &[MetadataRecord], effects: &mut Effects) {
        for record in records {
            log_automatic_change(record);
            // The returned change is ignored, because groups start only from committed records.
            let _ = self.planned_image.apply(record);
        }

        self.propose(records, effects);
    }

    /// Proposes `records` to the metadata group as one entry, which takes one offset.
    fn propose(&mut self, records: &[MetadataRecord], effects: &mut Effects) {
        assert!(self.is_ready, "only a controller with a valid planned image proposes changes");

        let base_offset = self.next_offset;
        self.next_offset = base_offset.plus(1);
        effects.consensus_inputs.push(ConsensusInput::Propose {
            group: GroupId::METADATA,
            kind: EntryKind::Metadata,
            base_offset,
            data: corelog_cluster::encode(records),
        });
    }

    /// Returns the state of the controller quorum. `last_index` is the last entry of the metadata
    /// log.
    ///
    /// # Errors
    /// `NotController` unless this node is the active controller, and has committed any raise of
    /// the feature level.
    pub(crate) fn describe_quorum(
        &self,
        last_index: Option<LogIndex>,
        voters: &[RaftMember],
    ) -> Result<QuorumStatus, Error> {
        let last_index = match last_index {
            Some(index) if self.is_ready && self.raise_end.is_none() => index,
            _ => return Err(self.not_controller_error()),
        };

        let offset_after = |index: LogIndex| i64::try_from(index.0 + 1).unwrap_or(i64::MAX);
        Ok(QuorumStatus {
            leader: self.node,
            epoch: self.leadership.epoch,
            high_watermark: offset_after(self.applied_index),
            log_end: offset_after(last_index),
            voters: voters.iter().map(|voter| voter.node).collect(),
        })
    }

    /// Processes committed metadata entries, and returns the updates to publish to the cores.
    ///
    /// A snapshot among them becomes the pending log start: see [`Controller::take_log_start`].
    /// `term_at` returns the term of a log entry.
    pub(crate) fn handle_committed(
        &mut self,
        entries: &[LogEntry],
        term_at: &dyn Fn(LogIndex) -> Option<Term>,
        effects: &mut Effects,
    ) -> Vec<PublishedUpdate> {
        let mut published = Vec::new();
        for entry in entries {
            // The startup replay may have applied this entry already.
            if entry.index <= self.applied_index {
                continue;
            }
            self.applied_index = entry.index;
            if entry.kind != EntryKind::Metadata {
                continue;
            }

            let mut replies = Vec::new();
            while let Some((end, _, _)) = self.proposed.front()
                && *end <= entry.next_offset
                && let Some((_, reply_to, reply)) = self.proposed.pop_front()
            {
                replies.push((reply_to, reply));
            }

            let records = corelog_cluster::decode(&entry.data).unwrap_or_else(|error| {
                panic!("committed metadata at index {}: {error}", entry.index)
            });
            let is_snapshot = matches!(records.first(), Some(MetadataRecord::Snapshot(_)));
            published.push(self.publish(UpdateContent::Records(records), replies));
            if self.raise_end.take_if(|end| *end <= entry.next_offset).is_some() {
                published.extend(self.publish_caught_up());
            }

            if is_snapshot && let Some(term_before) = term_at(LogIndex(entry.index.0 - 1)) {
                self.snapshot_index = entry.index;
                self.snapshot_proposed = false;
                self.is_corrupt = false;
                self.pending_log_start =
                    Some(LogStart { index: entry.index, term_before, offset: entry.base_offset });
            }
        }

        let reached: Vec<IndexWaiter> = self
            .index_waiters
            .extract_if(.., |waiter| waiter.index <= self.applied_index)
            .collect();
        for waiter in reached {
            self.reply_when_applied(waiter.reply_to, effects);
        }

        published
    }

    /// Returns the new log start at the latest snapshot, once. Returns `None` while the earlier
    /// entries are kept for a lagging member.
    pub(crate) fn take_log_start(
        &mut self,
        consensus: &Consensus,
        now: Monotonic,
    ) -> Option<LogStart> {
        let index = self.pending_log_start?.index;
        let bounds = LogStartBounds {
            desired: index.min(consensus.log_start_max(GroupId::METADATA)),
            replicated: consensus.log_start_max_for_all(GroupId::METADATA),
        };

        let allowed = self.log_start_delay.allowed_start(bounds, now);
        if allowed != index {
            return None;
        }

        self.pending_log_start.take()
    }

    /// Replies once every core of this node has applied the metadata through `index`. Replies with
    /// `false` if that entry has not committed on this node by `deadline`.
    pub(crate) fn wait_for_index(
        &mut self,
        reply_to: ReplyTo,
        index: LogIndex,
        deadline: Monotonic,
        effects: &mut Effects,
    ) {
        if index <= self.applied_index {
            self.reply_when_applied(reply_to, effects)
        } else {
            // This list is bounded by the number of requests that cores and listeners may have in
            // flight.
            self.index_waiters.push(IndexWaiter { index, deadline, reply_to })
        }
    }

    /// Replies with `false` to the requests that have waited for a metadata index past their
    /// deadline. Requesters time out by themselves, but each outstanding reply holds a slot in the
    /// channel between two cores.
    pub(crate) fn expire_index_waiters(&mut self, now: Monotonic, effects: &mut Effects) {
        let expired = self.index_waiters.extract_if(.., |waiter| waiter.deadline <= now);
        for waiter in expired {
            effects.reply(waiter.reply_to, ShardReply::MetadataAwaited(false));
        }
    }

    /// Replies once all cores have applied the latest pending update, or at once if none is
    /// pending.
    fn reply_when_applied(&mut self, reply_to: ReplyTo, effects: &mut Effects) {
        match self.applying.last_entry() {
            Some(mut last) => last.get_mut().waiters.push(reply_to),
            None => effects.reply(reply_to, ShardReply::MetadataAwaited(true)),
        }
    }

    /// Returns the index of the last metadata entry that is committed on this node.
    pub(crate) fn applied_index(&self) -> LogIndex {
        self.applied_index
    }

    /// Returns the update that reports the metadata as current. Called once this replica has
    /// applied all that the leader had committed.
    pub(crate) fn publish_caught_up(&mut self) -> Vec<PublishedUpdate> {
        vec![self.publish(UpdateContent::Complete, Vec::new())]
    }

    /// Gives an update the next version, and holds `replies` until every core has applied it.
    fn publish(
        &mut self,
        content: UpdateContent,
        replies: Vec<(ReplyTo, AdminReply)>,
    ) -> PublishedUpdate {
        self.published_version += 1;
        let version = self.published_version;

        let pending = PendingUpdate {
            remaining_cores: (0..self.core_count).map(CoreId).collect_tree(),
            replies,
            waiters: Vec::new(),
        };
        self.applying.insert(version, pending);

        PublishedUpdate { version, content }
    }

    /// Records that a core has applied an update and started its groups. After the last core, sends
    /// the replies that waited for the update.
    pub(crate) fn handle_core_applied(
        &mut self,
        core: CoreId,
        version: u64,
        effects: &mut Effects,
    ) {
        let Some(pending) = self.applying.get_mut(&version) else {
            return;
        };

        pending.remaining_cores.remove(&core);
        if pending.remaining_cores.is_empty()
            && let Some(pending) = self.applying.remove(&version)
        {
            for (reply_to, reply) in pending.replies {
                effects.reply(reply_to, ShardReply::Admin(Ok(reply)));
            }
            for reply_to in pending.waiters {
                effects.reply(reply_to, ShardReply::MetadataAwaited(true));
            }
        }
    }

    /// Marks the metadata log as corrupt on disk, so that a snapshot replaces it. The image in
    /// memory is intact, but the next start would read the corrupt entries.
    pub(crate) fn report_corruption(&mut self, range: &Range<Offset>) {
        // Log only once: the reads for each lagging member find the corruption again.
        if !self.is_corrupt {
            self.is_corrupt = true;
            let Range { start, end } = range;
            tracing::error!("offsets {start} to {end} of the metadata are corrupt on disk");
        }
    }

    /// Reports this replica's corruption to consensus, and proposes a snapshot if another replica
    /// is corrupt. Called periodically.
    ///
    /// A snapshot repairs the log of any replica, but only the leader can write one. So followers
    /// report their corruption to it.
    pub(crate) fn share_corruption(&mut self, is_peer_corrupt: bool, effects: &mut Effects) {
        let group = GroupId::METADATA;
        let is_corrupt = self.is_corrupt;
        if self.is_corruption_reported != is_corrupt {
            self.is_corruption_reported = is_corrupt;
            effects.consensus_inputs.push(ConsensusInput::Corrupt { group, is_corrupt });
        }

        if is_peer_corrupt {
            self.propose_snapshot(effects);
        }
    }

    /// Proposes a snapshot of the image if the metadata log has grown long, or is corrupt.
    pub(crate) fn snapshot_if_due(&mut self, effects: &mut Effects) {
        let is_long =
            self.applied_index.0.saturating_sub(self.snapshot_index.0) > SNAPSHOT_INTERVAL_ENTRIES;
        if is_long || self.is_corrupt {
            self.propose_snapshot(effects);
        }
    }

    /// Proposes the planned image as one record, if this node is the active controller. Does
    /// nothing while the previous snapshot is still being replicated.
    fn propose_snapshot(&mut self, effects: &mut Effects) {
        let is_replicating_snapshot = self.snapshot_proposed || self.pending_log_start.is_some();
        if !self.is_ready || is_replicating_snapshot {
            return;
        }

        self.snapshot_proposed = true;
        self.propose(&[self.planned_image.snapshot()], effects);
    }
}

/// Returns a `NotController` error that names the known leader, unless that is `node` itself.
pub(crate) fn not_controller_error(leadership: Leadership, node: NodeId) -> Error {
    let leader = leadership.leader.filter(|leader| *leader != node);
    Error::NotController { leader }
}

#[cfg(test)]
#[path = "controller_test.rs"]
mod tests;
