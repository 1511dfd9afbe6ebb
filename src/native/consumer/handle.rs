//! The handle, which is a stream.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use corelog_base::{Offset, PartitionIndex};
use futures_core::Stream;

use super::buffered::Consumed;
use super::state::State;
use crate::offsets::Position;
use crate::{Error, TopicPartition};

/// Reads partitions of one topic, as a stream without an end. Records of a partition come in its
/// order.
///
/// After an error the stream goes on: what may pass is tried again, from the next record on. Errors
/// that are not told again and again, such as an unknown topic, come once in
/// [`crate::Builder::retry_for`].
///
/// Records of transactions come when they are written, or once they are committed, see
/// [`crate::Isolation`]; the marks that end transactions do not come.
pub struct Consumer {
    state: State,
    topic: Arc<str>,
}

impl Consumer {
    pub(super) fn new(state: State, topic: Arc<str>) -> Self {
        Self { state, topic }
    }

    fn at(&self, partition: PartitionIndex) -> TopicPartition {
        TopicPartition::new(Arc::clone(&self.topic), partition)
    }

    /// The next record; waits for it.
    ///
    /// # Cancel safety
    /// Safe: a cancelled call has taken no record.
    ///
    /// # Errors
    /// See [`Consumer`]: the next call goes on.
    pub async fn next(&mut self) -> Result<Consumed, Error> {
        std::future::poll_fn(|context| self.state.poll_record(context)).await
    }

    /// The next record's batch, or what is left of it: at least one record.
    ///
    /// # Cancel safety
    /// Safe: a cancelled call has taken no record.
    ///
    /// # Errors
    /// See [`Consumer::next`].
    pub async fn next_batch(&mut self) -> Result<Vec<Consumed>, Error> {
        std::future::poll_fn(|context| self.state.poll_batch(context)).await?;
        Ok(self.state.current.take_records())
    }

    /// The offset of the next record of a partition; none if it is not read. What an application
    /// stores to go on later.
    pub fn position(&self, partition: PartitionIndex) -> Option<Offset> {
        self.state.position(&self.at(partition))
    }

    /// The positions in all partitions that are read; see
    /// [`crate::ConsumerBuilder::positions`].
    pub fn positions(&self) -> BTreeMap<PartitionIndex, Offset> {
        let positions = self.state.positions();
        positions
            .map(|(at, offset)| (at.partition, offset))
            .collect()
    }

    /// The offset behind the last record that may be read, as of the partition's last records to
    /// come; none before the first.
    pub fn high_watermark(&self, partition: PartitionIndex) -> Option<Offset> {
        self.state.high_watermark(&self.at(partition))
    }

    /// The offset of the first record that is kept, likewise.
    pub fn log_start(&self, partition: PartitionIndex) -> Option<Offset> {
        self.state.cursors.get(&self.at(partition))?.log_start
    }

    /// Goes on elsewhere in one partition.
    ///
    /// # Cancel safety
    /// Safe: a cancelled call has moved nothing.
    ///
    /// # Errors
    /// `Invalid` for a partition that is not read; those of [`crate::Client::offsets`].
    pub async fn seek(&mut self, partition: PartitionIndex, to: Position) -> Result<(), Error> {
        self.seek_all(BTreeMap::from([(partition, to)])).await
    }

    /// Goes on elsewhere in some partitions.
    ///
    /// # Cancel safety
    /// Safe: a cancelled call has moved nothing.
    ///
    /// # Errors
    /// As [`Consumer::seek`]: then nothing has changed.
    pub async fn seek_all(
        &mut self,
        positions: BTreeMap<PartitionIndex, Position>,
    ) -> Result<(), Error> {
        self.state.seek_topic(&self.topic, &positions).await
    }
}

impl Stream for Consumer {
    type Item = Result<Consumed, Error>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut().state.poll_record(context).map(Some)
    }
}
