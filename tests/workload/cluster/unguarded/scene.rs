//! The testbed with its ledger, which this keeps up with the cluster.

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

/// An answer that takes longer is not waited for.
pub(super) const PATIENCE: Duration = Duration::from_secs(3);
/// No fault that passes lasts longer.
pub(super) const FAULT_MS_MAX: u64 = 6_000;

/// Between two looks at the cluster.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// Health must be good for so long before the ledger believes it: nodes tell each other once a second.
const WELL_FOR: Duration = Duration::from_millis(2500);
/// Nodes may go by a wrong clock for so long after it was set right.
const CLOCK_LAG: Duration = Duration::from_secs(3);

/// Orders images of the metadata: between two changes of members, moves only end.
type Recency = (u32, Reverse<usize>);

#[derive(Default)]
pub(super) struct Notes {
    /// Of the nodes that were given one. The others have [`File::Keeps`].
    pub files: BTreeMap<NodeId, File>,
    /// They had a file that lets records go, and have not served since it was edited. The cluster knows only the old one.
    pub unreported: Nodes,
    pub unnoticed: Vec<Unnoticed>,
    /// A backup has taken part unnoticed, so the metadata may have two histories.
    pub may_be_forked: bool,
    /// Of the image that the ledger goes by.
    pub recency: Recency,
    /// The metadata may have gone back, so that image may be gone for good.
    has_gone_back: bool,
    /// A member was restarted with a changed file.
    pub is_file_edited: bool,
    /// The `retention.bytes` that tells each change of [`Topic::Altered`] which got no answer, and may still commit.
    pub unanswered: Vec<String>,
    /// [`Topic::Kept`] gets large records, so a replica needs many appends to catch up.
    pub is_heavy: bool,
    /// Nodes whose clock was days off, and to which side, while they had no stored time.
    misled: BTreeSet<(NodeId, Ordering)>,
    well_since: Option<Monotonic>,
}

impl Notes {
    /// Whether the cluster must go by a file of this node that keeps all records.
    pub(super) fn keeps(&self, node: NodeId) -> bool {
        !self.unreported.contains(&node)
            && self
                .files
                .get(&node)
                .is_none_or(|file| *file == File::Keeps)
    }
}

/// Clones share everything.
#[derive(Clone)]
pub(super) struct Scene {
    pub seed: u64,
    pub bed: Testbed,
    pub ledger: Shared<Ledger>,
    pub notes: Shared<Notes>,
    pub mirror: Option<Mirror>,
}

impl Deref for Scene {
    type Target = Testbed;

    fn deref(&self) -> &Testbed {
        &self.bed
    }
}

impl Scene {
    /// Half of the faults last for seconds, longer than an election.
    fn lasting(&self) -> Duration {
        if self.chance(500) {
            self.any_time(FAULT_MS_MAX)
        } else {
            Duration::from_millis(self.below(FAULT_MS_MAX))
        }
    }

    /// The fault ends by a timer of its own, so the next ones come on top of it.
    pub(super) fn for_a_while(&self, node: &Node, fault: Fault) {
        match fault {
            Fault::SlowNetwork(..) | Fault::Lag => self.for_long(node, fault),
            _ => self.for_time(node, fault, self.lasting()),
        }
    }

    pub(super) fn for_long(&self, node: &Node, fault: Fault) {
        self.for_time(node, fault, Duration::from_millis(FAULT_MS_MAX));
    }

    fn for_time(&self, node: &Node, fault: Fault, time: Duration) {
        nemesis::inflict(self, node, fault);
        let node = node.clone();
        self.later(time, move |bed| nemesis::cure(bed, &node, fault));
    }

    /// A panic is a bug, but for two by which a node ends on purpose: a flush of the metadata has failed, or a quorum that
    /// was restored unnoticed has other metadata than it has applied.
    pub(super) fn abort(&self, node: &Node, words: &str) -> bool {
        let is_meant = words.contains("replica of the metadata failed") && is_failed_flush(words)
            || words.contains("had metadata that the others do not have")
                && self.ledger.with(|ledger| ledger.metadata.may_wait);
        if is_meant {
            self.tell(format!("node {} aborts: {words}", node.id));
            node.kill();
            self.start_later(node);
        }
        is_meant
    }

    pub(super) fn start(&self, node: &Node) {
        if self.ledger.with(|ledger| ledger.dead) != Some(node.id) {
            operator::start(self, node, 100);
        }
    }

    pub(super) fn start_later(&self, node: &Node) {
        let turn = |node: &Node| node.setup.with(|setup| setup.turn);
        let (scene, node, before) = (self.clone(), node.clone(), turn(node));
        self.later(self.lasting(), move |_| {
            if turn(&node) == before {
                scene.start(&node);
            }
        });
    }

    /// Both have their transports, and nothing keeps them from hearing each other.
    pub(super) fn are_in_reach(&self, one: &Node, other: &Node) -> bool {
        let is_cut = |from: &Node, to: &Node| {
            from.brokers().is_empty()
                || from.host.is_paused()
                || self.links(|links| links.is_cut(from.host.index(), to.host.index()))
        };
        !is_cut(one, other) && !is_cut(other, one)
    }

    pub(super) async fn create(&self, topic: Topic, nodes: usize) -> Result<(), String> {
        let terminal = operator::any_terminal(self);
        let spec = topic.spec(self, nodes);
        let id = match self.mirror_of(topic) {
            Some(_) => terminal.create_mirror(spec, Mirror::SOURCE).await?,
            None => terminal.create(spec).await?,
        };
        self.add(topic, id);
        Ok(())
    }

    pub(super) fn mirror_of(&self, topic: Topic) -> Option<&Mirror> {
        self.mirror.as_ref().filter(|mirror| mirror.topic == topic)
    }

    /// Most steps go for the mirror, if there is one.
    pub(super) fn any_topic(&self) -> Topic {
        let mirror = self.mirror.as_ref().filter(|_| self.chance(800));
        mirror.map_or_else(|| self.one_of(Topic::ALL), |mirror| mirror.topic)
    }

    pub(super) fn add(&self, topic: Topic, id: TopicId) {
        let key = PartitionKey {
            topic: id,
            partition: PartitionIndex(0),
        };
        self.ledger.with(|ledger| {
            ledger.add(topic, key);
            // A start that misses a journal can't know that a partition was made only afterwards.
            let unstarted = ledger
                .metadata
                .corrupt
                .iter()
                .filter(|node| !self.node(**node).is_serving());
            ledger.of(topic).quorum.corrupt = unstarted.copied().collect();
        });
        self.look();
    }

    pub(super) fn partition(&self, topic: Topic) -> Partition {
        Partition {
            name: topic.name(),
            topic: self.key(topic).topic,
            index: 0,
        }
    }

    /// The cluster goes on from an earlier state of its metadata.
    pub(super) fn metadata_went_back(&self) {
        self.ledger.with(Ledger::reopen_permits);
        self.notes
            .with(|notes| (notes.recency, notes.has_gone_back) = (Recency::default(), true));
    }

    pub(super) fn members(&self) -> Vec<Node> {
        let members = self.ledger.with(|ledger| ledger.members.clone());
        self.nodes_that(|machine| members.contains(&machine.id))
    }

    pub(super) fn is_leaving(&self, node: NodeId) -> bool {
        let leaves = |image: &Image| {
            image
                .node(node)
                .is_some_and(|known| known.state == corelog_cluster::NodeState::Leaving)
        };
        let mut brokers = self.nodes.iter().filter_map(|other| other.broker(0));
        brokers.any(|broker| broker.image(leaves))
    }

    pub(super) fn key(&self, topic: Topic) -> PartitionKey {
        self.ledger.with(|ledger| ledger.of(topic).key)
    }

    /// Some node that takes itself for the leader.
    pub(super) fn leader(&self, topic: Topic) -> Option<Node> {
        let key = self.key(topic);
        let leads = |machine: &Node| {
            let leader = machine.broker(0).and_then(|b| b.leadership(key).leader);
            leader == Some(machine.id)
        };
        self.pick(&self.nodes_that(leads))
    }

    /// Asks some node. None if there is no answer, or an error after which the change may still happen.
    pub(super) async fn ask(&self, request: AdminRequest) -> Option<AdminReply> {
        let ask = |broker: Handle| async move { broker.admin(request, PATIENCE).await };
        self.any_serving()?
            .call(&self.rt, PATIENCE, ask)
            .await?
            .ok()
    }

    /// All members serve and say that each replica is in sync, and nothing moves.
    pub(super) fn is_well(&self) -> bool {
        let is_well = |machine: &Node| {
            machine.broker(0).is_some_and(|broker| {
                let health = broker.health();
                let is_quiet = broker.image(|image| image.moves().next().is_none());
                let is_ours =
                    broker.image(|image| image.topic(self.key(Topic::Kept).topic).is_some());
                is_ours && is_quiet && health.lacking.is_empty() && !machine.lacks_state()
            })
        };
        let members = self.members();
        members.iter().all(Node::is_serving) && members.iter().all(is_well)
    }

    /// Judges how processes have ended, and keeps the ledger up with the cluster.
    pub(super) async fn watch(self) {
        loop {
            self.rt.sleep(LOOK_EVERY).await;
            for machine in self.nodes.iter() {
                if machine.take_warning() {
                    super::audit::archive(&self, machine);
                }
                // Its records are owed as before: a node that is removed has none that others lack.
                if !machine.is_member() {
                    self.ledger.with(|ledger| ledger.forget_disk(machine.id));
                }
                for why in machine.take_failures() {
                    let exit = format!("exits: node {}: {}", machine.id, why.replace('\n', " "));
                    let is_meant = why == "stopped while starting" || is_failed_flush(&why);
                    if is_meant
                        || self.ledger.with(|ledger| {
                            ledger.is_damaged(machine.id) || ledger.metadata.may_wait
                        })
                    {
                        self.tell(exit)
                    } else {
                        self.fail(exit)
                    }
                }
            }
            let now = self.rt.now();
            let is_well = self.is_well();
            let since = self.notes.with(|notes| {
                notes.well_since = notes.well_since.or(Some(now)).filter(|_| is_well);
                notes.well_since
            });
            if since.is_some_and(|since| now.since(since) >= WELL_FOR) {
                self.ledger.with(Ledger::all_is_well);
            }
            self.look();
        }
    }

    /// Something was destroyed just now, and health may not know yet.
    pub(super) fn doubt_health(&self) {
        self.notes.with(|notes| notes.well_since = None);
    }

    /// Brings the ledger up to the latest metadata, the nodes' files and their clocks.
    pub(super) fn look(&self) {
        if self
            .ledger
            .with(|ledger| ledger.partitions.len() < Topic::ALL.len())
        {
            return;
        }
        let mut unnoticed = self
            .notes
            .with(|notes| std::mem::take(&mut notes.unnoticed));
        unnoticed.retain_mut(|restored| restored.follow(self));
        self.notes.with(|notes| notes.unnoticed = unnoticed);
        let is_forked = self.forget_lost_image();
        // A node that is starting may lead the metadata, and what it has applied is committed.
        for machine in self
            .nodes
            .iter()
            .filter(|node| !is_forked || node.is_serving())
        {
            if let Some(broker) = machine.brokers().first() {
                broker.image(|image| self.read(image));
            }
        }
        let members = self.members();
        let is_misled =
            self.is_misled(&members, Ordering::Greater) | self.is_misled(&members, Ordering::Less);
        let keeps = |machine: &Node| {
            self.notes.with(|notes| {
                notes
                    .unreported
                    .retain(|node| !self.node(*node).is_serving());
                notes.keeps(machine.id)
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
                let aged = &mut ledger.of(topic).retention;
                if is_misled {
                    *aged = Permit::Open;
                } else {
                    aged.close(self.rt.now() + CLOCK_LAG)
                }
            }
            if is_default_changed {
                ledger.of(Topic::Inherited).retention = Permit::Open;
            }
            ledger.judge_quorums();
        });
    }

    /// The residual: a majority of the clocks is wrong to one side, and nodes believe them. No run lasts long enough for a
    /// jump to be believed, so only a directory without a stored time does. To delete early, a majority must believe its
    /// clocks. To stamp too early, one leader is enough.
    fn is_misled(&self, members: &[Node], side: Ordering) -> bool {
        let is_off = |node: &&Node| {
            node.setup
                .with(|setup| (setup.skew_ms / (6 * DAY_MS)).cmp(&0) == side)
        };
        let has_no_time = |node: &&Node| {
            node.host
                .disk(|disk| disk.peek(&Path::new(DIR).join("clock")).is_none())
        };
        let off: Vec<_> = members
            .iter()
            .filter(is_off)
            .map(|node| (node.id, side))
            .collect();
        self.notes.with(|notes| {
            let blank = self.nodes.iter().filter(is_off).filter(has_no_time);
            notes.misled.extend(blank.map(|node| (node.id, side)));
            let believers = off.iter().filter(|one| notes.misled.contains(one)).count();
            match side {
                Ordering::Greater => 2 * believers > members.len(),
                _ => believers > 0 && 2 * off.len() > members.len(),
            }
        })
    }

    /// True if the metadata may have gone back, and some node serves. One that doesn't may have another history then.
    fn forget_lost_image(&self) -> bool {
        let images = self
            .nodes
            .iter()
            .filter_map(|node| Some(node.broker(0)?.image(recency)));
        let latest = self
            .notes
            .with(|notes| notes.has_gone_back)
            .then(|| images.max())
            .flatten();
        latest
            .inspect(|latest| {
                self.notes
                    .with(|notes| notes.recency = notes.recency.min(*latest))
            })
            .is_some()
    }

    fn read(&self, image: &Image) {
        let altered = image.topic(self.key(Topic::Altered).topic);
        let serial = altered.and_then(|topic| topic.configs().get("retention.bytes"));
        let recency = recency(image);
        let (is_late, is_latest) = self.notes.with(|notes| {
            let count = notes.unanswered.len();
            notes.unanswered.retain(|asked| Some(asked) != serial);
            let is_latest = altered.is_some() && recency >= notes.recency;
            if is_latest {
                notes.recency = recency;
            }
            (notes.unanswered.len() < count, is_latest)
        });
        if is_late {
            self.ledger.with(Ledger::reopen_permits);
        }
        if is_latest {
            self.ledger.with(|ledger| assign(ledger, image));
        }
    }
}

fn recency(image: &Image) -> Recency {
    (image.changes(), Reverse(image.moves().count()))
}

/// A flush that has failed is never repeated, so it may end a process.
fn is_failed_flush(why: &str) -> bool {
    why.contains("flush") && why.contains("No space left")
}

fn nodes<'a>(members: impl IntoIterator<Item = &'a Member>) -> Nodes {
    members.into_iter().map(|member| member.node).collect()
}

fn assign(ledger: &mut Ledger, image: &Image) {
    ledger.members = nodes(image.voters().iter().chain(image.learners()));
    ledger.metadata.configurations.insert(nodes(image.voters()));
    for topic in Topic::ALL {
        let known = image.topic(ledger.of(topic).key.topic);
        if let Some(partition) = known.and_then(|known| known.partition(PartitionIndex(0))) {
            let assignment = Assignment {
                replicas: nodes(&partition.replicas),
                target: nodes(partition.target()),
                members: nodes(partition.members()),
            };
            ledger.assign(topic, assignment);
        }
    }
}
