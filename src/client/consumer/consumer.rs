//! The [`Consumer`], which reads assigned partitions without a consumer group.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use corelog_base::{NodeId, Offset, PartitionIndex};
use corelog_record::Aborted;
use corelog_wire::kafka::{ErrorCode, FetchResponse, PartitionData};
use tokio::task::JoinSet;

use crate::routing::backoff::Backoff;
use super::cursor::Cursor;
use crate::error::check;
use super::fetch_request::fetch;
use super::fetched_batches::{ConsumedRecord, Fetched};
use crate::routing::pool::Pool;
use super::raw_fetch::aborted_of;
use crate::routing::leader_calls;
use crate::{
    Assignment, Client, ConsumerOptions, Error, FoundOffset, Kind, OffsetAt, OutOfRange, Reply,
    Start, TopicFilter, TopicPartition,
};

/// The result of one fetch request to one broker.
struct Done/*>FinishedFetch*/ {
    node: NodeId,
    /// The requested partitions, each with its fetch offset.
    asked/*>requested*/: Vec<(Arc<TopicPartition>, Offset)>,
    result: Result<Reply, Error>,
}

/// Reads assigned partitions, with one fetch in flight per leader. Responses are buffered up to a
/// limit, and decompressed batch by batch.
#[derive(Debug)]
pub struct Consumer {
    client: Client,
    options: ConsumerOptions,
    /// The consumer's own connections, so that no other request waits behind a long poll.
    pool: Arc<Pool>,
    cursors: BTreeMap<Arc<TopicPartition>, Cursor>,
    /// The fetch requests in flight.
    requests/*>fetches*/: JoinSet<Done>,
    /// The brokers that have a fetch in flight.
    busy/*>busy_brokers*/: BTreeSet<NodeId>,
    /// The fetched batches that `poll` has not returned yet, oldest first.
    buffered: VecDeque<Fetched>,
    buffered_bytes: usize,
    /// A counter that rotates the partitions in each request, so that full responses starve none.
    turn/*>rotation*/: usize,
    /// The back-off of the current run of retriable errors. A response without errors clears it.
    trouble/*>backoff*/: Option<Backoff>,
}

impl Consumer {
    /// Creates a consumer of these partitions, and looks up their start offsets.
    ///
    /// # Errors
    /// `Invalid` if `assignments` is empty. Otherwise the error of a look-up, as for a partition
    /// that doesn't exist.
    pub async fn assign(
        client: &Client,
        options: ConsumerOptions,
        assignments: Vec<Assignment>,
    ) -> Result<Self, Error> {
        if assignments.is_empty() {
            return Err(Error::new(Kind::Invalid, "no partition was assigned"));
        }
        let mut consumer = Self {
            client: client.clone(),
            options,
            pool: Arc::default(),
            cursors: BTreeMap::new(),
            requests: JoinSet::new(),
            busy: BTreeSet::new(),
            buffered: VecDeque::new(),
            buffered_bytes: 0,
            turn: 0,
            trouble: None,
        };
        for (partition, position) in consumer.resolve(assignments).await? {
            let partition = Arc::new(partition);
            let cursor = Cursor::new(Arc::clone(&partition), position);
            consumer.cursors.insert(partition, cursor);
        }
        Ok(consumer)
    }

    /// Converts the start of each assignment to an offset, with ListOffsets where necessary.
    async fn resolve/*>resolve_start_offsets*/(
        &self,
        assignments: Vec<Assignment>,
    ) -> Result<Vec<(TopicPartition, Offset)>, Error> {
        let mut resolved = Vec::with_capacity(assignments.len());
        let mut queries = Vec::new();
        for Assignment { partition, start } in assignments {
            match start {
                Start::Offset(offset) => resolved.push((partition, offset)),
                Start::Earliest => queries.push((partition, OffsetAt::Earliest)),
                Start::Latest => queries.push((partition, OffsetAt::Latest)),
                Start::Time(time) => queries.push((partition, OffsetAt::Time(time))),
            }
        }
        // A start by time falls back to the end if all records are older. Request the end first, so
        // that records that arrive between the two requests are not skipped.
        let timed = queries
            .iter()
            .filter(|(_, spec)| matches!(spec, OffsetAt::Time(_)));
        let timed = timed.map(|(partition, _)| (partition.clone(), OffsetAt::Latest));
        let mut ends = BTreeMap::new();
        for (partition, listed) in self.look_up(timed.collect()).await {
            ends.insert(partition, listed?.offset);
        }
        for (partition, listed) in self.look_up(queries).await {
            let end = ends.remove(&partition).flatten();
            resolved.push((partition, listed?.offset.or(end).unwrap_or_default()));
        }
        Ok(resolved)
    }

    /// Looks up offsets at this consumer's isolation level.
    async fn look_up/*>list_offsets*/(
        &self,
        queries: Vec<(TopicPartition, OffsetAt)>,
    ) -> Vec<(TopicPartition, Result<FoundOffset, Error>)> {
        self.client
            .list_offsets(queries, self.options.isolation)
            .await
    }

    /// Returns the next offset that `poll` will return or skip, if the partition is assigned.
    pub fn position(&self, partition: &TopicPartition) -> Option<Offset> {
        self.cursors.get(partition).map(|cursor| cursor.position)
    }

    /// Returns the partition's high watermark as of the last fetch response.
    pub fn high_watermark(&self, partition: &TopicPartition) -> Option<Offset> {
        self.cursors.get(partition)?.high_watermark
    }

    /// Returns the partition's last stable offset as of the last fetch response.
    pub fn last_stable(&self, partition: &TopicPartition) -> Option<Offset> {
        self.cursors.get(partition)?.last_stable
    }

    /// Returns the partition's log start offset as of the last fetch response.
    pub fn log_start(&self, partition: &TopicPartition) -> Option<Offset> {
        self.cursors.get(partition)?.log_start
    }

    /// Stops reading a partition, and drops its buffered records.
    pub fn unassign(&mut self, partition: &TopicPartition) {
        self.cursors.remove(partition);
        self.buffered
            .retain(|fetched| *fetched.partition != *partition);
        self.buffered_bytes = self.buffered.iter().map(Fetched::bytes).sum();
    }

    /// Returns the records of the next batch of any partition, in offset order. The result is empty
    /// if a response had no records. Positions may still have advanced.
    ///
    /// Cancel-safe: only records that were returned count as read.
    ///
    /// # Errors
    /// A corrupt batch, a broker's error that is not retriable, a position out of range with
    /// [`OutOfRange::Fail`], or retriable errors for longer than [`crate::Options::retry_for`].
    pub async fn poll(&mut self) -> Result<Vec<ConsumedRecord>, Error> {
        loop {
            if let Some(records) = self.next_buffered()? {
                return Ok(records);
            }
            if self.cursors.is_empty() {
                return Err(Error::new(
                    Kind::Invalid,
                    "no partition is assigned any more",
                ));
            }
            self.find_leaders().await?;
            self.ask();
            let Some(finished) = self.requests.join_next().await else {
                // Every partition is without a leader, or its broker cannot be reached.
                let code = ErrorCode::LEADER_NOT_AVAILABLE;
                self.pause(Error::broker(code, None, "no partition has a leader"))
                    .await?;
                continue;
            };
            let finished = finished.map_err(|error| Error::with(Kind::Closed, "fetch", error))?;
            let buffered_count = self.buffered.len();
            self.take(finished).await?;
            if self.buffered.len() == buffered_count {
                return Ok(Vec::new());
            }
        }
    }

    /// Decodes buffered batches until one has records for the caller, and advances the position.
    /// Returns `None` once the buffer is empty.
    fn next_buffered/*>next_buffered_records*/(&mut self) -> Result<Option<Vec<ConsumedRecord>>, Error> {
        while let Some(fetched) = self.buffered.front_mut() {
            let cursor = self.cursors.get_mut(&fetched.partition);
            let cursor = cursor.expect("only assigned partitions are buffered");
            let bytes_before = fetched.bytes();
            let batch = fetched.next(cursor.position, self.options.decompressed_bytes_max);
            self.buffered_bytes -= bytes_before - fetched.bytes();
            match batch {
                Ok(Some(batch)) => {
                    cursor.position = batch.next;
                    if !batch.records.is_empty() {
                        return Ok(Some(batch.records));
                    }
                }
                Ok(None) => self.drop_front(),
                Err(error) => {
                    let context = format!("{} at offset {}", cursor.partition, cursor.position);
                    // Drop the partition's buffered batches, so that the next poll fetches the
                    // unreadable batch again instead of skipping it.
                    cursor.fetch_from = cursor.position;
                    let partition = Arc::clone(&cursor.partition);
                    self.buffered
                        .retain(|fetched| fetched.partition != partition);
                    self.buffered_bytes = self.buffered.iter().map(Fetched::bytes).sum();
                    return Err(error.of(context));
                }
            }
        }
        Ok(None)
    }

    fn drop_front/*>drop_oldest_buffered*/(&mut self) {
        if let Some(fetched) = self.buffered.pop_front() {
            self.buffered_bytes -= fetched.bytes();
        }
    }

    /// Refreshes the metadata of the partitions whose leader is not known, if there are any.
    async fn find_leaders(&mut self) -> Result<(), Error> {
        let leaderless = self
            .cursors
            .values()
            .filter(|cursor| cursor.leader.is_none());
        let names: BTreeSet<&str> = leaderless.map(|cursor| cursor.partition.topic.as_str()).collect();
        if names.is_empty() {
            return Ok(());
        }
        let names: Vec<&str> = names.into_iter().collect();
        let metadata = match self.client.refresh_once(TopicFilter::Named(&names)).await {
            Ok(metadata) => metadata,
            Err(error) => return self.pause(error).await,
        };
        let mut last_error = None;
        for cursor in self.cursors.values_mut().filter(|cursor| cursor.leader.is_none()) {
            match leader_calls::leader(&metadata, &cursor.partition) {
                Ok(node) => cursor.lead(&metadata, node),
                Err(error) => last_error = Some(error),
            }
        }
        match last_error {
            // Back off only if no fetch is in flight, so that other partitions are not delayed.
            Some(error) if self.requests.is_empty() => self.pause(error).await,
            _ => Ok(()),
        }
    }

    /// Sleeps until the next attempt. Returns `error` if it is not retriable, or the time is up.
    async fn pause/*>wait_to_retry*/(&mut self, error: Error) -> Result<(), Error> {
        let client = &self.client;
        let backoff = self.trouble.get_or_insert_with(|| Backoff::new(client));
        backoff.again(error).await
    }

    /// Starts a fetch from each leader that has none in flight, unless the buffer is full.
    fn ask/*>start_fetches*/(&mut self) {
        if self.buffered_bytes >= self.options.buffered_bytes_max {
            return;
        }
        let mut by_leader: BTreeMap<NodeId, Vec<&mut Cursor>> = BTreeMap::new();
        for cursor in self.cursors.values_mut().filter(|cursor| !cursor.fetching) {
            if let Some((node, _)) = cursor.leader
                && !self.busy.contains(&node)
            {
                by_leader.entry(node).or_default().push(cursor);
            }
        }
        self.turn = self.turn.wrapping_add(1);
        for (node, mut cursors) in by_leader {
            let first = self.turn % cursors.len();
            cursors.rotate_left(first);
            self.busy.insert(node);
            let fetch_offset = |c: &&mut Cursor| (Arc::clone(&c.partition), c.fetch_from);
            let requested = cursors.iter().map(fetch_offset).collect();
            let targets = cursors.iter_mut().map(|cursor| cursor.want()).collect();
            let client = self.client.clone();
            let pool = Arc::clone(&self.pool);
            let options = self.options.clone();
            self.requests.spawn(async move {
                let result = fetch(&client, &pool, &options, node, targets).await;
                Done {
                    node,
                    asked: requested,
                    result,
                }
            });
        }
    }

    /// Buffers the batches of a fetch response, and handles its errors: resets offsets that are out
    /// of range, forgets stale leaders, and backs off.
    async fn take/*>handle_finished_fetch*/(&mut self, finished: Done) -> Result<(), Error> {
        self.busy.remove(&finished.node);
        for (partition, _) in &finished.asked {
            if let Some(cursor) = self.cursors.get_mut(partition) {
                cursor.fetching = false;
            }
        }
        let reply = match finished.result {
            Ok(reply) => reply,
            Err(error) => {
                // The leader may have moved, or only the connection broke. The next metadata shows
                // which.
                finished.asked.iter().for_each(|(p, _)| self.forget_leader(p));
                return self.pause(error).await;
            }
        };
        let response: FetchResponse<'_> = reply.read()?;
        check(response.error_code, None, || "fetch".to_string())?;
        let mut last_error = None;
        let mut out_of_range = Vec::new();
        for topic in response.responses.iter() {
            for data in topic.partitions.iter() {
                let index = PartitionIndex(data.partition_index);
                let requested = finished.asked.iter().find(|(partition, offset)| {
                    let cursor = self.cursors.get(partition);
                    partition.partition == index
                        && cursor.is_some_and(|c| c.is_of(&topic) && c.fetch_from == *offset)
                });
                // Skip a partition that was unassigned, or whose fetch offset has changed since.
                let Some((partition, _)) = requested.cloned() else {
                    continue;
                };
                match data.error_code {
                    ErrorCode::NONE => self.take_data(&partition, &data, &reply)?,
                    ErrorCode::OFFSET_OUT_OF_RANGE => out_of_range.push(partition),
                    code => {
                        self.forget_leader(&partition);
                        last_error = Some(Error::broker(code, None, &format!("read {partition}")));
                    }
                }
            }
        }
        for partition in out_of_range {
            self.reset(&partition).await?;
        }
        match last_error {
            Some(error) => self.pause(error).await,
            None => {
                self.trouble = None;
                Ok(())
            }
        }
    }

    /// Buffers one partition's fetched batches, and updates its cursor from the response.
    fn take_data/*>buffer_partition_data*/(
        &mut self,
        partition: &Arc<TopicPartition>,
        data: &PartitionData<'_>,
        reply: &Reply,
    ) -> Result<(), Error> {
        let Some(cursor) = self.cursors.get_mut(partition) else {
            return Ok(());
        };
        let if_reported = |offset: i64| Some(Offset(offset)).filter(|offset| offset.0 >= 0);
        cursor.high_watermark = if_reported(data.high_watermark);
        cursor.last_stable = if_reported(data.last_stable_offset);
        cursor.log_start = if_reported(data.log_start_offset);
        let Some(range) = data.records.range().filter(|range| !range.is_empty()) else {
            return Ok(());
        };
        let aborted = aborted_of(data);
        let bytes = reply.body.slice(range);
        let isolation = self.options.isolation;
        let partition = Arc::clone(partition);
        let fetched = Fetched::new(partition, bytes, Aborted::new(aborted), isolation);
        if let Some(end) = fetched.end()? {
            cursor.fetch_from = end.max(cursor.fetch_from);
            self.buffered_bytes += fetched.bytes();
            self.buffered.push_back(fetched);
        }
        Ok(())
    }

    /// Clears the partition's leader, so that it is looked up before the next fetch.
    fn forget_leader(&mut self, partition: &Arc<TopicPartition>) {
        if let Some(cursor) = self.cursors.get_mut(partition) {
            cursor.leader = None;
        }
    }

    /// Handles `OFFSET_OUT_OF_RANGE` for a partition as [`ConsumerOptions::out_of_range`]
    /// specifies.
    async fn reset/*>reset_offset*/(&mut self, partition: &Arc<TopicPartition>) -> Result<(), Error> {
        let Some(cursor) = self.cursors.get(partition) else {
            return Ok(());
        };
        let spec = match self.options.out_of_range {
            OutOfRange::Earliest => OffsetAt::Earliest,
            OutOfRange::Latest => OffsetAt::Latest,
            OutOfRange::Fail => {
                let context = format!("read {partition} at offset {}", cursor.fetch_from);
                return Err(Error::broker(
                    ErrorCode::OFFSET_OUT_OF_RANGE,
                    None,
                    &context,
                ));
            }
        };
        for (_, listed) in self
            .look_up(vec![(TopicPartition::clone(partition), spec)])
            .await
        {
            let offset = listed?.offset.unwrap_or_default();
            let has_buffered = self.buffered.iter().any(|f| f.partition == *partition);
            if let Some(cursor) = self.cursors.get_mut(partition) {
                cursor.fetch_from = offset;
                // Buffered records are still to be returned, from the old position.
                if !has_buffered {
                    cursor.position = offset;
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "consumer_test.rs"]
mod tests;
