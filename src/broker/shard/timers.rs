//! The periodic work of a shard: ticks, timeouts, retention, and the controller's planning.

use std::time::Duration;

use corelog_base::{CollectTree, GroupId, ProducerId};
use corelog_cluster::ObservedState;
use corelog_consensus::ConsensusInput;
use corelog_metrics::{Finding, FindingKind, FindingSubject};

use super::shard::Shard;
use crate::replica::{COMMIT_WAIT_MAX, DeletionPermit, DeletionPlan};
use crate::step::effects::Effects;
use crate::step::message::METADATA_CORE;
use crate::step::open_requests::RequestItemId;

/// The health warning for a node that has long had no permit to delete. It is only a warning,
/// because all partitions may accept writes meanwhile, and a rolling restart may be the remedy.
const NO_PERMIT: FindingKind = FindingKind::warning("no_permit_to_delete");
/// How long a core may lack a permit to delete before it warns. A core requests a permit every few
/// seconds. An election or a restart takes far less than this.
const NO_PERMIT_WARNING_DELAY: Duration = Duration::from_secs(120);

/// How long a node must be unreachable before the planner replaces it, where other nodes can do its
/// work.
const NODE_LOST_AFTER: Duration = Duration::from_secs(600);

/// The time after which a step ticks no further coordinator, because the core also has producers to
/// serve.
const COORDINATOR_TICK_BUDGET: Duration = Duration::from_millis(1);

impl Shard {
    /// Advances the timers of consensus, the controller and the coordinators, and retries postponed
    /// topic creations.
    pub(crate) fn tick(&mut self, effects: &mut Effects) {
        self.acknowledge_overdue_updates(effects);
        effects.consensus_inputs.push(ConsensusInput::Tick);

        let now = self.env.rt.now();
        // A single node can't hand its leaderships to another one.
        let is_stuck = self.view().has_peers() && self.env.log.is_stuck();
        if self.raft.consensus.is_disk_stuck() != is_stuck {
            effects.consensus_inputs.push(ConsensusInput::DiskStuck(is_stuck));
        }

        self.deleted_topics.tick(now);
        if let Some(controller) = &mut self.controller {
            controller.expire_index_waiters(now, effects);
            controller.plan_automatic_changes(effects);
            for (reply_to, request) in std::mem::take(&mut self.waiting.postponed_creations) {
                self.handle_admin_request(reply_to, request, effects);
            }
        }

        self.tick_coordinators(effects);
    }

    /// Returns whether the last tick has left work of a coordinator that is due.
    pub(crate) fn has_due_coordinator(&self) -> bool {
        self.coordinators.has_due_step(self.env.rt.now())
    }

    /// Ticks the coordinators that need it, until their time is used up.
    pub(crate) fn tick_coordinators(&mut self, effects: &mut Effects) {
        let now = self.env.rt.now();
        let is_stalled = self.env.log.is_waiting_for_space();

        for group in self.coordinators.due_for_tick(now, is_stalled) {
            let capacity = self.check_coordinator_capacity(group, effects);
            self.with_coordinator(group, effects, |hosted, cx| hosted.tick(capacity, cx));
            self.coordinators.mark_ticked(group);
            if self.env.rt.now().since(now) >= COORDINATOR_TICK_BUDGET {
                break;
            }
        }

        self.flush_consensus(effects);
    }

    /// Runs the periodic maintenance: timeouts, clocks, metadata snapshots, and retention and
    /// expiry for a part of the replicas. Returns the deletions that wait for a permit.
    pub(crate) fn upkeep(&mut self, effects: &mut Effects) -> Vec<(GroupId, DeletionPlan)> {
        debug_assert!(
            !self.replicas.values().any(|replica| replica.has_unchecked_change()),
            "a replica has changed outside `Shard::with_replica`"
        );

        self.expire_produce_requests(effects);
        self.release_blocked(effects);

        if self.env.log.is_waiting_for_space() {
            for group in self.replicas.keys().copied().collect::<Vec<_>>() {
                self.with_replica(group, effects, |replica, cx| replica.fail_stalled_appends(cx));
            }
        }

        self.check_host_clock();
        if self.view().has_peers() {
            self.env.log.persist_commit_indexes();
        }

        let permit = self.single_node_permit();
        self.warn_if_no_permit();

        let settings = self.image.broker_settings();
        let next_producer = if self.boot.is_complete() {
            Some(ProducerId(self.image.next_producer()))
        } else {
            None
        };
        let round = self.maintenance.next_round(
            self.env.rt.now(),
            self.steady_time(),
            settings,
            next_producer,
        );

        let mut pending_deletions = Vec::new();
        for group in self.maintenance.take_due(self.replicas.keys().copied()) {
            self.with_replica(group, effects, |replica, cx| {
                let Some(deletion) = replica.run_maintenance(&round, cx) else {
                    return;
                };
                match permit {
                    Some(permit) => replica.execute_deletion(deletion, permit, cx),
                    None => pending_deletions.push((group, deletion)),
                }
            });
        }

        self.maintain_metadata_log(effects);

        pending_deletions
    }

    /// Shortens the metadata log by a snapshot if it is long, or corrupt on any reachable voter.
    /// Does nothing on a core without the controller.
    fn maintain_metadata_log(&mut self, effects: &mut Effects) {
        let Some(controller) = &mut self.controller else {
            return;
        };

        let now = self.env.rt.now();
        let voters = self.raft.consensus.voter_statuses(GroupId::METADATA, now, Duration::ZERO);
        let is_peer_corrupt = voters
            .iter()
            .filter(|voter| voter.member.node != self.env.node)
            .any(|voter| voter.is_corrupt && !voter.is_unreachable);

        controller.share_corruption(is_peer_corrupt, effects);
        controller.snapshot_if_due(effects);
        self.advance_metadata_log_start(effects);
    }

    /// Replies to the produce requests that have timed out, so that their batches release their
    /// memory.
    fn expire_produce_requests(&mut self, effects: &mut Effects) {
        let now = self.env.rt.now();
        let timed_out = self.waiting.produces.timed_out(now);
        let oldest = self.waiting.produces.oldest_start();
        // A core may have many thousands of replicas, so scan them only if a request is overdue.
        if timed_out.is_empty() && oldest.is_none_or(|since| now.since(since) < COMMIT_WAIT_MAX) {
            return;
        }

        let waiting_groups: Vec<GroupId> = self
            .replicas
            .iter()
            .filter(|(_, replica)| replica.has_pending_appends())
            .map(|(group, _)| *group)
            .collect();

        let has_timed_out = |item: RequestItemId| timed_out.contains(&item.request_id());
        for group in waiting_groups {
            self.with_replica(group, effects, |replica, cx| {
                replica.expire_appends(&has_timed_out, cx)
            });
        }
    }

    /// Returns the permit to delete that a single node grants itself. Returns `None` if the node
    /// has peers, its metadata is not current, or unknown peers have not had time to connect.
    fn single_node_permit(&mut self) -> Option<DeletionPermit> {
        let is_own_quorum = !self.view().has_peers() && self.has_current_settings();
        let now = self.env.rt.now();
        let time = self.steady_time();
        if !is_own_quorum || !self.maintenance.is_startup_grace_over(now) {
            return None;
        }

        Some(self.maintenance.grant_local_permit(now, time))
    }

    /// Whether startup has replayed all metadata, and recorded the edits to this node's
    /// configuration file. Nothing may be deleted before that.
    fn has_current_settings(&self) -> bool {
        self.boot.is_complete() && self.image.are_settings_safe_for_deletion()
    }

    /// Sets or clears the warning that this core has long had no permit to delete. Without a permit
    /// the disk fills.
    fn warn_if_no_permit(&mut self) {
        if self.maintenance.time_since_permit(self.env.rt.now()) < NO_PERMIT_WARNING_DELAY {
            return self.findings.clear(NO_PERMIT, FindingSubject::Node);
        }

        let cause = if self.boot.is_complete() && !self.has_current_settings() {
            "the cluster has not recorded which retention settings apply. Give all nodes the same retention settings \
                     in their configuration files"
        } else {
            "no controller quorum confirms that its metadata is current. Check that it reaches a majority of the \
                      controller quorum"
        };
        let message = format!(
            "it has had no permit to delete for over {} minutes, so retention, compaction and expiry are paused and its \
             disk may fill: {cause}",
            NO_PERMIT_WARNING_DELAY.as_secs() / 60
        );

        let is_new = self.findings.message(NO_PERMIT, FindingSubject::Node).is_none();
        if is_new && self.env.core() == METADATA_CORE {
            tracing::warn!(node = self.env.node.0, "{message}");
        }
        self.findings.set(NO_PERMIT, FindingSubject::Node, Finding::new(message));
    }

    /// Returns whether the caller should start a quorum read for a permit to delete now, and if so
    /// records it as started. `waiting_count` replicas wait for the permit.
    pub(crate) fn start_quorum_read(&mut self, waiting_count: usize) -> bool {
        if !self.view().has_peers() || !self.has_current_settings() {
            return false;
        }

        self.maintenance.try_start_quorum_read(self.env.rt.now(), waiting_count)
    }

    /// Ends a quorum read, and carries out the `due` deletions if it has yielded a permit.
    /// Otherwise the replicas request one again in their next round.
    pub(crate) fn end_quorum_read(
        &mut self,
        permit: Option<DeletionPermit>,
        due: Vec<(GroupId, DeletionPlan)>,
        effects: &mut Effects,
    ) {
        self.maintenance.finish_quorum_read(permit);
        let Some(permit) = permit else {
            return;
        };

        for (group, deletion) in due {
            self.with_replica(group, effects, |replica, cx| {
                replica.execute_deletion(deletion, permit, cx)
            });
        }
    }

    /// Reports unreachable nodes, leaderless partitions and out-of-sync replicas to the controller,
    /// which then plans the cluster's automatic changes.
    pub(crate) fn observe_cluster(&mut self, effects: &mut Effects) {
        let view = self.view();
        let now = view.now();

        let mut observed = ObservedState::default();
        for (node, lost_at) in view.status.unreachable_nodes() {
            observed.unreachable.insert(node);
            if now.since(lost_at) >= NODE_LOST_AFTER {
                observed.lost.insert(node);
            }
        }

        if let Some(configuration) = view.consensus.configuration(GroupId::METADATA) {
            // A node that the last change has demoted may be needed until all members have received
            // that change.
            let needed = if configuration.is_final {
                configuration.voters.clone()
            } else {
                configuration.members()
            };
            observed.needed_voters = needed.iter().map(|member| member.node).collect_tree();
        }

        if view.leads_metadata() {
            for partition in view.image.topics().flat_map(|topic| topic.partitions()) {
                let leader = view.leadership(partition.group).leader;
                if leader.is_none_or(|leader| observed.unreachable.contains(&leader)) {
                    observed.leaderless.insert(partition.group);
                }
            }
        }

        if view.has_controller {
            for (group, replicas) in view.status.all_out_of_sync() {
                for replica in replicas {
                    observed.out_of_sync.insert((group, replica.node));
                }
            }
        }
        observed.expects_disk_reports = !view.image.is_forming();

        if let Some(controller) = &mut self.controller {
            controller.observe_and_plan(now, observed, effects);
        }
    }
}
