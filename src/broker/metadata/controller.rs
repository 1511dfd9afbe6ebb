//! The controller, which decides on metadata changes. It lives on core 0 only.
//!
//! It plans each change against an image that includes all its earlier proposals, so a change need
//! not wait for the previous one to commit. It replies once the change is committed, and every core
//! of this node has applied it and started the groups that it creates.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use corelog_base::{
    CollectTree, CoreId, Entry, EntryKind, GroupId, LogIndex, Member, Monotonic, NodeId,
};
use corelog_base::{LogStart, Offset, Term};
use corelog_cluster::{Image, Observed, Record, plan_steps};
use corelog_consensus::{Consensus, In, Role};

use super::Replay;
use super::news::{Fresh, Published};
use super::observer::Observer;
use super::plan::{Planned, Planner};
use super::step_log::log_step;
use crate::Error;
use crate::api::admin::{AdminReply, AdminRequest};
use crate::api::{Leadership, Quorum};
use crate::replica::{Patience, Starts};
use crate::step::effects::Effects;
use crate::step::message::{Reply, ReplyTo};

/// The number of metadata entries after which the image is written as one snapshot record. The
/// entries before that record are then dropped.
const ENTRIES_MAX/*>SNAPSHOT_INTERVAL_ENTRIES*/: u64 = 20_000;
/// How long the entries before a snapshot are kept for a lagging member. They may be corrupt, and
/// then only the snapshot lets that member catch up. The snapshot is one record, so a longer wait
/// would save little.
const START_WAIT_MAX/*>LAGGING_MEMBER_WAIT_MAX*/: Duration = Duration::from_secs(5);
/// The maximum number of changes that wait for their commit. A connection requests one change at a
/// time, so only abandoned requests can reach this limit.
const PROPOSED_MAX/*>UNCOMMITTED_CHANGES_MAX*/: usize = 16_384;

/// This node's replica of the metadata state machine. On every node it publishes committed changes
/// to the cores. On the leader it also plans and proposes changes.
pub(crate) struct Controller {
    node: NodeId,
    cores/*>core_count*/: u16,
    /// The voters with which the cluster is formed, if it doesn't exist yet.
    voters/*>bootstrap_voters*/: Vec<Member>,
    /// The last known leader and epoch of the metadata group.
    leadership: Leadership,
    /// The committed metadata with all uncommitted proposals applied. Valid only while this node
    /// leads.
    planned/*>planned_image*/: Image,
    leads/*>is_leader*/: bool,
    /// Whether this node leads and has committed an entry as the leader, so that it can plan
    /// changes.
    ready/*>is_ready*/: bool,
    /// The offset of the next proposal.
    next_offset: Offset,
    /// The index of the last committed entry that was published to the cores.
    applied/*>applied_index*/: LogIndex,
    /// The index of the latest committed snapshot, or of the log start if there has been none since
    /// this node started.
    start/*>snapshot_index*/: LogIndex,
    /// Whether a snapshot is proposed and not committed yet.
    snapshot_proposed: bool,
    /// Whether corruption was found in the metadata log since its latest snapshot.
    is_corrupt: bool,
    /// The value of `is_corrupt` that was last passed to consensus.
    damage_said/*>is_corruption_reported*/: bool,
    /// The log start at the latest snapshot. It takes effect once no member needs the entries
    /// before it.
    start_due/*>pending_log_start*/: Option<LogStart>,
    /// Limits how long the pending log start waits for lagging members.
    start_waits/*>log_start_delay*/: Patience,
    /// The changes that wait for their commit, oldest first. Each has the offset that the commit
    /// must reach (exclusive), the requester, and the reply.
    proposed: VecDeque<(Offset, ReplyTo, AdminReply)>,
    /// The version of the last update that was published to the cores.
    version/*>published_version*/: u64,
    /// The published updates that some core has not applied yet, by version.
    applying: BTreeMap<u64, Applying>,
    /// The requests that wait for entries that have not committed on this node.
    following/*>index_waiters*/: Vec<Following>,
    observer: Observer,
    /// Whether something has happened that may call for automatic changes, such as moves.
    is_due/*>is_planning_due*/: bool,
    /// The error for which this replica refuses all further changes.
    failure: Option<Error>,
}

/// A request that waits until this node has committed the metadata through `index`.
struct Following/*>IndexWaiter*/ {
    index: LogIndex,
    until/*>deadline*/: Monotonic,
    to/*>reply_to*/: ReplyTo,
}

/// A published metadata update that some cores have not applied yet, with the replies that wait for
/// them.
struct Applying/*>PendingUpdate*/ {
    /// The cores that have not applied the update yet.
    cores/*>remaining_cores*/: BTreeSet<CoreId>,
    /// The replies to send once all cores have applied the update.
    answers/*>replies*/: Vec<(ReplyTo, AdminReply)>,
    /// The requests that wait for this update, or for an earlier one, to be applied.
    followers/*>waiters*/: Vec<ReplyTo>,
}

impl Controller {
    /// Creates the controller at startup. Also returns the first updates to publish, which carry
    /// the replayed metadata.
    pub(crate) fn new(
        node: NodeId,
        core_count: u16,
        voters: Vec<Member>,
        replay: &Replay,
    ) -> (Self, Vec<Published>) {
        let start = replay.restored.as_ref().map(|group| group.start.index);
        let mut controller = Self {
            node,
            cores: core_count,
            voters,
            leadership: Leadership::UNKNOWN,
            planned: Image::default(),
            leads: false,
            ready: false,
            next_offset: Offset(0),
            applied: replay.applied,
            start: start.unwrap_or(LogIndex(1)),
            snapshot_proposed: false,
            is_corrupt: false,
            damage_said: false,
            start_due: None,
            start_waits: Patience::default(),
            proposed: VecDeque::new(),
            version: 0,
            applying: BTreeMap::new(),
            following: Vec::new(),
            observer: Observer::default(),
            is_due: false,
            failure: None,
        };
        let deleted = replay.deleted.topics().cloned().collect();
        let deleted = controller.publish(Fresh::Deleted(deleted), Vec::new());
        let records = vec![replay.image.snapshot()];
        let initial_image = controller.publish(Fresh::Records(records), Vec::new());
        (controller, vec![deleted, initial_image])
    }

    /// Handles a change of the metadata group's leader or of this replica's role. If this node
    /// doesn't lead, all uncommitted changes fail with `TimedOut`.
    pub(crate) fn take_role/*>handle_role_change*/(
        &mut self,
        leadership: Leadership,
        role: Role,
        log_end: Offset,
        effects: &mut Effects,
    ) {
        self.leadership = leadership;
        if role != Role::Leader {
            self.plan_no_more();
            // The proposals may still commit under another leader, so their outcome is unknown.
            return self.answer_proposed(Offset(0), &Error::TimedOut, effects);
        }
        if !self.leads {
            self.leads = true;
            self.ready = false;
            self.next_offset = log_end;
        }
    }

    /// Fails the proposal at offset `from` and all later ones with `NotController`. Consensus has
    /// refused them, so they will never commit. Earlier proposals keep waiting until another node
    /// leads.
    pub(crate) fn refused/*>handle_refused_proposal*/(&mut self, from: Offset, effects: &mut Effects) {
        self.plan_no_more();
        let error = self.not_controller();
        self.answer_proposed(from, &error, effects);
    }

    /// Handles a failure of this metadata replica's log or Raft engine.
    ///
    /// With peers the process ends, because it would serve a stale image forever while the others
    /// go on. A single node serves what it has, and refuses changes.
    pub(crate) fn fail(&mut self, reason: &str, has_peers: bool, effects: &mut Effects) {
        if has_peers {
            effects.fatal = Some(format!("this node's replica of the metadata failed: {reason}"));
            return;
        }
        if self.failure.is_none() {
            tracing::error!("the metadata log has failed, and all further changes are refused: {reason}");
        }
        let error = Error::Storage(reason.to_owned());
        self.answer_proposed(Offset(0), &error, effects);
        self.failure = Some(error);
    }

    /// Stops acting as the leader. The planned image is invalid from now on.
    fn plan_no_more/*>stop_planning*/(&mut self) {
        self.leads = false;
        self.ready = false;
        self.snapshot_proposed = false;
    }

    /// Replies with `error` to every change that was proposed at offset `from` or later.
    fn answer_proposed/*>fail_proposals_from*/(&mut self, from: Offset, error: &Error, effects: &mut Effects) {
        let first_failed = self.proposed.partition_point(|(end, ..)| *end <= from);
        for (_, reply_to, _) in self.proposed.drain(first_failed..) {
            effects.reply(reply_to, Reply::Admin(Err(error.clone())));
        }
    }

    /// Starts planning from the committed image, once this leader has committed an entry of its own
    /// term. Returns the update that reports the metadata as current.
    pub(crate) fn opened/*>handle_leader_ready*/(&mut self, committed: &Image) -> Vec<Published> {
        // A single replica that gains members continues in a new term, and gets here again. It has
        // lost nothing and may have uncommitted proposals, so it keeps its planned image.
        if !self.ready {
            self.planned = committed.clone();
            self.ready = true;
        }
        vec![self.publish(Fresh::Complete, Vec::new())]
    }

    /// Returns the image that includes all uncommitted proposals, or `None` unless this node is the
    /// active controller.
    pub(crate) fn planned/*>planned_image*/(&self) -> Option<&Image> {
        self.ready.then_some(&self.planned)
    }

    fn not_controller/*>not_controller_error*/(&self) -> Error {
        not_controller(self.leadership, self.node)
    }

    /// Plans and proposes a requested metadata change. The reply is sent once all cores have
    /// applied the change, or at once if this node can't accept it.
    pub(crate) fn admin/*>handle_admin_request*/(
        &mut self,
        reply_to: ReplyTo,
        request: AdminRequest,
        random: &dyn Fn() -> u64,
        effects: &mut Effects,
    ) {
        if let Some(failure) = &self.failure {
            return effects.reply(reply_to, Reply::Admin(Err(failure.clone())));
        }
        if !self.leads || !self.ready {
            return effects.reply(reply_to, Reply::Admin(Err(self.not_controller())));
        }
        if self.proposed.len() >= PROPOSED_MAX {
            tracing::warn!(
                "a change of the metadata is refused: {PROPOSED_MAX} earlier ones wait for their commit"
            );
            return effects.reply(reply_to, Reply::Admin(Err(Error::TimedOut)));
        }
        // A finished move or a node's new state may allow further moves.
        self.is_due |= matches!(
            request.content(),
            AdminRequest::Moved { .. } | AdminRequest::SetNodeState { .. }
        );
        // A node that is refused admission keeps retrying, so a refusal by a stale leader is
        // harmless.
        let requester_retries = matches!(request, AdminRequest::Admit(_));
        let Planned { records, answer: reply } = Planner::plan(
            &mut self.planned,
            request,
            &self.voters,
            self.observer.observed(),
            random,
        );
        // This node may have been deposed without noticing. So a reply that refuses the change, or
        // finds it done already, is valid only once a later entry has committed. An empty entry is
        // enough.
        let has_peers = self.voters.len().max(self.planned.voters().len()) > 1;
        let must_confirm_leadership = has_peers && !requester_retries && self.proposed.is_empty();
        if must_confirm_leadership || !records.is_empty() {
            self.propose(&records, effects);
        } else if self.proposed.is_empty() {
            return effects.reply(reply_to, Reply::Admin(Ok(reply)));
        }
        // A request without records waits too: its reply may rest on a proposal that can still be
        // lost.
        self.proposed.push_back((self.next_offset, reply_to, reply));
    }

    /// Updates the observed state of the cluster, and proposes the automatic changes that follow
    /// from it: see [`plan_steps`]. Called periodically.
    pub(crate) fn look_after/*>observe_and_plan*/(&mut self, now: Monotonic, observed: Observed, effects: &mut Effects) {
        self.observer.update(now, &self.planned, observed);
        let has_left = |node| self.ready && self.planned.node(node).is_none();
        self.observer
            .retain_disks(|node| self.leads && !has_left(node));
        self.is_due = true;
        self.go_on(effects);
    }

    /// Returns the state of the cluster that the planner gets in addition to the image.
    pub(crate) fn observed(&self) -> &Observed {
        self.observer.observed()
    }

    pub(crate) fn observer_mut(&mut self) -> &mut Observer {
        &mut self.observer
    }

    /// Proposes the cluster's next automatic changes, such as moves. Does nothing unless this node
    /// is the active controller and something has happened since the last plan.
    pub(crate) fn go_on/*>plan_automatic_changes*/(&mut self, effects: &mut Effects) {
        if !self.leads || !self.ready || self.failure.is_some() || !std::mem::take(&mut self.is_due)
        {
            return;
        }
        let records = plan_steps(&self.planned, self.observer.observed());
        if records.is_empty() {
            return;
        }
        for record in &records {
            log_step(record);
            // The returned change is ignored, because groups start only from committed records.
            let _ = self.planned.apply(record);
        }
        self.propose(&records, effects);
    }

    /// Proposes `records` to the metadata group as one entry, which takes one offset.
    fn propose(&mut self, records: &[Record], effects: &mut Effects) {
        let base_offset = self.next_offset;
        self.next_offset = base_offset.plus(1);
        effects.inputs.push(In::Propose {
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
    /// `NotController` unless this node is the active controller.
    pub(crate) fn quorum/*>describe_quorum*/(
        &self,
        last_index: Option<LogIndex>,
        voters: &[Member],
    ) -> Result<Quorum, Error> {
        let offset_after = |index: LogIndex| i64::try_from(index.0 + 1).unwrap_or(i64::MAX);
        let last_index = last_index.filter(|_| self.ready).ok_or(self.not_controller())?;
        Ok(Quorum {
            leader: self.node,
            epoch: self.leadership.epoch,
            high_watermark: offset_after(self.applied),
            log_end: offset_after(last_index),
            voters: voters.iter().map(|voter| voter.node).collect(),
        })
    }

    /// Processes committed metadata entries, and returns the updates to publish to the cores.
    ///
    /// A snapshot among them becomes the pending log start: see [`Controller::take_start`].
    /// `term_at` returns the term of a log entry.
    pub(crate) fn committed/*>handle_committed*/(
        &mut self,
        entries: &[Entry],
        term_at: &dyn Fn(LogIndex) -> Option<Term>,
        effects: &mut Effects,
    ) -> Vec<Published> {
        let mut published = Vec::new();
        for entry in entries {
            // The startup replay may have applied this entry already.
            if entry.index <= self.applied {
                continue;
            }
            self.applied = entry.index;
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
            let records = corelog_cluster::decode(&entry.data)
                .unwrap_or_else(|error| panic!("committed metadata at index {}: {error}", entry.index));
            let is_snapshot = matches!(records.first(), Some(Record::Snapshot(_)));
            published.push(self.publish(Fresh::Records(records), replies));
            if is_snapshot && let Some(term_before) = term_at(LogIndex(entry.index.0 - 1)) {
                self.start = entry.index;
                self.snapshot_proposed = false;
                self.is_corrupt = false;
                self.start_due = Some(LogStart {
                    index: entry.index,
                    term_before,
                    offset: entry.base_offset,
                });
            }
        }
        let applied = self.applied;
        let reached = self.following.extract_if(.., |waiter| waiter.index <= applied);
        for Following { to: reply_to, .. } in reached.collect::<Vec<_>>() {
            self.follow_applying(reply_to, effects);
        }
        published
    }

    /// Returns the new log start at the latest snapshot, once. Returns `None` while the earlier
    /// entries are kept for a lagging member.
    pub(crate) fn take_start/*>take_log_start*/(&mut self, consensus: &Consensus, now: Monotonic) -> Option<LogStart> {
        let index = self.start_due?.index;
        let starts = Starts {
            wished: index.min(consensus.removable(GroupId::METADATA)),
            held: consensus.compactable(GroupId::METADATA),
        };
        let allowed = self.start_waits.allow(starts, now, START_WAIT_MAX);
        self.start_due.take_if(|_| allowed == index)
    }

    /// Replies once every core of this node has applied the metadata through `index`. Replies with
    /// `false` if that entry has not committed on this node by `deadline`.
    pub(crate) fn follow/*>wait_for_index*/(
        &mut self,
        reply_to: ReplyTo,
        index: LogIndex,
        deadline: Monotonic,
        effects: &mut Effects,
    ) {
        if index <= self.applied {
            self.follow_applying(reply_to, effects)
        } else {
            // This list is bounded by the number of requests that cores and listeners may have in
            // flight.
            self.following.push(Following { index, until: deadline, to: reply_to })
        }
    }

    /// Replies with `false` to the requests that have waited for a metadata index past their
    /// deadline. Requesters time out by themselves, but each outstanding reply holds a slot in the
    /// channel between two cores.
    pub(crate) fn end_follows/*>expire_index_waiters*/(&mut self, now: Monotonic, effects: &mut Effects) {
        for Following { to: reply_to, .. } in self.following.extract_if(.., |waiter| waiter.until <= now) {
            effects.reply(reply_to, Reply::Followed(false));
        }
    }

    /// Replies once all cores have applied the latest pending update, or at once if none is
    /// pending.
    fn follow_applying/*>reply_when_applied*/(&mut self, reply_to: ReplyTo, effects: &mut Effects) {
        match self.applying.last_entry() {
            Some(mut last) => last.get_mut().followers.push(reply_to),
            None => effects.reply(reply_to, Reply::Followed(true)),
        }
    }

    /// Returns the index of the last metadata entry that is committed on this node.
    pub(crate) fn applied/*>applied_index*/(&self) -> LogIndex {
        self.applied
    }

    /// Returns the update that reports the metadata as current. Called once this follower has
    /// applied all that was committed when it queried the leader.
    pub(crate) fn caught_up/*>publish_caught_up*/(&mut self) -> Vec<Published> {
        vec![self.publish(Fresh::Complete, Vec::new())]
    }

    /// Gives an update the next version, and holds `replies` until every core has applied it.
    fn publish(&mut self, content: Fresh, replies: Vec<(ReplyTo, AdminReply)>) -> Published {
        self.version += 1;
        let version = self.version;
        let cores = (0..self.cores).map(CoreId).collect_tree();
        let pending = Applying {
            cores,
            answers: replies,
            followers: Vec::new(),
        };
        self.applying.insert(version, pending);
        Published { version, fresh: content }
    }

    /// Records that a core has applied an update and started its groups. After the last core, sends
    /// the replies that waited for the update.
    pub(crate) fn core_applied/*>handle_core_applied*/(&mut self, core: CoreId, version: u64, effects: &mut Effects) {
        let Some(pending) = self.applying.get_mut(&version) else {
            return;
        };
        pending.cores.remove(&core);
        if pending.cores.is_empty()
            && let Some(pending) = self.applying.remove(&version)
        {
            for (reply_to, reply) in pending.answers {
                effects.reply(reply_to, Reply::Admin(Ok(reply)));
            }
            for reply_to in pending.followers {
                effects.reply(reply_to, Reply::Followed(true));
            }
        }
    }

    /// Marks the metadata log as corrupt on disk, so that a snapshot replaces it. The image in
    /// memory is intact, but the next start would read the corrupt entries.
    pub(crate) fn report_corruption(&mut self, range: &Range<Offset>) {
        // Log only once: the reads for each lagging member find the corruption again.
        if !std::mem::replace(&mut self.is_corrupt, true) {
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
        if std::mem::replace(&mut self.damage_said, is_corrupt) != is_corrupt {
            effects.inputs.push(In::Corrupt { group, is_corrupt });
        }
        if is_peer_corrupt {
            self.write_snapshot(effects);
        }
    }

    /// Proposes a snapshot of the image if the metadata log has grown long, or is corrupt.
    pub(crate) fn shorten_log/*>snapshot_if_due*/(&mut self, effects: &mut Effects) {
        let is_long = self.applied.0.saturating_sub(self.start.0) > ENTRIES_MAX;
        if is_long || self.is_corrupt {
            self.write_snapshot(effects);
        }
    }

    /// Proposes the planned image as one record, if this node is the active controller. Does
    /// nothing while the previous snapshot is still being replicated.
    fn write_snapshot/*>propose_snapshot*/(&mut self, effects: &mut Effects) {
        if self.start_due.is_none() && self.ready && !self.snapshot_proposed {
            self.snapshot_proposed = true;
            let records = [self.planned.snapshot()];
            self.propose(&records, effects);
        }
    }
}

/// Returns a `NotController` error that names the known leader, unless that is `node` itself.
pub(crate) fn not_controller/*>not_controller_error*/(leadership: Leadership, node: NodeId) -> Error {
    let leader = leadership.leader.filter(|leader| *leader != node);
    Error::NotController { leader }
}

#[cfg(test)]
#[path = "controller_test.rs"]
mod tests;
