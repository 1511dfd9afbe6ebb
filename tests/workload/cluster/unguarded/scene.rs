//! The shared state of a run, and the monitor that keeps the ledger up to date with the cluster.

use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::path::Path;
use std::time::Duration;

use corelog_base::{Member, Monotonic, NodeId, PartitionIndex, TopicId};
use corelog_broker::{AdminReply, AdminRequest, PartitionKey};
use corelog_cluster::Image;
use corelog_rt::Shared;
use corelog_simkafka::{DIR, Partition};

use super::backup::Unnoticed;
use super::ledger::{Assignment, Ledger, Nodes, Permit};
use super::mirror::Mirror;
use super::topics::{File, Topic};
use crate::cluster::nemesis::{self, DAY_MS, Fault};
use crate::cluster::node::{Handle, Node};
use crate::cluster::operator;
use crate::cluster::testbed::Testbed;

/// How long clients and the operator wait for a response.
pub(super) const PATIENCE/*>REQUEST_TIMEOUT*/: Duration = Duration::from_secs(3);
/// The longest duration of a temporary fault.
pub(super) const FAULT_MS_MAX: u64 = 6_000;

/// The pause between two inspections of the cluster.
const LOOK_EVERY/*>MONITOR_INTERVAL*/: Duration = Duration::from_millis(50);
/// How long the cluster must stay healthy before the ledger relies on it. Nodes report to each
/// other only once per second.
const WELL_FOR/*>HEALTHY_TIME_MIN*/: Duration = Duration::from_millis(2500);
/// How long nodes may still use a wrong time after their clock was corrected.
const CLOCK_LAG: Duration = Duration::from_secs(3);
/// The skew from which a clock counts as wrong: a day less than the retention of [`Topic::Aged`].
const WRONG_SKEW_MS_MIN: i64 = 6 * DAY_MS;
/// The share of starts in which a node gets a random number of cores.
const RESIZES_PER_MILLE: u64 = 100;

/// A key that orders metadata images from old to new: the number of membership changes, then of
/// moves in progress. Between two such changes, moves only end.
type Recency/*>ImageRecency*/ = (u32, Reverse<usize>);

/// The facts about configuration files, backups, clocks and health from which the ledger is
/// updated.
#[derive(Default)]
pub(super) struct Notes/*>ScenarioNotes*/ {
    /// The configuration file of each node that was given one. The others have [`File::Keeps`].
    pub files/*>config_files*/: BTreeMap<NodeId, File>,
    /// The nodes whose file permitted deletion, and that have not served since it was edited. The
    /// cluster still has their old settings.
    pub unreported/*>unreported_edits*/: Nodes,
    pub unnoticed/*>undetected_restores*/: Vec<Unnoticed>,
    /// Whether a restored backup has taken part undetected, so the metadata may have two histories.
    pub may_be_forked: bool,
    /// The recency of the metadata image that the ledger is based on.
    pub recency: Recency,
    /// Whether the metadata may have returned to an earlier state, so the ledger's image may no
    /// longer exist.
    has_gone_back/*>may_have_rolled_back*/: bool,
    /// Whether a member was restarted with a changed configuration file.
    pub is_file_edited: bool,
    /// The tags in `retention.bytes` of the changes to [`Topic::Altered`] that were not
    /// acknowledged, and may still commit.
    pub unanswered/*>pending_change_tags*/: Vec<String>,
    /// Whether [`Topic::Kept`] and the metadata get large records, so a replica needs many appends
    /// to catch up.
    pub is_heavy/*>has_large_data*/: bool,
    /// The nodes whose clock was days off while they had no stored time, each with the direction of
    /// the skew.
    misled/*>trusted_wrong_clocks*/: BTreeSet<(NodeId, Ordering)>,
    /// The time since which the cluster has been healthy without interruption.
    well_since/*>healthy_since*/: Option<Monotonic>,
}

impl Notes {
    /// Returns whether the node's configuration file keeps all records, and no earlier file of it
    /// may still apply.
    pub(super) fn keeps/*>keeps_all_records*/(&self, node: NodeId) -> bool {
        !self.unreported.contains(&node)
            && self
                .files
                .get(&node)
                .is_none_or(|file| *file == File::Keeps)
    }
}

/// The state of one run: the testbed, and the ledger of what corelog owes. Clones share the state.
#[derive(Clone)]
pub(super) struct Scene/*>UnguardedScenario*/ {
    pub seed: u64,
    pub bed: Testbed,
    pub ledger: Shared<Ledger>,
    pub notes: Shared<Notes>,
    /// The mirrored topic and its actors, in the workload `mirror`.
    pub mirror: Option<Mirror>,
}

impl Deref for Scene {
    type Target = Testbed;

    fn deref(&self) -> &Testbed {
        &self.bed
    }
}

impl Scene {
    /// Returns a random duration for a fault. Half of the faults last for seconds, longer than an
    /// election.
    fn lasting/*>random_fault_duration*/(&self) -> Duration {
        if self.chance(500) {
            self.any_time(FAULT_MS_MAX)
        } else {
            Duration::from_millis(self.below(FAULT_MS_MAX))
        }
    }

    /// Inflicts a fault for a random time, or for the longest time if it slows the network. A timer
    /// ends the fault, so later faults may overlap it.
    pub(super) fn for_a_while/*>inflict_temporarily*/(&self, node: &Node, fault: Fault) {
        match fault {
            Fault::SlowNetwork(..) | Fault::Lag => self.for_long(node, fault),
            _ => self.for_time(node, fault, self.lasting()),
        }
    }

    /// Inflicts a fault that ends after [`FAULT_MS_MAX`].
    pub(super) fn for_long/*>inflict_for_max_time*/(&self, node: &Node, fault: Fault) {
        self.for_time(node, fault, Duration::from_millis(FAULT_MS_MAX));
    }

    /// Inflicts a fault, and sets a timer that ends it after `duration`.
    fn for_time/*>inflict_for*/(&self, node: &Node, fault: Fault, duration: Duration) {
        nemesis::inflict(self, node, fault);
        let node = node.clone();
        self.later(duration, move |bed| nemesis::cure(bed, &node, fault));
    }

    /// Returns whether a node's panic is expected. If so, kills the node and schedules its start.
    ///
    /// A node panics on purpose in two cases: a flush of the metadata has failed, or a quorum that
    /// was restored undetected has other metadata than the node has applied. Any other panic is a
    /// bug.
    pub(super) fn abort/*>handle_panic*/(&self, node: &Node, message: &str) -> bool {
        let is_expected = message.contains("replica of the metadata failed") && is_failed_flush(message)
            || message.contains("had metadata that the others do not have")
                && self.ledger.with(|ledger| ledger.metadata.may_wait);
        if is_expected {
            self.tell(format!("node {} aborts: {message}", node.id));
            node.kill();
            self.start_later(node);
        }
        is_expected
    }

    /// Starts a member that is down, unless it is the run's dead node.
    pub(super) fn start(&self, node: &Node) {
        if self.ledger.with(|ledger| ledger.dead) != Some(node.id) {
            operator::start(self, node, RESIZES_PER_MILLE);
        }
    }

    /// Starts a node after a random delay, unless it is started or kept down meanwhile.
    pub(super) fn start_later(&self, node: &Node) {
        let turn = |node: &Node| node.setup.with(|setup| setup.turn);
        let scenario = self.clone();
        let node = node.clone();
        let scheduled_turn = turn(&node);
        self.later(self.lasting(), move |_| {
            if turn(&node) == scheduled_turn {
                scenario.start(&node);
            }
        });
    }

    /// Returns whether both nodes have running brokers, neither is paused, and no link between them
    /// is cut.
    pub(super) fn are_in_reach/*>can_communicate*/(&self, node: &Node, peer: &Node) -> bool {
        let is_cut = |from: &Node, to: &Node| {
            from.brokers().is_empty()
                || from.host.is_paused()
                || self.links(|links| links.is_cut(from.host.index(), to.host.index()))
        };
        !is_cut(node, peer) && !is_cut(peer, node)
    }

    /// Creates a topic with at most `node_count` replicas, and adds it to the ledger.
    ///
    /// # Errors
    /// If the command fails.
    pub(super) async fn create/*>create_topic*/(&self, topic: Topic, node_count: usize) -> Result<(), String> {
        let terminal = operator::any_terminal(self);
        let spec = topic.spec(self, node_count);
        let id = match self.mirror_of(topic) {
            Some(_) => terminal.create_mirror(spec, Mirror::SOURCE).await?,
            None => terminal.create(spec).await?,
        };
        self.add(topic, id);
        Ok(())
    }

    /// Returns the mirror workload if `topic` is the mirrored one.
    pub(super) fn mirror_of(&self, topic: Topic) -> Option<&Mirror> {
        self.mirror.as_ref().filter(|mirror| mirror.topic == topic)
    }

    /// Returns a random topic. If the run has a mirrored topic, it is chosen most of the time.
    pub(super) fn any_topic/*>random_topic*/(&self) -> Topic {
        let mirror = self.mirror.as_ref().filter(|_| self.chance(800));
        mirror.map_or_else(|| self.one_of(Topic::ALL), |mirror| mirror.topic)
    }

    /// Adds a topic that was just created to the ledger.
    pub(super) fn add/*>track_topic*/(&self, topic: Topic, id: TopicId) {
        let key = PartitionKey {
            topic: id,
            partition: PartitionIndex(0),
        };
        self.ledger.with(|ledger| {
            ledger.add(topic, key);
            // A node that starts without a journal can't determine that this partition was created
            // after the loss.
            let unstarted = ledger
                .metadata
                .corrupt
                .iter()
                .filter(|node| !self.node(**node).is_serving());
            ledger.of(topic).quorum.corrupt = unstarted.copied().collect();
        });
        self.look();
    }

    /// Returns a topic's only partition, as Kafka requests name it.
    pub(super) fn partition/*>kafka_partition*/(&self, topic: Topic) -> Partition {
        Partition {
            name: topic.name(),
            topic: self.key(topic).topic,
            index: 0,
        }
    }

    /// Notes that the cluster may continue from an earlier state of its metadata.
    pub(super) fn metadata_went_back/*>note_metadata_rollback*/(&self) {
        self.ledger.with(Ledger::reopen_permits);
        self.notes.with(|notes| {
            notes.recency = Recency::default();
            notes.has_gone_back = true;
        });
    }

    /// Returns the cluster's members according to the ledger.
    pub(super) fn members(&self) -> Vec<Node> {
        let members = self.ledger.with(|ledger| ledger.members.clone());
        self.nodes_that(|node| members.contains(&node.id))
    }

    /// Returns whether the metadata of any serving node lists `node` as leaving.
    pub(super) fn is_leaving(&self, node: NodeId) -> bool {
        let leaves = |image: &Image| {
            image
                .node(node)
                .is_some_and(|entry| entry.state == corelog_cluster::NodeState::Leaving)
        };
        let mut brokers = self.nodes.iter().filter_map(|other| other.broker(0));
        brokers.any(|broker| broker.image(leaves))
    }

    /// Returns the key of a topic's only partition.
    pub(super) fn key/*>partition_key*/(&self, topic: Topic) -> PartitionKey {
        self.ledger.with(|ledger| ledger.of(topic).key)
    }

    /// Returns a random node among those that report themselves as the topic's leader.
    pub(super) fn leader(&self, topic: Topic) -> Option<Node> {
        let key = self.key(topic);
        let leads = |node: &Node| {
            let leader = node.broker(0).and_then(|broker| broker.leadership(key).leader);
            leader == Some(node.id)
        };
        self.pick(&self.nodes_that(leads))
    }

    /// Sends an admin request to a random serving node. Returns `None` after a timeout or an error,
    /// in which case the change may still happen.
    pub(super) async fn ask/*>send_admin_request*/(&self, request: AdminRequest) -> Option<AdminReply> {
        let send = |broker: Handle| async move { broker.admin(request, PATIENCE).await };
        self.any_serving()?
            .call(&self.rt, PATIENCE, send)
            .await?
            .ok()
    }

    /// Returns whether all members are serving, and report that each replica is in sync and no
    /// partition moves.
    pub(super) fn is_well/*>is_healthy*/(&self) -> bool {
        let reports_healthy = |node: &Node| {
            node.broker(0).is_some_and(|broker| {
                let health = broker.health();
                let has_no_moves = broker.image(|image| image.moves().next().is_none());
                let is_same_cluster =
                    broker.image(|image| image.topic(self.key(Topic::Kept).topic).is_some());
                is_same_cluster && has_no_moves && health.lacking.is_empty() && !node.lacks_state()
            })
        };
        let members = self.members();
        members.iter().all(Node::is_serving) && members.iter().all(reports_healthy)
    }

    /// Periodically updates the ledger, and fails the seed for each unexcused exit of a process.
    /// Never returns.
    pub(super) async fn watch/*>monitor*/(self) {
        loop {
            self.rt.sleep(LOOK_EVERY).await;
            for node in self.nodes.iter() {
                if node.take_warning() {
                    super::audit::archive(&self, node);
                }
                // The claims stay as they are: a removed node has no records that the others lack.
                if !node.is_member() {
                    self.ledger.with(|ledger| ledger.forget_disk(node.id));
                }
                for reason in node.take_failures() {
                    let exit = format!("exits: node {}: {}", node.id, reason.replace('\n', " "));
                    let is_expected = reason == "stopped while starting" || is_failed_flush(&reason);
                    if is_expected
                        || self.ledger.with(|ledger| {
                            ledger.is_damaged(node.id) || ledger.metadata.may_wait
                        })
                    {
                        self.tell(exit)
                    } else {
                        self.fail(exit)
                    }
                }
            }
            let now = self.rt.now();
            let is_healthy = self.is_well();
            let since = self.notes.with(|notes| {
                notes.well_since = notes.well_since.or(Some(now)).filter(|_| is_healthy);
                notes.well_since
            });
            if since.is_some_and(|since| now.since(since) >= WELL_FOR) {
                self.ledger.with(Ledger::all_is_well);
            }
            self.look();
        }
    }

    /// Restarts the time for which the cluster must stay healthy. Call this after destroying data,
    /// which health may not show yet.
    pub(super) fn doubt_health/*>reset_healthy_since*/(&self) {
        self.notes.with(|notes| notes.well_since = None);
    }

    /// Updates the ledger from the latest metadata, and from the nodes' restored backups,
    /// configuration files and clocks.
    pub(super) fn look/*>update_ledger*/(&self) {
        if self
            .ledger
            .with(|ledger| ledger.partitions.len() < Topic::ALL.len())
        {
            return;
        }
        let mut restores = self
            .notes
            .with(|notes| std::mem::take(&mut notes.unnoticed));
        restores.retain_mut(|restore| restore.follow(self));
        self.notes.with(|notes| notes.unnoticed = restores);
        let is_forked = self.forget_lost_image();
        // A node that is starting may lead the metadata, and what it has applied is committed.
        for node in self
            .nodes
            .iter()
            .filter(|node| !is_forked || node.is_serving())
        {
            if let Some(broker) = node.brokers().first() {
                broker.image(|image| self.read(image));
            }
        }
        let members = self.members();
        // Both calls update the notes, so this must not short-circuit.
        let is_time_wrong =
            self.is_misled(&members, Ordering::Greater) | self.is_misled(&members, Ordering::Less);
        let keeps = |member: &Node| {
            self.notes.with(|notes| {
                notes
                    .unreported
                    .retain(|node| !self.node(*node).is_serving());
                notes.keeps(member.id)
            })
        };
        let is_edited = self.notes.with(|notes| notes.is_file_edited);
        let is_default_changed = is_edited && !members.iter().any(keeps);
        self.ledger.with(|ledger| {
            for partition in &mut ledger.partitions {
                partition
                    .unlinked
                    .retain(|node, life| self.node(*node).life() == *life);
            }
            for topic in [Topic::Aged, Topic::Offsets] {
                let window = &mut ledger.of(topic).retention;
                if is_time_wrong {
                    *window = Permit::Open;
                } else {
                    window.close(self.rt.now() + CLOCK_LAG)
                }
            }
            if is_default_changed {
                ledger.of(Topic::Inherited).retention = Permit::Open;
            }
            ledger.judge_quorums();
        });
    }

    /// Returns whether wrong clocks may make records expire early. `direction` selects clocks that
    /// are ahead (`Greater`) or behind (`Less`).
    ///
    /// This is a known limitation: a majority of the clocks is wrong in one direction, and nodes
    /// trust them. No run lasts long enough for a jump to be accepted, so only a node without a
    /// stored time trusts a wrong clock. To delete early, a majority must trust their clocks. To
    /// assign too early a timestamp, one leader is enough.
    fn is_misled/*>may_use_wrong_time*/(&self, members: &[Node], direction: Ordering) -> bool {
        let is_skewed = |node: &&Node| {
            node.setup
                .with(|setup| (setup.skew_ms / WRONG_SKEW_MS_MIN).cmp(&0) == direction)
        };
        let has_no_time = |node: &&Node| {
            node.host
                .disk(|disk| disk.peek(&Path::new(DIR).join("clock")).is_none())
        };
        let skewed: Vec<_> = members
            .iter()
            .filter(is_skewed)
            .map(|node| (node.id, direction))
            .collect();
        self.notes.with(|notes| {
            let blank = self.nodes.iter().filter(is_skewed).filter(has_no_time);
            notes.misled.extend(blank.map(|node| (node.id, direction)));
            let trusting_count = skewed.iter().filter(|clock| notes.misled.contains(clock)).count();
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
    fn forget_lost_image/*>lower_recency_after_rollback*/(&self) -> bool {
        let recencies = self
            .nodes
            .iter()
            .filter_map(|node| Some(node.broker(0)?.image(recency)));
        let latest = self
            .notes
            .with(|notes| notes.has_gone_back)
            .then(|| recencies.max())
            .flatten();
        latest
            .inspect(|latest| {
                self.notes
                    .with(|notes| notes.recency = notes.recency.min(*latest))
            })
            .is_some()
    }

    /// Takes the members and replicas from an image, unless the ledger has a newer one. Permits
    /// deletions again if the image shows that an unacknowledged change has committed.
    fn read/*>observe_image*/(&self, image: &Image) {
        let altered = image.topic(self.key(Topic::Altered).topic);
        let tag = altered.and_then(|topic| topic.configs().get("retention.bytes"));
        let recency = recency(image);
        let (has_late_change, is_latest) = self.notes.with(|notes| {
            let count = notes.unanswered.len();
            notes.unanswered.retain(|pending| Some(pending) != tag);
            let is_latest = altered.is_some() && recency >= notes.recency;
            if is_latest {
                notes.recency = recency;
            }
            (notes.unanswered.len() < count, is_latest)
        });
        if has_late_change {
            self.ledger.with(Ledger::reopen_permits);
        }
        if is_latest {
            self.ledger.with(|ledger| assign(ledger, image));
        }
    }
}

/// Returns the key that orders an image among older and newer ones.
fn recency/*>image_recency*/(image: &Image) -> Recency {
    (image.changes(), Reverse(image.moves().count()))
}

/// Returns whether a message reports a flush that failed on a full disk. A failed flush is never
/// retried, so it may end a process.
fn is_failed_flush(message: &str) -> bool {
    message.contains("flush") && message.contains("No space left")
}

fn nodes/*>node_ids*/<'a>(members: impl IntoIterator<Item = &'a Member>) -> Nodes {
    members.into_iter().map(|member| member.node).collect()
}

/// Copies the cluster's members and each partition's replicas from an image to the ledger.
fn assign/*>update_assignments*/(ledger: &mut Ledger, image: &Image) {
    ledger.members = nodes(image.voters().iter().chain(image.learners()));
    ledger.metadata.configurations.insert(nodes(image.voters()));
    for topic in Topic::ALL {
        let entry = image.topic(ledger.of(topic).key.topic);
        if let Some(partition) = entry.and_then(|entry| entry.partition(PartitionIndex(0))) {
            let assignment = Assignment {
                replicas: nodes(&partition.replicas),
                target: nodes(partition.target()),
                members: nodes(partition.members()),
            };
            ledger.assign(topic, assignment);
        }
    }
}
