//! Handles requests on the core that owns their partitions. Each item goes to its replica, and one
//! reply is sent once all items have an outcome.

use corelog_base::{GroupId, LeaderEpoch, LogIndex, Monotonic, NodeId, Offset, TimestampMs};
use corelog_cluster::Durability;
use corelog_coordinator::transactions::TxnRequest;
use corelog_coordinator::{CoordinatorRequest, ProducerIdAndEpoch, groups};
use corelog_partition::AppendOrigin;
use corelog_tier::{LowDiskRequest, OwnerCheck};

use super::shard::Shard;
use crate::api::items::{ListOffsetItem, MarkerItem, TrimItem};
use crate::api::{Acks, PartitionSize, ProducedBatch, ReplicaInspection};
use crate::remote::ConditionalAppend;
use crate::remote::SegmentRequest;
use crate::repair::{force, scrub};
use crate::replica::{Appender, BatchAppend, ReplicaEvent, ReplicaReader, low_disk};
use crate::step::effects::Effects;
use crate::step::job::{Job, ListOffsetsJob, OffsetLookup, ServeSegmentJob};
use crate::step::message::{
    ReplyTo, ShardCoordinatorRequest, ShardMirrorRequest, ShardProduceRequest, ShardReply,
    ShardRequest,
};
use crate::step::open_requests::RequestItemId;
use crate::{Error, Outcomes, Result};

impl Shard {
    /// Handles a request from a listener of any core. The reply is sent at once, or when the
    /// request's work has finished.
    pub(crate) fn handle_request(
        &mut self,
        reply_to: ReplyTo,
        request: ShardRequest,
        effects: &mut Effects,
    ) {
        let reply = match request {
            ShardRequest::Produce(request) => return self.produce(reply_to, request, effects),
            ShardRequest::Mirror(request) => {
                return self.append_mirrored(reply_to, request, effects);
            }
            ShardRequest::AppendIfUnchanged(append, wait) => {
                return self.append_if_unchanged(reply_to, *append, wait, effects);
            }
            ShardRequest::Fetch(request) => return self.handle_fetch(reply_to, request, effects),
            ShardRequest::ListOffsets(items) => {
                return self.list_offsets(reply_to, &items, effects);
            }
            ShardRequest::Trim(items) => return self.delete_records(reply_to, items, effects),
            ShardRequest::WriteMarkers(items) => {
                return self.write_markers(reply_to, items, effects);
            }
            ShardRequest::Admin(request) => {
                return self.handle_admin_request(reply_to, request, effects);
            }
            ShardRequest::Coordinate(request) => {
                return self.coordinate(reply_to, request, effects);
            }
            ShardRequest::Segment(group, part) => {
                return serve_segment(reply_to, group, part, effects);
            }
            ShardRequest::AwaitMetadata(index, deadline) => {
                return self.await_metadata(reply_to, index, deadline, effects);
            }
            ShardRequest::EpochEnds(items) => ShardReply::EpochEnds(self.query_each(
                &items,
                |item| item.group,
                |reader, item| reader.epoch_end(item),
            )),
            ShardRequest::TransactionStatuses(items) => {
                ShardReply::TransactionStatuses(self.query_each(
                    &items,
                    |item| item.group,
                    |reader, item| reader.transaction_status(item),
                ))
            }
            ShardRequest::DescribeProducers(groups) => ShardReply::DescribeProducers(
                self.query_each(&groups, |group| *group, |reader, _| reader.producers()),
            ),
            ShardRequest::MirrorStatuses(groups) => ShardReply::MirrorStatuses(self.query_each(
                &groups,
                |group| *group,
                |reader, _| reader.mirror_status(),
            )),
            ShardRequest::ConfirmReceipt => ShardReply::Received,
            ShardRequest::Witness(lost) => {
                ShardReply::Witness(self.view().build_witness_report(&lost))
            }
            ShardRequest::LowDisk(request) => self.handle_low_disk(request, effects),
            ShardRequest::PartitionSizes => ShardReply::PartitionSizes(self.partition_sizes()),
            ShardRequest::Health => return effects.jobs.push(Job::ReportHealth(reply_to)),
            ShardRequest::TierStatus => return effects.jobs.push(Job::ReportTierStatus(reply_to)),
            ShardRequest::TierCheck(check) => {
                return effects.jobs.push(Job::CheckTier(check, reply_to));
            }
            ShardRequest::Quorum => ShardReply::Quorum(self.describe_quorum()),
            ShardRequest::TierOwnership(check) => self.tier_ownership(check.as_deref()),
            ShardRequest::RemainingReplica(group) => ShardReply::RemainingReplica(
                force::remaining_replica(&self.view(), &self.env.log, group),
            ),
            ShardRequest::Inspect(group, inspection) => {
                return self.inspect_replica(reply_to, group, inspection, effects);
            }
        };

        effects.reply(reply_to, reply);
    }

    fn inspect_replica(
        &mut self,
        reply_to: ReplyTo,
        group: GroupId,
        inspection: ReplicaInspection,
        effects: &mut Effects,
    ) {
        self.run_repair_step(effects, |cx| {
            scrub::handle_inspection(cx, reply_to, group, inspection)
        });
    }

    /// Handles the metadata core's request about a low disk.
    fn handle_low_disk(&mut self, request: LowDiskRequest, effects: &mut Effects) -> ShardReply {
        let segments = match request {
            LowDiskRequest::Report { prefix_use, bytes } => {
                self.env.prefix_use = prefix_use;
                low_disk::droppable_segments(&self.replicas, &self.env, bytes)
            }
            LowDiskRequest::Drop(ends) => {
                low_disk::roll_chosen_segments(&self.env, &ends);
                self.request_early_drops(self.env.node, &ends, effects);
                Vec::new()
            }
        };

        ShardReply::LowDisk(Box::new(low_disk::space_report(&self.env.log, segments)))
    }

    /// Passes the requests of `node` to those of the partitions that this core leads.
    pub(crate) fn request_early_drops(
        &mut self,
        node: NodeId,
        ends: &[(GroupId, Offset)],
        effects: &mut Effects,
    ) {
        for &(group, end) in ends {
            self.with_replica(group, effects, |replica, cx| {
                replica.request_early_drop(node, end, cx.env.now());
            });
        }
    }

    /// Records a check of the owner tokens, if any, and returns the node's ownership after it.
    fn tier_ownership(&mut self, check: Option<&OwnerCheck>) -> ShardReply {
        if let Some(check) = check {
            self.tier_owner.record_check(check);
        }
        ShardReply::TierOwnership(self.tier_owner.ownership())
    }

    /// Passes a wait for the metadata log's `index` to the controller, which sends the reply.
    fn await_metadata(
        &mut self,
        reply_to: ReplyTo,
        index: LogIndex,
        deadline: Monotonic,
        effects: &mut Effects,
    ) {
        let Some(controller) = &mut self.controller else {
            unreachable!("only the metadata core receives this request");
        };
        controller.wait_for_index(reply_to, index, deadline, effects);
    }

    /// Runs a read-only `query` on the replica of each item, and returns one outcome per item.
    fn query_each<I, T>(
        &self,
        items: &[I],
        group_of: impl Fn(&I) -> GroupId,
        query: impl Fn(ReplicaReader<'_>, &I) -> Result<T>,
    ) -> Outcomes<T> {
        items.iter().map(|item| query(self.reader(group_of(item))?, item)).collect()
    }

    /// Appends each batch of a produce request to its replica. The reply is sent once all batches
    /// have an outcome.
    fn produce(&mut self, reply_to: ReplyTo, request: ShardProduceRequest, effects: &mut Effects) {
        let request_id = self.waiting.produces.open(reply_to, item_count(&request.items));
        self.waiting.produces.set_wait(request_id, request.wait);

        if let Some(timing) = request.timing
            && let Some(first) = request.items.first()
        {
            self.meter.start_probe(first.group, timing);
        }

        for (index, item) in (0u32..).zip(request.items) {
            let append = BatchAppend {
                appender: Appender::Produce(RequestItemId::new(request_id, index)),
                origin: AppendOrigin::Client(item.verified),
                header: item.header,
                batch: item.batch,
                needs_min_isr: request.acks == Acks::InSync,
            };
            self.append(item.group, append, effects);
        }
    }

    /// Appends a batch if the log is as its writer has read it. A recovered log may end at the
    /// same offset with other records, so the offset alone is not enough.
    fn append_if_unchanged(
        &mut self,
        reply_to: ReplyTo,
        request: ConditionalAppend,
        wait: std::ops::Range<corelog_base::Monotonic>,
        effects: &mut Effects,
    ) {
        let request_id = self.waiting.produces.open(reply_to, 1);
        self.waiting.produces.set_wait(request_id, wait);
        let item = RequestItemId::new(request_id, 0);

        // Without the replica or its topic, the append itself reports the error.
        let image = self.image();
        let replica = self.replicas.get(&request.group);
        let topic = replica.and_then(|replica| image.topic(replica.assignment.key.topic));
        if topic.is_some_and(|topic| image.log_generation(topic) != request.generation) {
            return self.waiting.complete_batch(item, Err(Error::SequenceGap), effects);
        }

        let append = BatchAppend {
            appender: Appender::Produce(item),
            origin: AppendOrigin::Conditional,
            header: request.header,
            batch: request.batch,
            needs_min_isr: true,
        };
        self.append(request.group, append, effects);
    }

    /// Appends batches that a mirror has copied from another cluster. The reply is sent once all
    /// batches have an outcome.
    fn append_mirrored(
        &mut self,
        reply_to: ReplyTo,
        request: ShardMirrorRequest,
        effects: &mut Effects,
    ) {
        let outcome_count: usize = request.items.iter().map(|(_, part)| part.outcome_count()).sum();
        let outcome_count =
            u32::try_from(outcome_count).expect("a request's batches fit its frame");
        let request_id = self.waiting.produces.open(reply_to, outcome_count);
        self.waiting.produces.set_wait(request_id, request.wait);

        let mut items = (0..outcome_count).map(|index| RequestItemId::new(request_id, index));
        for (group, mut part) in request.items {
            let part_items = items.by_ref().take(part.outcome_count());
            let ends = self.with_replica(group, effects, |replica, cx| {
                replica.admit_mirrored(&request.holder, &mut part, cx)
            });
            let ends = ends.unwrap_or_else(|| Err(self.no_replica_error(group)));

            // Nothing is appended for this partition, so its outcome is known now.
            if ends.is_err() || part.batches.is_empty() {
                let outcome = ends.map(|ends| ProducedBatch {
                    base_offset: ends.end,
                    log_start: ends.log_start,
                    append_time: TimestampMs::NONE,
                });
                for item in part_items {
                    self.waiting.complete_batch(item, outcome.clone(), effects);
                }
                continue;
            }

            let generation = part.generation;
            for (item, (header, batch)) in part_items.zip(part.batches) {
                let append = BatchAppend {
                    appender: Appender::Produce(item),
                    origin: AppendOrigin::Mirror { generation },
                    header,
                    batch,
                    needs_min_isr: true,
                };
                self.append(group, append, effects);
            }
        }
    }

    /// Passes a request to the coordinator of its partition.
    fn coordinate(
        &mut self,
        reply_to: ReplyTo,
        request: ShardCoordinatorRequest,
        effects: &mut Effects,
    ) {
        let ShardCoordinatorRequest { group, request, verified } = request;

        let capacity = if request.is_read_only() {
            Ok(())
        } else if let CoordinatorRequest::Transaction(TxnRequest::AddPartitions(_)) = &request {
            // The disk's reserve may end a transaction, but not begin one.
            self.check_capacity(group, effects)
        } else {
            self.check_coordinator_capacity(group, effects)
        };

        if let Some(producer) = transactional_producer(&request)
            && self.coordinators.is_loaded(group)
            && let Some(replica) = self.replicas.get(&group)
            && let Err(refusal) = replica.check_transactional_offsets(producer, verified)
        {
            return effects.reply(reply_to, ShardReply::CoordinatorResult(Err(refusal)));
        }

        let delivered = self.with_coordinator(group, effects, |hosted, cx| {
            hosted.handle_request(request, reply_to, capacity, cx);
        });
        if delivered.is_none() {
            let refusal = Err(corelog_coordinator::Error::NotCoordinator);
            effects.reply(reply_to, ShardReply::CoordinatorResult(refusal));
        }
    }

    /// Appends transaction markers. The reply is sent once they are committed and flushed, whatever
    /// the durability of their partitions.
    fn write_markers(&mut self, reply_to: ReplyTo, items: Vec<MarkerItem>, effects: &mut Effects) {
        let request_id = self.waiting.produces.open(reply_to, item_count(&items));

        let is_flushed_at_commit = items.iter().all(|item| {
            let replica = self.replicas.get(&item.group);
            replica.is_none_or(|replica| replica.assignment.settings.durability == Durability::Disk)
        });

        for (index, item) in (0u32..).zip(items) {
            let item_id = RequestItemId::new(request_id, index);
            let appender = if is_flushed_at_commit {
                Appender::Produce(item_id)
            } else {
                Appender::Marker(item_id)
            };

            if self.lacks_coordinator(item.group) {
                // The transaction's offsets may still be on their way into the partition's new log,
                // and the marker must not precede them. The sender retries.
                let error =
                    Error::NotLeader { leader: None, epoch: self.leadership(item.group).epoch };
                let event = ReplicaEvent::Appended(appender, Err(error));
                self.handle_replica_event(item.group, event, effects);
                continue;
            }

            let ended = self.with_replica(item.group, effects, |replica, cx| {
                replica.append_marker(&item, appender, cx)
            });
            if ended.is_none() {
                let error = self.no_replica_error(item.group);
                let event = ReplicaEvent::Appended(appender, Err(error));
                self.handle_replica_event(item.group, event, effects);
            }
        }
    }

    /// Handles DeleteRecords: advances the log start of each partition. The reply is sent once the
    /// new starts are flushed.
    fn delete_records(&mut self, reply_to: ReplyTo, items: Vec<TrimItem>, effects: &mut Effects) {
        let request_id = self.waiting.trims.open(reply_to, item_count(&items));

        for (index, item) in (0u32..).zip(items) {
            let item_id = RequestItemId::new(request_id, index);
            let accepted = self.with_replica(item.group, effects, |replica, cx| {
                replica.delete_records(item_id, item.before, cx)
            });
            if accepted.is_none() {
                let error = self.no_replica_error(item.group);
                let event = ReplicaEvent::Trimmed(item_id, Err(error));
                self.handle_replica_event(item.group, event, effects);
            }
        }
    }

    /// Handles ListOffsets. Replies at once if all offsets are known in memory, and otherwise
    /// queues a job for the lookups.
    fn list_offsets(&self, reply_to: ReplyTo, items: &[ListOffsetItem], effects: &mut Effects) {
        let mut lookups = Vec::with_capacity(items.len());
        for item in items {
            let lookup = self.reader(item.group).and_then(|reader| reader.list_offset(item));
            lookups.push(lookup.unwrap_or_else(|error| OffsetLookup::Done(Err(error))));
        }

        let is_done = lookups.iter().all(|lookup| matches!(lookup, OffsetLookup::Done(_)));
        if is_done {
            let outcomes = lookups.into_iter().map(OffsetLookup::into_result).collect();
            return effects.reply(reply_to, ShardReply::ListOffsets(outcomes));
        }

        effects.jobs.push(Job::ListOffsets(ListOffsetsJob { reply_to, lookups }));
    }

    /// Returns the leader epoch of the record at `offset`, or `UNKNOWN`. Used for offsets that were
    /// looked up on disk.
    pub(crate) fn epoch_at(&self, group: GroupId, offset: Offset) -> LeaderEpoch {
        self.replicas
            .get(&group)
            .and_then(|replica| replica.partition().epochs().epoch_at(offset))
            .unwrap_or(LeaderEpoch::UNKNOWN)
    }

    /// Returns the log size of each replica on this core.
    fn partition_sizes(&self) -> Vec<PartitionSize> {
        let log = &self.env.log;
        self.replicas
            .iter()
            .map(|(group, replica)| PartitionSize {
                key: replica.assignment.key,
                bytes: log.group_stats(*group).map_or(0, |stats| stats.bytes),
            })
            .collect()
    }
}

/// Starts the job that reads a part of a replica's files, and sends the reply.
fn serve_segment(
    reply_to: ReplyTo,
    group: GroupId,
    request: SegmentRequest,
    effects: &mut Effects,
) {
    effects.jobs.push(Job::ServeSegment(ServeSegmentJob { reply_to, group, request }));
}

fn item_count<T>(items: &[T]) -> u32 {
    u32::try_from(items.len()).expect("a request's items fit its frame")
}

/// Returns the producer of a transactional offset commit, or `None` for any other request.
fn transactional_producer(request: &CoordinatorRequest) -> Option<ProducerIdAndEpoch> {
    match request {
        CoordinatorRequest::Group(groups::GroupRequest::TransactionalCommit(commit)) => {
            Some(commit.producer)
        }
        _ => None,
    }
}
