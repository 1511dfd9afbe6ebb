//! The steps that applications, administrators and the nemesis take between two switches.

use std::ops::RangeInclusive;

use corelog_base::{Offset, PartitionIndex};
use corelog_client::{ConfigChange, NewTopic, TopicPartition};
use corelog_simkafka::AdminRequest;

use super::ledger::{ExpectedPartition, ExpectedTopic, GROUPS, Ledger, TOPICS, known_topic};
use super::pair::{Pair, Side};
use super::producer::{self, Transaction};

/// The settings of a topic that keeps all records.
const KEPT/*>UNLIMITED_SETTINGS*/: &str = "cleanup.policy=delete retention.ms=-1";
/// The settings of a topic whose records expire within seconds.
const EXPIRING/*>EXPIRING_SETTINGS*/: &str = "cleanup.policy=delete retention.ms=4000 segment.ms=1000";
/// The settings of a compacted topic whose tombstones expire within seconds.
const TABLE/*>COMPACTED_SETTINGS*/: &str =
    "cleanup.policy=compact delete.retention.ms=8000 segment.ms=1000 min.cleanable.dirty.ratio=0";
/// The topic settings and values from which [`Step::Alter`] chooses.
const CHANGES/*>SETTING_CHANGES*/: [(&str, &str); 10] = [
    ("retention.ms", "-1"),
    ("retention.ms", "4000"),
    ("retention.ms", "3600000"),
    ("retention.bytes", "1000000000"),
    ("cleanup.policy", "delete"),
    ("cleanup.policy", "compact"),
    ("compression.type", "lz4"),
    ("max.message.bytes", "500000"),
    ("min.compaction.lag.ms", "2000"),
    ("segment.ms", "1500"),
];
/// The number of topics at which [`Step::CreateTopic`] creates no more.
const TOPIC_COUNT_MAX: usize = 3;

/// A kind of action or fault that may happen between two switches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Step/*>SwitchStep*/ {
    /// Writes a batch to each partition.
    Write,
    /// Begins a transaction, or ends the open one.
    Transact,
    /// Commits a random offset for a group, which may move it backwards.
    Commit,
    /// Deletes a group, or one of its offsets.
    DeleteOffsets,
    /// Commits or deletes a group's offsets at the standby.
    UseStandby,
    /// Changes one setting of a topic.
    Alter,
    DeleteRecords,
    AddPartition,
    CreateTopic,
    DeleteTopic,
    RestartMirror,
    /// Stops the mirror, usually for longer than records and tombstones are kept.
    Outage,
    /// Kills, powers off or cuts off a node for a few seconds.
    HarmNode,
}

/// The state of one run: both clusters, the steps that may be taken, and what clients expect.
pub(super) struct Scene/*>SwitchScenario*/ {
    pub pair: Pair,
    pub ledger: Ledger,
    /// The kinds of steps that this seed takes. With few kinds, each is tested more deeply.
    steps/*>enabled_steps*/: Vec<Step>,
    transaction: Option<Transaction>,
}

impl Scene {
    /// Creates a scenario with a random subset of the steps. Writes and commits are always enabled.
    pub(super) fn draw/*>random*/(pair: Pair) -> Self {
        let mut steps = vec![
            Step::Transact,
            Step::Commit,
            Step::DeleteOffsets,
            Step::UseStandby,
            Step::Alter,
            Step::DeleteRecords,
            Step::AddPartition,
            Step::CreateTopic,
            Step::DeleteTopic,
            Step::RestartMirror,
            Step::Outage,
            Step::HarmNode,
        ];
        steps.retain(|_| pair.bed.chance(500));
        steps.extend([Step::Write, Step::Commit]);
        pair.bed.tell(format!("{steps:?}"));
        Self {
            pair,
            ledger: Ledger::default(),
            steps,
            transaction: None,
        }
    }

    /// Returns whether this seed takes steps of this kind.
    pub(super) fn has/*>is_enabled*/(&self, step: Step) -> bool {
        self.steps.contains(&step)
    }

    /// Creates two topics with records and committed offsets. The first topic is never deleted, so
    /// there is always something to switch.
    pub(super) async fn populate(&mut self) {
        let bed = self.pair.bed.clone();
        self.create(TOPICS[0], bed.one_of([KEPT, EXPIRING, EXPIRING]))
            .await;
        self.create(TOPICS[1], TABLE).await;
        for step in [Step::Write, Step::Write, Step::Commit, Step::Commit] {
            self.take(step).await;
        }
    }

    /// Takes `count` random steps. Each pause comes before its step, so the caller's next action
    /// follows the last step at once.
    pub(super) async fn take_steps(&mut self, count: u64) {
        let bed = self.pair.bed.clone();
        for _ in 0..count {
            bed.rt.sleep(bed.any_time(4000)).await;
            let step = bed.pick(&self.steps).expect("each seed writes");
            self.take(step).await;
        }
    }

    /// Deletes a key in each partition, and keeps writing until retention and compaction may have
    /// removed the tombstones.
    pub(super) async fn outlast_retention(&mut self) {
        for partition in self.partitions() {
            producer::delete_key(&self.pair, &mut self.ledger, &partition).await;
        }
        for _ in 0..self.pair.bed.one_of([2, 7, 7]) {
            self.pair.bed.sleep_ms(2500).await;
            for partition in self.partitions() {
                producer::write_unique(&self.pair, &mut self.ledger, &partition).await;
            }
        }
    }

    /// Makes the retention of the first topic unlimited.
    pub(super) async fn lift_retention(&mut self) {
        self.alter(TOPICS[0], "retention.ms", "-1").await;
    }

    /// Adds a second partition to a topic at the primary, unless it has two.
    pub(super) async fn add_partition(&mut self, topic: &'static str) {
        self.ledger
            .topic(topic)
            .partitions
            .resize_with(2, Default::default);
        self.pair
            .send(self.pair.primary, AdminRequest::SetPartitionCount(topic, 2))
            .await;
    }

    /// Leaves the open transaction unfinished, as if its producer had crashed.
    pub(super) fn abandon_transaction(&mut self) {
        self.transaction = None;
    }

    pub(super) fn any_partition/*>random_partition*/(&self) -> TopicPartition {
        self.pair
            .bed
            .pick(&self.partitions())
            .expect("the first topic is never deleted")
    }

    /// Injects a short fault into a random node, and notes that the mirror may fall behind.
    pub(super) fn harm_node/*>inject_node_fault*/(&mut self) {
        self.ledger.note_outage();
        self.pair.harm_node();
    }

    /// Returns all partitions of the topics in the ledger.
    fn partitions(&self) -> Vec<TopicPartition> {
        let mut partitions = Vec::new();
        for (name, topic) in &self.ledger.topics {
            let indexes = (0..topic.partitions.len() as i32).map(PartitionIndex);
            partitions.extend(indexes.map(|index| TopicPartition::new(*name, index)));
        }
        partitions
    }

    /// Takes one step, on a random partition or topic if it needs one. Skips a step that doesn't
    /// apply.
    async fn take/*>take_step*/(&mut self, step: Step) {
        let bed = self.pair.bed.clone();
        let primary = self.pair.primary;
        let partition = self.any_partition();
        let topic = known_topic(&partition.topic);
        match step {
            Step::Write => {
                for partition in self.partitions() {
                    producer::write(&self.pair, &mut self.ledger, &partition).await;
                }
            }
            Step::Transact => match self.transaction.take() {
                Some(open) => open.end(&self.pair, &mut self.ledger).await,
                None => {
                    self.transaction = Transaction::begin(&self.pair, &mut self.ledger, partition).await
                }
            },
            Step::Commit => {
                let ExpectedPartition { start, end, .. } = *self.ledger.partition(&partition);
                self.commit(primary, partition, start..=end).await;
            }
            Step::DeleteOffsets => self.delete_offsets(primary, partition).await,
            Step::UseStandby => self.use_standby(partition).await,
            Step::Alter => {
                let (key, value) = bed.one_of(CHANGES);
                self.alter(topic, key, value).await;
            }
            Step::DeleteRecords if self.ledger.topic(topic).has_policy("delete") => {
                let expected = self.ledger.partition(&partition);
                let before = Offset(bed.below(expected.end.0 as u64 + 1) as i64);
                expected.start = expected.start.max(before);
                self.pair
                    .send(primary, AdminRequest::DeleteRecords(partition, before))
                    .await;
            }
            Step::AddPartition => self.add_partition(topic).await,
            Step::CreateTopic if self.ledger.topics.len() < TOPIC_COUNT_MAX => {
                self.create_any().await
            }
            Step::DeleteTopic if topic != TOPICS[0] => {
                self.abandon_transaction();
                self.ledger.remove_topic(topic);
                self.ledger.obstacles.insert(topic);
                if self.ledger.namesakes.remove(topic) && primary == Side::Destination {
                    self.ledger.strays.insert(topic);
                }
                self.pair
                    .send(primary, AdminRequest::DeleteTopic(topic))
                    .await;
            }
            Step::RestartMirror => {
                self.pair.kill_mirror();
                self.pair.start_mirror();
            }
            // The outage takes steps itself, and a recursive future must be boxed.
            Step::Outage => Box::pin(self.outage()).await,
            Step::HarmNode => self.harm_node(),
            Step::DeleteRecords | Step::CreateTopic | Step::DeleteTopic => {}
        }
    }

    /// Stops the mirror while other steps, retention and compaction go on, and then starts it
    /// again. A seed has at most one outage, because it is slow to simulate.
    async fn outage/*>run_mirror_outage*/(&mut self) {
        self.steps.retain(|step| *step != Step::Outage);
        self.pair.kill_mirror();
        for _ in 0..3 {
            let step = self.pair.bed.pick(&self.steps).expect("each seed writes");
            if step != Step::RestartMirror {
                self.take(step).await;
            }
        }
        self.outlast_retention().await;
        self.ledger.note_outage();
        self.pair.start_mirror();
    }

    /// Commits an offset within `range` for a random group, and enters it in the ledger.
    async fn commit/*>commit_random_offset*/(&mut self, side: Side, partition: TopicPartition, range: RangeInclusive<Offset>) {
        let (start, end) = range.into_inner();
        let bed = &self.pair.bed;
        let group = bed.one_of(GROUPS);
        let random_offset = start.plus(bed.below(end.0.abs_diff(start.0) + 1) as i64);
        let commit = (
            bed.one_of([random_offset, random_offset, end]),
            bed.one_of(["", "", "note"]).to_owned(),
        );
        let offsets = if side == self.pair.primary {
            &mut self.ledger.offsets
        } else {
            self.ledger.obstacles.insert(group);
            &mut self.ledger.standby_offsets
        };
        offsets.insert((group, partition.clone()), commit.clone());
        self.pair
            .send(side, AdminRequest::Commit(group, partition, commit))
            .await;
    }

    /// Deletes a random group in one cluster, or only its offset for `partition`.
    async fn delete_offsets(&mut self, side: Side, partition: TopicPartition) {
        let group = self.pair.bed.one_of(GROUPS);
        let offsets = if side == self.pair.primary {
            &mut self.ledger.offsets
        } else {
            &mut self.ledger.standby_offsets
        };
        let request = if self.pair.bed.chance(600) {
            offsets.retain(|(owner, _), _| *owner != group);
            AdminRequest::DeleteGroup(group)
        } else {
            offsets.remove(&(group, partition.clone()));
            AdminRequest::DeleteOffset(group, partition)
        };
        self.pair.send(side, request).await;
    }

    /// Commits or deletes a group's offsets at the standby, if the standby has this partition.
    async fn use_standby/*>change_standby_offsets*/(&mut self, partition: TopicPartition) {
        let Some(standby) = self.pair.standby() else {
            return;
        };
        let view = self.pair.view(standby).await;
        let topic = view.topics.get(&partition.topic);
        let Some(log) = topic.and_then(|topic| topic.partitions.get(partition.partition.0 as usize))
        else {
            return;
        };
        if self.pair.bed.chance(600) {
            self.commit(standby, partition, log.start..=log.end).await;
        } else {
            self.delete_offsets(standby, partition).await;
        }
    }

    /// Changes a topic's setting at the primary and in the ledger.
    async fn alter/*>alter_setting*/(&mut self, topic: &'static str, key: &str, value: &str) {
        let change = ConfigChange::Set(key.into(), value.into());
        self.pair
            .send(self.pair.primary, AdminRequest::Alter(topic, change))
            .await;
        self.ledger.apply_settings(self.pair.bed.rt.wall());
        self.ledger
            .topic(topic)
            .settings
            .insert(key.into(), value.into());
    }

    /// Creates a topic with a random name and settings, unless the name is in use. The name may be
    /// that of a deleted topic, or of an ordinary topic at the standby.
    async fn create_any/*>create_random_topic*/(&mut self) {
        let bed = self.pair.bed.clone();
        let name = bed.one_of(TOPICS);
        if self.ledger.topics.contains_key(name) || self.ledger.strays.contains(name) {
            return;
        }
        let settings = bed.one_of([KEPT, EXPIRING, TABLE]);
        if self.pair.primary == Side::Destination {
            self.ledger.obstacles.insert(name);
        } else if bed.chance(250) {
            self.ledger.obstacles.insert(name);
            self.ledger.namesakes.insert(name);
            self.pair
                .send(
                    Side::Destination,
                    AdminRequest::CreateTopic(new_topic(name, settings)),
                )
                .await;
        }
        self.create(name, settings).await;
    }

    /// Creates a topic at the primary and in the ledger, and writes its first record.
    async fn create/*>create_topic*/(&mut self, name: &'static str, settings: &str) {
        let topic = new_topic(name, settings);
        let expected = ExpectedTopic {
            settings: topic.configs.iter().cloned().collect(),
            partitions: vec![Default::default()],
            ..Default::default()
        };
        self.pair
            .send(self.pair.primary, AdminRequest::CreateTopic(topic))
            .await;
        self.ledger.topics.insert(name, expected);
        producer::write_unique(
            &self.pair,
            &mut self.ledger,
            &TopicPartition::new(name, PartitionIndex(0)),
        )
        .await;
    }
}

/// Returns the request for a topic with one partition. `settings` has `key=value` pairs, separated
/// by spaces.
fn new_topic(name: &str, settings: &str) -> NewTopic {
    let settings = settings
        .split(' ')
        .filter_map(|setting| setting.split_once('='));
    NewTopic {
        name: name.into(),
        partitions: Some(1),
        replicas: None,
        configs: settings
            .map(|(key, value)| (key.into(), value.into()))
            .collect(),
    }
}
