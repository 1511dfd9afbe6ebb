//! What applications, their owners and the nemesis do between two switches.

use corelog_base::{Offset, PartitionIndex};
use corelog_client::{ConfigChange, NewTopic, TopicPartition};
use corelog_simkafka::AdminRequest;

use super::ledger::{ExpectedTopic, GROUPS, Ledger, TOPICS, known_topic};
use super::pair::{Pair, Side};
use super::producer::{self, Transaction};

const KEPT: &str = "cleanup.policy=delete retention.ms=-1";
const EXPIRING: &str = "cleanup.policy=delete retention.ms=4000 segment.ms=1000";
const TABLE: &str =
    "cleanup.policy=compact delete.retention.ms=8000 segment.ms=1000 min.cleanable.dirty.ratio=0";
const CHANGES: [(&str, &str); 10] = [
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
const TOPIC_COUNT_MAX: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Step {
    Write,
    /// Begins a transaction, or ends the open one.
    Transact,
    /// Any offset, so also a seek back.
    Commit,
    /// Deletes a group, or one of its offsets.
    DeleteOffsets,
    /// A group commits at the standby, or is deleted there.
    UseStandby,
    Alter,
    DeleteRecords,
    AddPartition,
    CreateTopic,
    DeleteTopic,
    RestartMirror,
    /// The mirror is down for longer than records and tombstones are kept.
    Outage,
    HarmNode,
}

/// The pair with its clients, and what they expect.
pub(super) struct Scene {
    pub pair: Pair,
    pub ledger: Ledger,
    /// The kinds of steps of this seed. With few kinds, each gets further.
    steps: Vec<Step>,
    transaction: Option<Transaction>,
}

impl Scene {
    pub(super) fn draw(pair: Pair) -> Self {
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

    pub(super) fn has(&self, step: Step) -> bool {
        self.steps.contains(&step)
    }

    /// Creates the first topics. The very first is never deleted, so there is something to switch.
    pub(super) async fn populate(&mut self) {
        let bed = self.pair.bed.clone();
        self.create(TOPICS[0], bed.one_of([KEPT, EXPIRING, EXPIRING]))
            .await;
        self.create(TOPICS[1], TABLE).await;
        for step in [Step::Write, Step::Write, Step::Commit, Step::Commit] {
            self.take(step).await;
        }
    }

    /// Takes steps with pauses before them, so the last step comes just before what follows.
    pub(super) async fn take_steps(&mut self, count: u64) {
        let bed = self.pair.bed.clone();
        for _ in 0..count {
            bed.rt.sleep(bed.any_time(4000)).await;
            let step = bed.pick(&self.steps).expect("each seed writes");
            self.take(step).await;
        }
    }

    /// Deletes keys, and goes on writing until retention and compaction may have removed that.
    pub(super) async fn outlast_retention(&mut self) {
        for at in self.partitions() {
            producer::delete_key(&self.pair, &mut self.ledger, &at).await;
        }
        for _ in 0..self.pair.bed.one_of([2, 7, 7]) {
            self.pair.bed.sleep_ms(2500).await;
            for at in self.partitions() {
                producer::write_unique(&self.pair, &mut self.ledger, &at).await;
            }
        }
    }

    /// Lets the first topic keep its records for ever.
    pub(super) async fn lift_retention(&mut self) {
        self.alter(TOPICS[0], ("retention.ms", "-1")).await;
    }

    /// Gives a topic its second partition, unless it has two.
    pub(super) async fn add_partition(&mut self, topic: &'static str) {
        self.ledger
            .topic(topic)
            .partitions
            .resize_with(2, Default::default);
        self.pair
            .send(self.pair.primary, AdminRequest::SetPartitionCount(topic, 2))
            .await;
    }

    /// The producer of the open transaction crashes.
    pub(super) fn abandon_transaction(&mut self) {
        self.transaction = None;
    }

    pub(super) fn any_partition(&self) -> TopicPartition {
        self.pair
            .bed
            .pick(&self.partitions())
            .expect("the first topic stays")
    }

    pub(super) fn harm_node(&mut self) {
        self.ledger.note_outage();
        self.pair.harm_node();
    }

    fn partitions(&self) -> Vec<TopicPartition> {
        let mut all = Vec::new();
        for (name, topic) in &self.ledger.topics {
            let indexes = (0..topic.partitions.len() as i32).map(PartitionIndex);
            all.extend(indexes.map(|index| TopicPartition::new(*name, index)));
        }
        all
    }

    async fn take(&mut self, step: Step) {
        let bed = self.pair.bed.clone();
        let primary = self.pair.primary;
        let at = self.any_partition();
        let topic = known_topic(&at.topic);
        match step {
            Step::Write => {
                for at in self.partitions() {
                    producer::write(&self.pair, &mut self.ledger, &at).await;
                }
            }
            Step::Transact => match self.transaction.take() {
                Some(open) => open.end(&self.pair, &mut self.ledger).await,
                None => {
                    self.transaction = Transaction::begin(&self.pair, &mut self.ledger, at).await
                }
            },
            Step::Commit => {
                let partition = self.ledger.partition(&at);
                let range = [partition.start, partition.end];
                self.commit(primary, at, range).await;
            }
            Step::DeleteOffsets => self.delete_offsets(primary, at).await,
            Step::UseStandby => self.use_standby(at).await,
            Step::Alter => self.alter(topic, bed.one_of(CHANGES)).await,
            Step::DeleteRecords if self.ledger.topic(topic).has_policy("delete") => {
                let partition = self.ledger.partition(&at);
                let before = Offset(bed.below(partition.end.0 as u64 + 1) as i64);
                partition.start = partition.start.max(before);
                self.pair
                    .send(primary, AdminRequest::DeleteRecords(at, before))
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
            Step::Outage => Box::pin(self.outage()).await,
            Step::HarmNode => self.harm_node(),
            Step::DeleteRecords | Step::CreateTopic | Step::DeleteTopic => {}
        }
    }

    /// A seed has at most one, because it takes the simulator long.
    async fn outage(&mut self) {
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

    /// Commits an offset within the inclusive range.
    async fn commit(&mut self, side: Side, at: TopicPartition, [start, end]: [Offset; 2]) {
        let bed = &self.pair.bed;
        let group = bed.one_of(GROUPS);
        let any = start.plus(bed.below(end.0.abs_diff(start.0) + 1) as i64);
        let commit = (
            bed.one_of([any, any, end]),
            bed.one_of(["", "", "note"]).to_owned(),
        );
        let offsets = if side == self.pair.primary {
            &mut self.ledger.offsets
        } else {
            self.ledger.obstacles.insert(group);
            &mut self.ledger.standby_offsets
        };
        offsets.insert((group, at.clone()), commit.clone());
        self.pair
            .send(side, AdminRequest::Commit(group, at, commit))
            .await;
    }

    async fn delete_offsets(&mut self, side: Side, at: TopicPartition) {
        let group = self.pair.bed.one_of(GROUPS);
        let offsets = if side == self.pair.primary {
            &mut self.ledger.offsets
        } else {
            &mut self.ledger.standby_offsets
        };
        let request = if self.pair.bed.chance(600) {
            offsets.retain(|(of, _), _| *of != group);
            AdminRequest::DeleteGroup(group)
        } else {
            offsets.remove(&(group, at.clone()));
            AdminRequest::DeleteOffset(group, at)
        };
        self.pair.send(side, request).await;
    }

    async fn use_standby(&mut self, at: TopicPartition) {
        let Some(standby) = self.pair.standby() else {
            return;
        };
        let view = self.pair.view(standby).await;
        let topic = view.topics.get(&at.topic);
        let Some(seen) = topic.and_then(|topic| topic.partitions.get(at.partition.0 as usize))
        else {
            return;
        };
        if self.pair.bed.chance(600) {
            self.commit(standby, at, [seen.start, seen.end]).await;
        } else {
            self.delete_offsets(standby, at).await;
        }
    }

    async fn alter(&mut self, topic: &'static str, (key, value): (&str, &str)) {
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

    /// The name may be that of a deleted topic, or of an ordinary topic at the standby.
    async fn create_any(&mut self) {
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

    async fn create(&mut self, name: &'static str, settings: &str) {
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
