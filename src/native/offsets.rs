//! Resolves positions in partitions to offsets, with ListOffsets.

use std::collections::BTreeMap;

use corelog_base::{Offset, PartitionIndex, TimestampMs};
use corelog_wire::native::v1::ListOffsetsPart;
use corelog_wire::native::{Api, encode, v2};

use crate::client::TopicQuery;
use crate::error::check_code;
use crate::topics::{LeaderCore, Topic};
use crate::{Client, Error, Kind};

/// The timestamp with which ListOffsets requests the end of a partition.
const LATEST_TIMESTAMP: i64 = -1;
/// The timestamp with which ListOffsets requests the log start offset.
const EARLIEST_TIMESTAMP: i64 = -2;

/// A point in a partition at which to start reading.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Position {
    /// The oldest retained record.
    Earliest,
    /// The end of the partition, after its last record.
    Latest,
    /// The record with this offset.
    Offset(Offset),
    /// The first record with this timestamp or a later one. The end of the partition if there is
    /// none.
    Time(TimestampMs),
}

/// The isolation level, which decides whether records of open and aborted transactions are read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Isolation {
    /// Reads all records, as soon as they are written.
    Uncommitted,
    /// Reads a transaction's records only once it has committed.
    Committed,
}

impl Isolation {
    /// Returns the number that stands for this level in requests.
    pub(crate) fn wire_value(self) -> u8 {
        match self {
            Self::Uncommitted => v2::READ_UNCOMMITTED,
            Self::Committed => v2::READ_COMMITTED,
        }
    }
}

impl Position {
    /// Returns the timestamp for a ListOffsets request, or `None` for an offset, which needs no
    /// lookup.
    fn lookup_timestamp(self) -> Option<i64> {
        match self {
            Self::Offset(_) => None,
            Self::Latest => Some(LATEST_TIMESTAMP),
            Self::Earliest => Some(EARLIEST_TIMESTAMP),
            Self::Time(time) => Some(time.0.max(0)),
        }
    }
}

impl Client {
    /// Resolves a position to an offset in each of these partitions of a topic.
    ///
    /// # Cancel safety
    /// Safe: it changes nothing.
    ///
    /// # Errors
    /// `Invalid` for a partition that the topic does not have; an unknown topic.
    pub async fn offsets(
        &self,
        topic: &str,
        positions: &BTreeMap<PartitionIndex, Position>,
    ) -> Result<BTreeMap<PartitionIndex, Offset>, Error> {
        self.offsets_with_isolation(topic, positions, Isolation::Uncommitted).await
    }

    /// Resolves positions to offsets, with fresh metadata and retries. With
    /// [`Isolation::Committed`], a partition ends where its first open transaction starts.
    pub(crate) async fn offsets_with_isolation(
        &self,
        topic: &str,
        positions: &BTreeMap<PartitionIndex, Position>,
        isolation: Isolation,
    ) -> Result<BTreeMap<PartitionIndex, Offset>, Error> {
        self.with_retries(|| async {
            let topic = self.fetch_topic(TopicQuery::Named(topic)).await?.topic;
            self.look_up_offsets(&topic, positions, isolation).await
        })
        .await
    }

    /// Resolves positions to offsets, in one attempt. A time after the last record resolves to the
    /// end of the partition.
    pub(crate) async fn look_up_offsets(
        &self,
        topic: &Topic,
        positions: &BTreeMap<PartitionIndex, Position>,
        isolation: Isolation,
    ) -> Result<BTreeMap<PartitionIndex, Offset>, Error> {
        // Request the ends first. A record that is appended between the two responses is then not
        // skipped.
        let timed = positions.iter().filter(|(_, position)| matches!(position, Position::Time(_)));
        let ends = timed.map(|(partition, _)| (*partition, Position::Latest));
        let ends = self.list_offsets(topic, &ends.collect(), isolation).await?;

        let offsets = self.list_offsets(topic, positions, isolation).await?.into_iter().map(
            |(partition, offset)| {
                let end = ends.get(&partition).copied().flatten();
                (partition, offset.or(end).unwrap_or_default())
            },
        );
        Ok(offsets.collect())
    }

    /// Resolves one partition's position to an offset, as [`Client::look_up_offsets`] does.
    pub(crate) async fn look_up_offset(
        &self,
        topic: &Topic,
        partition: PartitionIndex,
        position: Position,
        isolation: Isolation,
    ) -> Result<Offset, Error> {
        let positions = BTreeMap::from([(partition, position)]);
        let offsets = self.look_up_offsets(topic, &positions, isolation).await?;
        Ok(offsets.get(&partition).copied().unwrap_or_default())
    }

    /// Sends one ListOffsets request per leader. An offset is `None` if no record has the requested
    /// time or a later one.
    async fn list_offsets(
        &self,
        topic: &Topic,
        positions: &BTreeMap<PartitionIndex, Position>,
        isolation: Isolation,
    ) -> Result<BTreeMap<PartitionIndex, Option<Offset>>, Error> {
        let mut offsets = BTreeMap::new();
        let mut by_leader: BTreeMap<LeaderCore, Vec<ListOffsetsPart>> = BTreeMap::new();
        for (partition, position) in positions {
            let route = topic.require_partition(*partition)?;
            match (position, position.lookup_timestamp()) {
                (Position::Offset(offset), _) => drop(offsets.insert(*partition, Some(*offset))),
                (_, None) => {}
                (_, Some(time)) => {
                    by_leader.entry(route.leader_core()?).or_default().push(ListOffsetsPart {
                        topic: topic.id.0,
                        partition: partition.0,
                        epoch: -1,
                        time,
                    })
                }
            }
        }

        for (leader, parts) in by_leader {
            let request = v2::ListOffsetsRequest { isolation: isolation.wire_value(), parts };
            let connection = self.pooled_connection(leader).await?;
            let encode_request = |correlation| encode(correlation, 0, &request, Vec::new());

            let reply = connection.call(Api::ListOffsets, encode_request).await?;
            let parts = &reply.meta.read::<v2::ListOffsetsResponse>()?.parts;
            if parts.len() != request.parts.len() {
                return Err(partition_mismatch_error());
            }

            for (requested, listed) in request.parts.iter().zip(parts.iter()) {
                check_code(listed.error.to_native(), "", || {
                    format!("look up offsets of '{}'/{}", topic.name, requested.partition)
                })?;
                let offset = Some(Offset(listed.offset.to_native())).filter(|o| o.0 >= 0);
                offsets.insert(PartitionIndex(requested.partition), offset);
            }
        }

        Ok(offsets)
    }
}

/// Returns the error for a response whose number of partitions differs from the request's.
pub(crate) fn partition_mismatch_error() -> Error {
    let context = "the broker's response doesn't match the requested partitions";
    Error::new(Kind::Protocol, context)
}
