//! The group consumer of `corelog consume -g`, which reads the partitions that the coordinator
//! assigns to it.

use std::collections::BTreeMap;
use std::convert::Infallible;

use corelog_base::{Offset, TopicId, entropy};
use corelog_client::{
    Assignment, Client, ConsumedRecord, Consumer, ConsumerOptions, Error, GroupMember, Metadata,
    Start, TopicFilter, TopicPartition,
};
use tokio::time::{Instant, timeout_at};

use super::common::{Failure, has_code, topics_named};

/// The member epoch of a heartbeat that joins the group.
const JOIN_EPOCH: i32 = 0;
/// The member epoch of a heartbeat that leaves the group.
const LEAVE_EPOCH: i32 = -1;

/// The position and the committed offset of this member in an assigned partition.
struct Place/*>PartitionProgress*/ {
    /// The id of the topic that was read. A recreated topic has another id, and the position
    /// doesn't apply to it.
    topic/*>topic_id*/: TopicId,
    /// The offset after the last record that the caller has processed.
    position: Offset,
    /// The last committed offset that the coordinator has acknowledged.
    committed: Option<Offset>,
}

/// A member of a consumer group (KIP-848). It sends heartbeats, reads its assigned partitions, and
/// commits what the caller has processed.
pub(super) struct Member/*>GroupConsumer*/ {
    client: Client,
    group: String,
    topics: Vec<String>,
    options: ConsumerOptions,
    /// The start position in a partition without a committed offset.
    first/*>default_start*/: Start,
    member: GroupMember,
    /// The progress in each partition that this member owns.
    places/*>progress*/: BTreeMap<TopicPartition, Place>,
    /// The consumer of the assigned partitions. `None` if there are none, or if it must be rebuilt.
    consumer: Option<Consumer>,
    next_beat/*>next_heartbeat*/: Instant,
    /// Whether the assignment changed while the caller was busy with records.
    has_news/*>has_new_assignment*/: bool,
}

impl Member {
    pub(super) fn new(
        client: Client,
        group: String,
        topics: Vec<String>,
        options: ConsumerOptions,
        default_start: Start,
    ) -> Self {
        Self {
            client,
            group,
            topics,
            options,
            first: default_start,
            member: GroupMember {
                id: format!("corelog-{:016x}", entropy()),
                epoch: JOIN_EPOCH,
            },
            places: BTreeMap::new(),
            consumer: None,
            next_beat: Instant::now(),
            has_news: false,
        }
    }

    /// Returns the next records, or none when a heartbeat is due. All earlier records count as
    /// processed, and are committed with the next heartbeat.
    ///
    /// Cancel-safe: records that were not returned are not committed.
    pub(super) async fn poll(&mut self) -> Result<Vec<ConsumedRecord>, Failure> {
        let has_new_assignment = std::mem::take(&mut self.has_news);
        if has_new_assignment {
            // The caller may have dropped the rest of its records, so the consumer's positions may
            // be too far ahead.
            self.consumer = None;
        }
        self.pass();
        if (has_new_assignment || Instant::now() >= self.next_beat)
            && let Some(assigned) = self.beat().await?
            && self.is_news(&assigned)
        {
            self.take(assigned).await?;
            // Acknowledge at once: other members wait for the revoked partitions.
            self.next_beat = Instant::now();
        }
        let Some(consumer) = &mut self.consumer else {
            tokio::time::sleep_until(self.next_beat).await;
            return Ok(Vec::new());
        };
        let Ok(records) = timeout_at(self.next_beat, consumer.poll()).await else {
            return Ok(Vec::new());
        };
        let metadata = self.client.known();
        if self.places.iter().all(|(p, progress)| progress.is_in(p, &metadata)) {
            return Ok(records?);
        }
        // These records may be from a recreated topic, read at the position in the old one. The
        // next heartbeat returns what to read.
        self.consumer = None;
        Ok(Vec::new())
    }

    /// Sends heartbeats and commits processed records while the caller is busy. Cancel-safe.
    ///
    /// # Errors
    /// If a commit or a heartbeat fails. It never returns otherwise.
    pub(super) async fn stay/*>keep_alive*/(&mut self) -> Result<Infallible, Failure> {
        loop {
            tokio::time::sleep_until(self.next_beat).await;
            if let Some(assigned) = self.beat().await? {
                self.has_news |= self.is_news(&assigned);
            }
        }
    }

    /// Returns whether the caller may continue with records of this partition. If not, the caller
    /// must poll: the rebalance waits for that, and the unprocessed records are read again.
    pub(super) fn has/*>may_process*/(&self, partition: &TopicPartition) -> bool {
        !self.has_news && self.places.contains_key(partition)
    }

    /// Moves the position past `record`, so that the next commit includes it.
    pub(super) fn done/*>mark_processed*/(&mut self, record: &ConsumedRecord) {
        if let Some(progress) = self.places.get_mut(&*record.partition) {
            progress.position = record.offset.plus(1);
        }
    }

    /// Adopts the consumer's positions, to skip offsets that yield no records, such as transaction
    /// markers.
    fn pass/*>sync_positions*/(&mut self) {
        let Some(consumer) = &self.consumer else {
            return;
        };
        for (partition, progress) in &mut self.places {
            progress.position = consumer.position(partition).unwrap_or(progress.position);
        }
    }

    /// Commits, and sends a heartbeat. Returns the assignment if the response has one. A fenced
    /// member drops its partitions, and joins again with the next heartbeat.
    async fn beat/*>heartbeat*/(&mut self) -> Result<Option<Vec<TopicPartition>>, Failure> {
        self.commit().await?;
        let owned = self.owned();
        let request = self
            .client
            .group_heartbeat(&self.group, &self.member, &self.topics, &owned);
        match request.await {
            Ok(response) => {
                self.next_beat = Instant::now() + response.interval;
                self.member.epoch = response.epoch;
                Ok(response.assigned)
            }
            Err(error) if is_lost(&error) => {
                self.consumer = None;
                self.places.clear();
                self.member.epoch = JOIN_EPOCH;
                Ok(None)
            }
            Err(error) if error.is_retriable() => {
                self.next_beat = Instant::now() + self.client.options().backoff_max;
                Ok(None)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Returns whether `assigned` differs from the current assignment, or its consumer was dropped.
    fn is_news/*>needs_new_consumer*/(&self, assigned: &[TopicPartition]) -> bool {
        let metadata = self.client.known();
        let is_retained = |p: &TopicPartition| self.places.get(p).is_some_and(|progress| progress.is_in(p, &metadata));
        let is_unchanged = assigned.len() == self.places.len() && assigned.iter().all(is_retained);
        !is_unchanged || self.consumer.is_none() && !assigned.is_empty()
    }

    /// Returns the owned partitions by topic id, for a heartbeat.
    fn owned/*>owned_partitions*/(&self) -> Vec<(TopicId, Vec<i32>)> {
        let mut topics: BTreeMap<TopicId, Vec<i32>> = BTreeMap::new();
        for (partition, progress) in &self.places {
            let indexes = topics.entry(progress.topic).or_default();
            indexes.push(partition.partition.0);
        }
        topics.into_iter().collect()
    }

    /// Starts to consume `assigned`: retained partitions from their position, and new ones from the
    /// group's committed offset. The state changes only after all requests have succeeded.
    async fn take/*>apply_assignment*/(&mut self, assigned: Vec<TopicPartition>) -> Result<(), Failure> {
        if assigned.is_empty() {
            self.consumer = None;
            self.places.clear();
            return Ok(());
        }
        let committed = self.client.committed(&self.group).await?;
        let metadata = self.client.known();
        let mut starts = Vec::with_capacity(assigned.len());
        for partition in assigned {
            let progress = self.places.get(&partition);
            let retained = progress.filter(|progress| progress.is_in(&partition, &metadata));
            let offset = retained.map(|progress| progress.position);
            let start = match offset.or_else(|| committed.get(&partition).copied()) {
                Some(offset) => Start::Offset(offset),
                None => self.first,
            };
            starts.push(Assignment { partition, start });
        }
        let partitions: Vec<_> = starts.iter().map(|start| start.partition.clone()).collect();
        let consumer = Consumer::assign(&self.client, self.options.clone(), starts).await?;
        let with_progress = |partition: TopicPartition| {
            let topic = metadata.topics.get(&partition.topic);
            let progress = Place {
                topic: topic.map_or(TopicId::ZERO, |topic| topic.id),
                position: consumer.position(&partition).unwrap_or_default(),
                committed: committed.get(&partition).copied(),
            };
            (partition, progress)
        };
        self.places = partitions.into_iter().map(with_progress).collect();
        self.consumer = Some(consumer);
        Ok(())
    }

    /// Commits the position in each partition where it differs from the committed offset.
    ///
    /// That includes partitions that had no records yet, so that their next reader continues there.
    /// An offset counts as committed once it is acknowledged. If this member was fenced, another
    /// one reads its records again.
    async fn commit(&mut self) -> Result<(), Failure> {
        let mut partitions = self.places.values();
        if partitions.all(|progress| progress.committed == Some(progress.position)) {
            return Ok(());
        }
        // Refresh the topic ids first, because a commit identifies topics by name. A recreated
        // topic would get an offset of the old one, and the group would skip the records before it.
        let names: Vec<&str> = self.topics.iter().map(String::as_str).collect();
        self.client.metadata(TopicFilter::Named(&names)).await?;
        let metadata = self.client.known();
        let uncommitted = self.places.iter().filter(|(partition, progress)| {
            progress.committed != Some(progress.position) && progress.is_in(partition, &metadata)
        });
        let offsets: Vec<_> = uncommitted.map(|(p, progress)| (p.clone(), progress.position)).collect();
        if offsets.is_empty() {
            return Ok(());
        }
        let sent: BTreeMap<_, _> = offsets.iter().cloned().collect();
        let request = self
            .client
            .commit_offsets(&self.group, Some(&self.member), offsets);
        for (partition, outcome) in request.await? {
            match outcome {
                Ok(()) => {
                    if let Some(progress) = self.places.get_mut(&partition) {
                        progress.committed = sent.get(&partition).copied();
                    }
                }
                Err(error) if is_lost(&error) || is_deleted(&error) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Commits the positions, and leaves the group.
    pub(super) async fn leave(mut self) -> Result<(), Failure> {
        let commit_result = self.commit().await;
        self.member.epoch = LEAVE_EPOCH;
        let request = self
            .client
            .group_heartbeat(&self.group, &self.member, &self.topics, &[]);
        // If this request is lost, the group drops the member when its session times out.
        drop(request.await);
        commit_result
    }

    /// Fetches the topics' metadata, so that their ids are known before an assignment refers to
    /// them.
    pub(super) async fn learn/*>load_topic_ids*/(&self) -> Result<(), Failure> {
        topics_named(&self.client, &self.topics).await?;
        Ok(())
    }
}

impl Place {
    /// Returns whether the partition's topic still has the id that it had when it was read.
    fn is_in/*>is_same_topic*/(&self, partition: &TopicPartition, metadata: &Metadata) -> bool {
        let topic = metadata.topics.get(&partition.topic);
        topic.is_some_and(|topic| topic.id == self.topic)
    }
}

/// Returns whether the coordinator has rejected this member's id or epoch.
fn is_lost/*>must_rejoin*/(error: &Error) -> bool {
    has_code(
        error,
        &[
            "UNKNOWN_MEMBER_ID",
            "FENCED_MEMBER_EPOCH",
            "STALE_MEMBER_EPOCH",
        ],
    )
}

/// Returns whether the topic no longer exists, so that its offsets need no commit.
fn is_deleted/*>is_topic_deleted*/(error: &Error) -> bool {
    has_code(error, &["UNKNOWN_TOPIC"])
}
