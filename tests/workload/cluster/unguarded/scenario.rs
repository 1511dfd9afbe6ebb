//! The shared state of a run, and the monitor that keeps the ledger up to date with the cluster.

use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::path::Path;
use std::time::Duration;

use corelog_base::{Monotonic, NodeId, PartitionIndex, RaftMember, TopicId};
use corelog_broker::{AdminReply, AdminRequest, PartitionKey};
use corelog_cluster::MetadataImage;
use corelog_history::excuses::Excuse;
use corelog_rt::Shared;
use corelog_simkafka::{DATA_DIR, Partition};

use super::backup::UndetectedRestore;
use super::ledger::{ClaimLedger, DeletionWindow, NodeSet, ReplicaNodes};
use super::mirror::MirrorWorkload;
use super::scripts::PlantedBugs;
use super::tiering::{self, TieringWorkload};
use super::topics::{NodeConfigFile, WorkloadTopic};
use crate::cluster::nemesis::{self, DAY_MS, Fault};
use crate::cluster::node::{BrokerHandle, ClusterNode};
use crate::cluster::operator;
use crate::cluster::testbed::Testbed;

/// How long clients and the operator wait for a response.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// The longest duration of a temporary fault.
pub(super) const FAULT_MS_MAX: u64 = 6_000;

/// The pause between two inspections of the cluster.
const MONITOR_INTERVAL: Duration = Duration::from_millis(50);
/// How long the cluster must stay healthy before the ledger relies on it. Nodes report to each
/// other only once per second.
const HEALTHY_TIME_MIN: Duration = Duration::from_millis(2500);
/// How long nodes may still use a wrong time after their clock was corrected.
const CLOCK_LAG: Duration = Duration::from_secs(3);
/// The skew from which a clock counts as wrong: a day less than the retention of
/// [`WorkloadTopic::Aged`].
const WRONG_SKEW_MS_MIN: i64 = 6 * DAY_MS;
/// The share of starts in which a node gets a random number of cores.
const RESIZES_PER_MILLE: u64 = 100;

/// A key that orders metadata images from old to new: the number of membership changes, then of
/// moves in progress. Between two such changes, moves only end.
type ImageRecency = (u32, Reverse<usize>);

/// The facts about configuration files, backups, clocks and health from which the ledger is
/// updated.
#[derive(Default)]
pub(super) struct ScenarioNotes {
    /// The configuration file of each node that was given one. The others have
    /// [`NodeConfigFile::KeepsAll`].
    pub config_files: BTreeMap<NodeId, NodeConfigFile>,
    /// The nodes whose file permitted deletion, and that have not served since it was edited. The
    /// cluster still has their old settings.
    pub unreported_edits: NodeSet,
    pub undetected_restores: Vec<UndetectedRestore>,
    /// Whether a restored backup has taken part undetected, so the metadata may have two histories.
    pub may_be_forked: bool,
    /// The recency of the metadata image that the ledger is based on.
    pub recency: ImageRecency,
    /// Whether the metadata may have returned to an earlier state, so the ledger's image may no
    /// longer exist.
    may_have_rolled_back: bool,
    /// Whether a member was restarted with a changed configuration file.
    pub is_file_edited: bool,
    /// The tags in `retention.bytes` of the changes to [`WorkloadTopic::Altered`] that were not
    /// acknowledged, and may still commit.
    pub pending_change_tags: Vec<String>,
    /// Whether [`WorkloadTopic::Kept`] and the metadata get large records, so a replica needs many
    /// appends to catch up.
    pub has_large_data: bool,
    /// The nodes whose clock was days off while they had no stored time, each with the direction of
    /// the skew.
    trusted_wrong_clocks: BTreeSet<(NodeId, Ordering)>,
    /// The time since which the cluster has been healthy without interruption.
    healthy_since: Option<Monotonic>,
    /// The last time at which each node was down, cut off or short of space.
    pub disturbed_at: BTreeMap<NodeId, Monotonic>,
    /// The number of backups that were restored.
    pub restore_count: u32,
    /// How often the operator has restarted the transactional producers, as the manual demands
    /// after a restore.
    pub producer_restarts: u32,
    /// The nodes that the metadata of a restored backup may lack.
    pub joined_after_backup: NodeSet,
    /// The blank nodes, while emptied ones run with the command lines that formed the cluster.
    pub may_form_second_cluster: NodeSet,
    /// Whether the lasting producer will commit its open transaction, if that has records.
    pub pending_commit: Option<bool>,
    /// Whether this is the workload `recovery`.
    pub has_recoveries: bool,
    /// Whether the plain producers pause.
    pub is_quiet: bool,
    pub planted: PlantedBugs,
}

impl ScenarioNotes {
    /// Returns whether the node's configuration file keeps all records, and no earlier file of it
    /// may still apply.
    pub(super) fn keeps_all_records(&self, node: NodeId) -> bool {
        !self.unreported_edits.contains(&node)
            && self.config_files.get(&node).is_none_or(|file| *file == NodeConfigFile::KeepsAll)
    }
}

/// The state of one run: the testbed, and the ledger of what corelog owes. Clones share the state.
#[derive(Clone)]
pub(super) struct UnguardedScenario {
    pub seed: u64,
    pub bed: Testbed,
    pub ledger: Shared<ClaimLedger>,
    pub notes: Shared<ScenarioNotes>,
    /// The mirrored topic and its actors, in the workload `mirror`.
    pub mirror: Option<MirrorWorkload>,
    /// The bucket and the tiered topics, if the seed has any.
    pub tiering: Option<TieringWorkload>,
}

impl Deref for UnguardedScenario {
    type Target = Testbed;

    fn deref(&self) -> &Testbed {
        &self.bed
    }
}

impl UnguardedScenario {
    /// Returns a random duration for a fault. Half of the faults last for seconds, longer than an
    /// election.
    fn random_fault_duration(&self) -> Duration {
        if self.chance(500) {
            self.random_duration(FAULT_MS_MAX)
        } else {
            Duration::from_millis(self.below(FAULT_MS_MAX))
        }
    }

    /// Inflicts a fault for a random time, or for the longest time if it slows the network. A timer
    /// ends the fault, so later faults may overlap it.
    pub(super) fn inflict_temporarily(&self, node: &ClusterNode, fault: Fault) {
        match fault {
            Fault::SlowNetwork(..) | Fault::Lag => self.inflict_for_max_time(node, fault),
            _ => self.inflict_for(node, fault, self.random_fault_duration()),
        }
    }

    /// Inflicts a fault that ends after [`FAULT_MS_MAX`].
    pub(super) fn inflict_for_max_time(&self, node: &ClusterNode, fault: Fault) {
        self.inflict_for(node, fault, Duration::from_millis(FAULT_MS_MAX));
    }

    /// Inflicts a fault, and sets a timer that ends it after `duration`.
    fn inflict_for(&self, node: &ClusterNode, fault: Fault, duration: Duration) {
        nemesis::inject_fault(self, node, fault);
        let node = node.clone();
        self.run_after(duration, move |bed| nemesis::heal_fault(bed, &node, fault));
    }

    /// Returns whether a restored backup may have given the metadata a second history that is not
    /// yet resolved.
    pub(super) fn may_metadata_differ(&self) -> bool {
        self.notes.with(|notes| notes.restore_count > 0)
            && self.ledger.with(|ledger| ledger.metadata.may_need_operator)
    }

    /// Permits the exit of a node that the metadata of a restored backup may lack.
    pub(super) fn excuse_expulsion(&self, node: &ClusterNode) {
        Excuse::JoinedAfterBackup.count_applied();
        node.allow_to_leave();
        self.notes.with(|notes| notes.joined_after_backup.insert(node.id));
    }

    /// Notes the time if a node is down, has a small disk, or is cut off from a serving node.
    fn note_disturbance(&self, node: &ClusterNode) {
        let is_cut_off =
            |peer: &ClusterNode| peer.is_serving() && !self.can_communicate(node, peer);
        let is_filled = node.host.disk(|disk| disk.faults.capacity_bytes.is_some());
        if is_filled {
            self.ledger.with(|ledger| ledger.filled_disks.insert(node.id));
        }

        if !node.is_serving() || is_filled || self.nodes.iter().any(is_cut_off) {
            self.notes.with(|notes| notes.disturbed_at.insert(node.id, self.rt.now()));
        }
    }

    /// Starts a member that is down, unless it is the run's dead node.
    pub(super) fn start(&self, node: &ClusterNode) {
        if self.ledger.with(|ledger| ledger.dead_node) != Some(node.id) {
            operator::start_node(self, node, RESIZES_PER_MILLE);
        }
    }

    /// Starts a node after a random delay, unless it is started or kept down meanwhile.
    pub(super) fn start_later(&self, node: &ClusterNode) {
        let turn = |node: &ClusterNode| node.setup.with(|setup| setup.restart_token);
        let scenario = self.clone();
        let node = node.clone();
        let scheduled_turn = turn(&node);

        self.run_after(self.random_fault_duration(), move |_| {
            if turn(&node) == scheduled_turn {
                scenario.start(&node);
            }
        });
    }

    /// Returns whether both nodes have running brokers, neither is paused, and no link between them
    /// is cut.
    pub(super) fn can_communicate(&self, node: &ClusterNode, peer: &ClusterNode) -> bool {
        let is_cut = |from: &ClusterNode, to: &ClusterNode| {
            from.brokers().is_empty()
                || from.host.is_paused()
                || self.with_links(|links| links.is_cut(from.host.index(), to.host.index()))
        };
        !is_cut(node, peer) && !is_cut(peer, node)
    }

    /// Creates a topic with at most `node_count` replicas, and adds it to the ledger.
    ///
    /// # Errors
    /// If the command fails.
    pub(super) async fn create_topic(
        &self,
        topic: WorkloadTopic,
        node_count: usize,
    ) -> Result<(), String> {
        let terminal = operator::any_terminal(self);
        let mut spec = topic.random_spec(self, node_count);
        if self.is_tiered(topic) {
            tiering::configure_new_topic(self, topic, &mut spec);
        }

        let id = match self.mirror_of(topic) {
            Some(_) => terminal.create_mirror(spec, MirrorWorkload::SOURCE_TOPIC_ID).await?,
            None => terminal.create_topic(spec).await?,
        };

        self.track_topic(topic, id);
        Ok(())
    }

    /// Returns the mirror workload if `topic` is the mirrored one.
    pub(super) fn mirror_of(&self, topic: WorkloadTopic) -> Option<&MirrorWorkload> {
        self.mirror.as_ref().filter(|mirror| mirror.topic == topic)
    }

    /// Returns whether a topic may have records in the bucket.
    pub(super) fn is_tiered(&self, topic: WorkloadTopic) -> bool {
        self.tiering.as_ref().is_some_and(|tiering| tiering.topics.contains(&topic))
    }

    /// Returns a random topic. A mirrored or tiered topic is chosen most of the time.
    pub(super) fn random_topic(&self) -> WorkloadTopic {
        match (&self.mirror, &self.tiering) {
            (Some(mirror), _) if self.chance(800) => mirror.topic,
            (_, Some(tiering)) if self.chance(800) => tiering.random_topic(self),
            _ => self.one_of(WorkloadTopic::ALL),
        }
    }

    /// Adds a topic that was just created to the ledger.
    pub(super) fn track_topic(&self, topic: WorkloadTopic, id: TopicId) {
        let key = PartitionKey { topic: id, partition: PartitionIndex(0) };

        self.ledger.with(|ledger| {
            ledger.add_topic(topic, key);
            // A node that starts without a journal can't determine that this partition was created
            // after the loss.
            let unstarted =
                ledger.metadata.corrupt.iter().filter(|node| !self.node(**node).is_serving());
            ledger.partition_mut(topic).quorum.corrupt = unstarted.copied().collect();
        });

        self.update_ledger();
    }

    /// Returns a topic's only partition, as Kafka requests name it.
    pub(super) fn kafka_partition(&self, topic: WorkloadTopic) -> Partition {
        Partition { name: topic.name(), topic: self.partition_key(topic).topic, index: 0 }
    }

    /// Notes that the cluster may continue from an earlier state of its metadata.
    pub(super) fn note_metadata_rollback(&self) {
        self.ledger.with(ClaimLedger::reopen_deletion_windows);
        self.notes.with(|notes| {
            notes.recency = ImageRecency::default();
            notes.may_have_rolled_back = true;
        });
    }

    /// Returns the cluster's members according to the ledger.
    pub(super) fn members(&self) -> Vec<ClusterNode> {
        let members = self.ledger.with(|ledger| ledger.members.clone());
        self.nodes_where(|node| members.contains(&node.id))
    }

    /// Returns whether the metadata of any serving node lists `node` as leaving.
    pub(super) fn is_leaving(&self, node: NodeId) -> bool {
        let leaves = |image: &MetadataImage| {
            image.node(node).is_some_and(|entry| entry.state == corelog_cluster::NodeState::Leaving)
        };
        let mut brokers = self.nodes.iter().filter_map(|other| other.serving_broker(0));
        brokers.any(|broker| broker.image(leaves))
    }

    /// Returns the key of a topic's only partition.
    pub(super) fn partition_key(&self, topic: WorkloadTopic) -> PartitionKey {
        self.ledger.with(|ledger| ledger.partition_mut(topic).key)
    }

    /// Returns a random node among those that report themselves as the topic's leader.
    pub(super) fn leader(&self, topic: WorkloadTopic) -> Option<ClusterNode> {
        let key = self.partition_key(topic);
        self.pick(&self.nodes_where(|node| node.leads(key)))
    }

    /// Sends an admin request to a random serving node. Returns `None` after a timeout or an error,
    /// in which case the change may still happen.
    pub(super) async fn send_admin_request(&self, request: AdminRequest) -> Option<AdminReply> {
        let send =
            |broker: BrokerHandle| async move { broker.admin(request, REQUEST_TIMEOUT).await };
        self.random_serving_node()?.call(&self.rt, REQUEST_TIMEOUT, send).await?.ok()
    }

    /// Returns whether all members are serving, and report that each replica is in sync and no
    /// partition moves.
    pub(super) fn is_healthy(&self) -> bool {
        let reports_healthy = |node: &ClusterNode| {
            node.serving_broker(0).is_some_and(|broker| {
                let health = broker.cached_health();
                let has_no_moves = broker.image(|image| image.moves().next().is_none());
                let is_same_cluster = broker.image(|image| {
                    image.topic(self.partition_key(WorkloadTopic::Kept).topic).is_some()
                });
                is_same_cluster
                    && has_no_moves
                    && health.unhealthy_partitions.is_empty()
                    && !node.lacks_state()
            })
        };

        let members = self.members();
        members.iter().all(|node| node.is_serving()) && members.iter().all(reports_healthy)
    }

    /// Periodically updates the ledger, and fails the seed for each unexcused exit of a process.
    /// Never returns.
    pub(super) async fn monitor(self) {
        loop {
            self.rt.sleep(MONITOR_INTERVAL).await;
            for node in self.nodes.iter() {
                if node.take_keep_directory_warning() {
                    super::audit::archive_disk(&self, node);
                }
                // The claims stay as they are: a removed node has no records that the others lack.
                if !node.is_member() {
                    self.ledger.with(|ledger| ledger.clear_corruption(node.id));
                }
                super::exits::check_exits(&self, node);
                self.note_disturbance(node);
            }

            let now = self.rt.now();
            let is_healthy = self.is_healthy();
            let since = self.notes.with(|notes| {
                notes.healthy_since = notes.healthy_since.or(Some(now)).filter(|_| is_healthy);
                notes.healthy_since
            });
            if since.is_some_and(|since| now.since(since) >= HEALTHY_TIME_MIN) {
                self.ledger.with(ClaimLedger::note_healthy);
            }
            self.update_ledger();
        }
    }

    /// Restarts the time for which the cluster must stay healthy. Call this after destroying data,
    /// which health may not show yet.
    pub(super) fn reset_healthy_since(&self) {
        self.notes.with(|notes| notes.healthy_since = None);
    }

    /// Updates the ledger from the latest metadata, and from the nodes' restored backups,
    /// configuration files and clocks.
    pub(super) fn update_ledger(&self) {
        if self.ledger.with(|ledger| ledger.partitions.len() < WorkloadTopic::ALL.len()) {
            return;
        }

        let mut restores = self.notes.with(|notes| std::mem::take(&mut notes.undetected_restores));
        restores.retain_mut(|restore| restore.update_ledger(self));
        self.notes.with(|notes| notes.undetected_restores = restores);

        let is_forked = self.lower_recency_after_rollback();
        // A node that is starting may lead the metadata, and what it has applied is committed.
        for node in self.nodes.iter().filter(|node| !is_forked || node.is_serving()) {
            if let Some(broker) = node.brokers().first() {
                broker.image(|image| self.observe_image(image));
            }
        }

        let members = self.members();
        // Both calls update the notes, so this must not short-circuit.
        let is_time_wrong = self.may_use_wrong_time(&members, Ordering::Greater)
            | self.may_use_wrong_time(&members, Ordering::Less);

        let keeps = |member: &ClusterNode| {
            self.notes.with(|notes| {
                notes.unreported_edits.retain(|node| !self.node(*node).is_serving());
                notes.keeps_all_records(member.id)
            })
        };
        let is_edited = self.notes.with(|notes| notes.is_file_edited);
        let is_default_changed = is_edited && !members.iter().any(keeps);

        self.ledger.with(|ledger| {
            for partition in &mut ledger.partitions {
                partition
                    .unlinked_writers
                    .retain(|node, life| self.node(*node).generation() == *life);
            }

            for topic in [WorkloadTopic::Aged, WorkloadTopic::Offsets] {
                let window = &mut ledger.partition_mut(topic).retention;
                if is_time_wrong {
                    *window = DeletionWindow::Open;
                } else {
                    window.close(self.rt.now() + CLOCK_LAG)
                }
            }

            if is_default_changed {
                ledger.partition_mut(WorkloadTopic::Inherited).retention = DeletionWindow::Open;
            }
            ledger.note_lost_quorums();
        });
    }

    /// Returns whether wrong clocks may make records expire early. `direction` selects clocks that
    /// are ahead (`Greater`) or behind (`Less`).
    ///
    /// This is a known limitation: a majority of the clocks is wrong in one direction, and nodes
    /// trust them. No run lasts long enough for a jump to be accepted, so only a node without a
    /// stored time trusts a wrong clock. To delete early, a majority must trust their clocks. To
    /// assign too early a timestamp, one leader is enough.
    fn may_use_wrong_time(&self, members: &[ClusterNode], direction: Ordering) -> bool {
        let is_skewed = |node: &&ClusterNode| {
            node.setup.with(|setup| (setup.skew_ms / WRONG_SKEW_MS_MIN).cmp(&0) == direction)
        };
        let has_no_time = |node: &&ClusterNode| {
            node.host.disk(|disk| disk.peek(&Path::new(DATA_DIR).join("clock")).is_none())
        };
        let skewed: Vec<_> =
            members.iter().filter(is_skewed).map(|node| (node.id, direction)).collect();

        self.notes.with(|notes| {
            let blank = self.nodes.iter().filter(is_skewed).filter(has_no_time);
            notes.trusted_wrong_clocks.extend(blank.map(|node| (node.id, direction)));

            let trusting_count =
                skewed.iter().filter(|clock| notes.trusted_wrong_clocks.contains(clock)).count();
            match direction {
                Ordering::Greater => 2 * trusting_count > members.len(),
                _ => trusting_count > 0 && 2 * skewed.len() > members.len(),
            }
        })
    }

    /// Lowers the ledger's recency to that of the latest served image, if the metadata may have
    /// rolled back.
    ///
    /// Returns true if it may have, and some node is serving. A node that isn't serving may then
    /// have another history.
    fn lower_recency_after_rollback(&self) -> bool {
        let recencies =
            self.nodes.iter().filter_map(|node| Some(node.serving_broker(0)?.image(image_recency)));
        let latest =
            self.notes.with(|notes| notes.may_have_rolled_back).then(|| recencies.max()).flatten();
        latest
            .inspect(|latest| self.notes.with(|notes| notes.recency = notes.recency.min(*latest)))
            .is_some()
    }

    /// Takes the members and replicas from an image, unless the ledger has a newer one. Permits
    /// deletions again if the image shows that an unacknowledged change has committed.
    fn observe_image(&self, image: &MetadataImage) {
        let altered = image.topic(self.partition_key(WorkloadTopic::Altered).topic);
        let tag = altered.and_then(|topic| topic.configs().get("retention.bytes"));
        let recency = image_recency(image);

        let (has_late_change, is_latest) = self.notes.with(|notes| {
            let count = notes.pending_change_tags.len();
            notes.pending_change_tags.retain(|pending| Some(pending) != tag);
            let is_latest = altered.is_some() && recency >= notes.recency;
            if is_latest {
                notes.recency = recency;
            }
            (notes.pending_change_tags.len() < count, is_latest)
        });

        if has_late_change {
            self.ledger.with(ClaimLedger::reopen_deletion_windows);
        }
        if is_latest {
            self.ledger.with(|ledger| update_assignments(ledger, image));
        }
    }
}

/// Returns the key that orders an image among older and newer ones.
fn image_recency(image: &MetadataImage) -> ImageRecency {
    (image.reconfiguration_count(), Reverse(image.moves().count()))
}

fn node_ids<'a>(members: impl IntoIterator<Item = &'a RaftMember>) -> NodeSet {
    members.into_iter().map(|member| member.node).collect()
}

/// Copies the cluster's members and each partition's replicas from an image to the ledger.
fn update_assignments(ledger: &mut ClaimLedger, image: &MetadataImage) {
    ledger.members = node_ids(image.voters().iter().chain(image.learners()));
    ledger.metadata.configurations.insert(node_ids(image.voters()));

    for topic in WorkloadTopic::ALL {
        let entry = image.topic(ledger.partition_mut(topic).key.topic);
        if let Some(partition) = entry.and_then(|entry| entry.partition(PartitionIndex(0))) {
            let assignment = ReplicaNodes {
                replicas: node_ids(&partition.replicas),
                target: node_ids(partition.target()),
                members: node_ids(partition.members()),
            };
            ledger.set_assignment(topic, assignment);
        }
    }
}
