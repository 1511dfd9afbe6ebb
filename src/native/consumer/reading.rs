//! Hands records out, and moves positions.
//!
//! A batch is decoded at once, into a queue that is used again. Taking a record from there touches no map.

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

/// The rest of the batch that is being read. Its cursor is behind it already.
pub(super) struct Current {
    records: VecDeque<Consumed>,
    /// This and `position` mean nothing without records.
    at: TopicPartition,
    position: Offset,
}

/// How far the application has come in a partition.
#[derive(Clone, Copy)]
pub(crate) struct Progress {
    /// The next offset for the application.
    pub position: Offset,
    /// How many records it was given. Unlike the position, markers and seeks don't change it.
    pub delivered: u64,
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

    #[inline]
    fn pop(&mut self) -> Option<Consumed> {
        let record = self.records.pop_front()?;
        self.position = record.offset.plus(1);
        Some(record)
    }

    fn progress(&self, at: &TopicPartition, cursor: &Cursor) -> Progress {
        let (position, left) = if !self.records.is_empty() && self.at == *at {
            (self.position, self.records.len() as u64)
        } else {
            (cursor.position, 0)
        };
        Progress {
            position,
            delivered: cursor.decoded - left,
        }
    }
}

impl State {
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

    /// The next record of the current batch.
    #[inline]
    pub(crate) fn pop_message(&mut self) -> Option<Message> {
        let record = self.current.pop()?;
        let topic = Arc::clone(&self.current.at.topic);
        Some(Message { topic, record })
    }

    /// The rest of the current batch.
    pub(crate) fn take_messages(&mut self) -> Vec<Message> {
        let topic = &self.current.at.topic;
        let message = |record| Message {
            topic: Arc::clone(topic),
            record,
        };
        self.current.records.drain(..).map(message).collect()
    }

    /// Ready once the current batch has a record.
    pub(crate) fn poll_batch(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Error>> {
        while self.current.records.is_empty() {
            if !self.read_buffered()? {
                let event = ready!(self.inbox.events.poll_recv(context));
                self.take(event.ok_or_else(closed)?)?;
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Reads the next batch that is buffered; false if none is.
    fn read_buffered(&mut self) -> Result<bool, Error> {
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
                let held = first.held;
                self.buffered.pop_front();
                if let Some(subscription) = self.subscriptions.get_mut(&leader) {
                    subscription.give_back(held)?;
                }
            }
            // It stays where it is, and says so again, until the caller seeks.
            Err(mut error) => {
                let at = first.at.clone();
                self.current.records.clear();
                self.discard(&at);
                self.attach();
                error.context = format!("{} of {at} at offset {from}", error.context);
                return Err(error);
            }
        }
        Ok(true)
    }

    /// Drops all that was fetched of a partition and not handed out, and takes it out of its subscription.
    pub(super) fn discard(&mut self, at: &TopicPartition) {
        let Some(cursor) = self.cursors.get_mut(at) else {
            return;
        };
        let progress = self.current.progress(at, cursor);
        cursor.seek(progress.position);
        cursor.decoded = progress.delivered;
        if self.current.at == *at {
            self.current.records.clear();
        }
        // The next subscription of each of these leaders has the room that becomes free.
        let gone = self.buffered.iter().filter(|b| b.at == *at);
        let leaders: Vec<_> = gone.map(|b| b.leader).chain(cursor.leader.take()).collect();
        self.buffered.retain(|b| b.at != *at);
        leaders
            .into_iter()
            .for_each(|leader| self.interrupt(leader));
    }

    pub(crate) fn move_to(&mut self, at: &TopicPartition, to: Offset) {
        self.discard(at);
        if let Some(cursor) = self.cursors.get_mut(at) {
            cursor.seek(to);
        }
    }

    /// See [`Cursor::rewind`].
    pub(crate) fn rewind(&mut self, at: &TopicPartition, committed: Offset, covered: u64) {
        self.discard(at);
        if let Some(cursor) = self.cursors.get_mut(at) {
            cursor.rewind(committed, covered);
        }
    }

    pub(crate) async fn seek(&mut self, at: &TopicPartition, to: Position) -> Result<(), Error> {
        let positions = BTreeMap::from([(at.partition, to)]);
        self.seek_topic(&at.topic, &positions).await
    }

    /// Moves all of these partitions, or none.
    pub(super) async fn seek_topic(
        &mut self,
        topic: &Arc<str>,
        positions: &BTreeMap<PartitionIndex, Position>,
    ) -> Result<(), Error> {
        for partition in positions.keys() {
            self.check_read(&[TopicPartition::new(Arc::clone(topic), *partition)])?;
        }
        let isolation = self.options.lookup_isolation();
        let found = self
            .client
            .offsets_under(topic, positions, isolation)
            .await?;
        for (partition, offset) in found {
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

    fn set_paused(&mut self, partitions: &[TopicPartition], is_paused: bool) -> Result<(), Error> {
        self.check_read(partitions)?;
        for at in partitions {
            if let Some(cursor) = self
                .cursors
                .get_mut(at)
                .filter(|c| c.is_paused != is_paused)
            {
                cursor.is_paused = is_paused;
                self.discard(at);
            }
        }
        self.attach();
        Ok(())
    }

    fn check_read(&self, partitions: &[TopicPartition]) -> Result<(), Error> {
        let other = partitions.iter().find(|at| !self.cursors.contains_key(*at));
        other.map_or(Ok(()), |at| Err(not_read(at)))
    }

    pub(crate) fn progress(&self, at: &TopicPartition) -> Option<Progress> {
        Some(self.current.progress(at, self.cursors.get(at)?))
    }

    pub(crate) fn position(&self, at: &TopicPartition) -> Option<Offset> {
        Some(self.progress(at)?.position)
    }

    pub(crate) fn positions(&self) -> impl Iterator<Item = (TopicPartition, Offset)> {
        let cursors = self.cursors.iter();
        cursors.map(move |(at, cursor)| (at.clone(), self.current.progress(at, cursor).position))
    }

    pub(crate) fn high_watermark(&self, at: &TopicPartition) -> Option<Offset> {
        self.cursors.get(at)?.high_watermark
    }
}

pub(crate) fn not_read(at: &TopicPartition) -> Error {
    let context = format!("partition {at} is not read by this consumer");
    Error::new(Kind::Invalid, context)
}
