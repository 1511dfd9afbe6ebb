//! Delivers records to the application, and moves positions.
//!
//! A whole batch is decoded at once, into a reused queue. Taking a record from that queue needs no
//! map lookup.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use corelog_base::{Offset, PartitionIndex};

use super::buffered::Consumed;
use super::cursor::Cursor;
use super::message::Message;
use super::state::State;
use crate::counters::Count;
use crate::error::closed;
use crate::offsets::Position;
use crate::{Error, Kind, TopicPartition};

/// The decoded records of one batch that the application has not taken yet. The partition's cursor
/// is already past the batch.
pub(super) struct Current/*>CurrentBatch*/ {
    records: VecDeque<Consumed>,
    /// The batch's partition. Meaningless while `records` is empty.
    at/*>topic_partition*/: TopicPartition,
    /// The next offset for the application. Meaningless while `records` is empty.
    position: Offset,
}

/// The application's progress in one partition.
#[derive(Clone, Copy)]
pub(crate) struct Progress/*>ReadProgress*/ {
    /// The next offset for the application.
    pub position: Offset,
    /// The number of records that the application has received. Unlike the position, it is not
    /// changed by markers and seeks.
    pub delivered/*>records_delivered*/: u64,
}

impl Current {
    pub(super) fn new() -> Self {
        Self {
            records: VecDeque::new(),
            at: TopicPartition::new("", PartitionIndex(0)),
            position: Offset(0),
        }
    }

    pub(super) fn take_records(&mut self) -> Vec<Consumed> {
        std::mem::take(&mut self.records).into()
    }

    /// Takes the next record, and advances the position past it.
    #[inline]
    fn pop(&mut self) -> Option<Consumed> {
        let record = self.records.pop_front()?;
        self.position = record.offset.plus(1);
        Some(record)
    }

    /// Returns the application's progress in a partition: the cursor's, less the records that are
    /// still queued here.
    fn progress(&self, partition: &TopicPartition, cursor: &Cursor) -> Progress {
        let (position, queued) = if !self.records.is_empty() && self.at == *partition {
            (self.position, self.records.len() as u64)
        } else {
            (cursor.position, 0)
        };
        Progress {
            position,
            delivered: cursor.decoded - queued,
        }
    }
}

impl State {
    /// Polls for the next record, and decodes another batch if the current one is used up.
    #[inline]
    pub(super) fn poll_record(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Result<Consumed, Error>> {
        loop {
            if let Some(record) = self.current.pop() {
                return Poll::Ready(Ok(record));
            }
            ready!(self.poll_batch(context))?;
        }
    }

    /// Takes the next record of the current batch, if one is left.
    #[inline]
    pub(crate) fn pop_message(&mut self) -> Option<Message> {
        let record = self.current.pop()?;
        let topic = Arc::clone(&self.current.at.topic);
        Some(Message { topic, record })
    }

    /// Takes all remaining records of the current batch.
    pub(crate) fn take_messages(&mut self) -> Vec<Message> {
        let topic = &self.current.at.topic;
        let message = |record| Message {
            topic: Arc::clone(topic),
            record,
        };
        self.current.records.drain(..).map(message).collect()
    }

    /// Decodes buffered batches and handles events until the current batch has a record.
    pub(crate) fn poll_batch(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Error>> {
        while self.current.records.is_empty() {
            if !self.read_buffered()? {
                let event = ready!(self.inbox.events.poll_recv(context));
                self.take(event.ok_or_else(closed)?)?;
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Decodes the next buffered batch, or returns the credit of a used-up frame. Returns false if
    /// nothing is buffered.
    fn read_buffered/*>decode_buffered*/(&mut self) -> Result<bool, Error> {
        let Some(first) = self.buffered.front_mut() else {
            return Ok(false);
        };
        let cursor = self.cursors.get_mut(&first.at);
        let cursor = cursor.expect("a partition's batches are discarded with its cursor");
        let from = cursor.position;
        let limit = self.options.decompressed_bytes_max;
        match first.next(from, limit, &mut self.current.records) {
            Ok(Some(next)) => {
                cursor.position = if self.options.aligns_to_transactions {
                    first.pass_markers(next, limit)
                } else {
                    next
                };
                let count = self.current.records.len() as u64;
                cursor.decoded += count;
                self.client.count(Count::RecordsReceived, count);
                self.current.position = from;
                if self.current.at != first.at {
                    self.current.at = first.at.clone();
                }
            }
            Ok(None) => {
                let leader = first.leader;
                let credit_bytes = first.held;
                self.buffered.pop_front();
                if let Some(subscription) = self.subscriptions.get_mut(&leader) {
                    subscription.give_back(credit_bytes)?;
                }
            }
            // The position stays before the bad batch, so the error repeats until the application
            // seeks.
            Err(mut error) => {
                let partition = first.at.clone();
                self.current.records.clear();
                self.discard(&partition);
                self.attach();
                error.context = format!("{} of {partition} at offset {from}", error.context);
                return Err(error);
            }
        }
        Ok(true)
    }

    /// Drops a partition's records that were fetched and not delivered, and detaches the partition
    /// from its subscription.
    pub(super) fn discard/*>discard_fetched*/(&mut self, partition: &TopicPartition) {
        let Some(cursor) = self.cursors.get_mut(partition) else {
            return;
        };
        let progress = self.current.progress(partition, cursor);
        cursor.seek(progress.position);
        cursor.decoded = progress.delivered;
        if self.current.at == *partition {
            self.current.records.clear();
        }
        // Cancel the subscriptions of these leaders. Their replacements start with the credit that
        // becomes free here.
        let discarded = self.buffered.iter().filter(|batches| batches.at == *partition);
        let leaders: Vec<_> = discarded.map(|batches| batches.leader).chain(cursor.leader.take()).collect();
        self.buffered.retain(|batches| batches.at != *partition);
        leaders
            .into_iter()
            .for_each(|leader| self.interrupt(leader));
    }

    /// Discards a partition's fetched records, and moves its cursor to an offset.
    pub(crate) fn move_to/*>set_position*/(&mut self, partition: &TopicPartition, to: Offset) {
        self.discard(partition);
        if let Some(cursor) = self.cursors.get_mut(partition) {
            cursor.seek(to);
        }
    }

    /// Discards a partition's fetched records, and moves back to its committed offset. See
    /// [`Cursor::rewind`].
    pub(crate) fn rewind(&mut self, partition: &TopicPartition, committed: Offset, records_covered: u64) {
        self.discard(partition);
        if let Some(cursor) = self.cursors.get_mut(partition) {
            cursor.rewind(committed, records_covered);
        }
    }

    /// Resolves `to` to an offset, and continues the partition there.
    pub(crate) async fn seek(&mut self, topic_partition: &TopicPartition, to: Position) -> Result<(), Error> {
        let positions = BTreeMap::from([(topic_partition.partition, to)]);
        self.seek_topic(&topic_partition.topic, &positions).await
    }

    /// Resolves the positions to offsets, and continues these partitions there. After an error,
    /// none has moved.
    pub(super) async fn seek_topic(
        &mut self,
        topic: &Arc<str>,
        positions: &BTreeMap<PartitionIndex, Position>,
    ) -> Result<(), Error> {
        for partition in positions.keys() {
            self.check_read(&[TopicPartition::new(Arc::clone(topic), *partition)])?;
        }
        let isolation = self.options.lookup_isolation();
        let offsets = self
            .client
            .offsets_under(topic, positions, isolation)
            .await?;
        for (partition, offset) in offsets {
            self.move_to(&TopicPartition::new(Arc::clone(topic), partition), offset);
        }
        self.attach();
        Ok(())
    }

    pub(crate) fn pause(&mut self, partitions: &[TopicPartition]) -> Result<(), Error> {
        self.set_paused(partitions, true)
    }

    pub(crate) fn resume(&mut self, partitions: &[TopicPartition]) -> Result<(), Error> {
        self.set_paused(partitions, false)
    }

    /// Pauses or resumes partitions, and updates the subscriptions.
    fn set_paused(&mut self, partitions: &[TopicPartition], is_paused: bool) -> Result<(), Error> {
        self.check_read(partitions)?;
        for partition in partitions {
            if let Some(cursor) = self
                .cursors
                .get_mut(partition)
                .filter(|c| c.is_paused != is_paused)
            {
                cursor.is_paused = is_paused;
                self.discard(partition);
            }
        }
        self.attach();
        Ok(())
    }

    /// Returns an `Invalid` error if this consumer doesn't read one of the partitions.
    fn check_read/*>check_assigned*/(&self, partitions: &[TopicPartition]) -> Result<(), Error> {
        let unassigned = partitions.iter().find(|partition| !self.cursors.contains_key(*partition));
        unassigned.map_or(Ok(()), |partition| Err(not_read(partition)))
    }

    /// Returns the application's progress in a partition, or `None` if the partition is not read.
    pub(crate) fn progress(&self, partition: &TopicPartition) -> Option<Progress> {
        Some(self.current.progress(partition, self.cursors.get(partition)?))
    }

    /// Returns the offset of the next record that the application will get from a partition.
    pub(crate) fn position(&self, partition: &TopicPartition) -> Option<Offset> {
        Some(self.progress(partition)?.position)
    }

    pub(crate) fn positions(&self) -> impl Iterator<Item = (TopicPartition, Offset)> {
        let cursors = self.cursors.iter();
        cursors.map(move |(partition, cursor)| (partition.clone(), self.current.progress(partition, cursor).position))
    }

    pub(crate) fn high_watermark(&self, partition: &TopicPartition) -> Option<Offset> {
        self.cursors.get(partition)?.high_watermark
    }
}

/// Returns the error for a partition that this consumer doesn't read.
pub(crate) fn not_read/*>not_assigned_error*/(partition: &TopicPartition) -> Error {
    let context = format!("partition {partition} is not read by this consumer");
    Error::new(Kind::Invalid, context)
}
