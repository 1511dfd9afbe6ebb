//! Looking up offsets.

use std::collections::BTreeMap;

use corelog_base::{Offset, PartitionIndex, TimestampMs};
use corelog_wire::native::v1::{ArchivedListed, ListOffsetsRequest, ListOffsetsResponse, ListPart};
use corelog_wire::native::{Api, encode, v2};

use crate::client::Wanted;
use crate::error::check;
use crate::topics::{Leader, Topic};
use crate::{Client, Error, Kind};

/// A place in a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Position {
    /// The first record that is kept.
    Earliest,
    /// Behind the last record.
    Latest,
    /// The record with this offset.
    Offset(Offset),
    /// The first record whose timestamp is this or later; behind the last record if none is.
    Time(TimestampMs),
}

/// Which records of transactions are read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Isolation {
    /// All, as they are written.
    Uncommitted,
    /// Those of committed transactions, once these have ended.
    Committed,
}

impl Isolation {
    /// As requests say it.
    pub(crate) fn number(self) -> u8 {
        match self {
            Self::Uncommitted => v2::UNCOMMITTED,
            Self::Committed => v2::COMMITTED,
        }
    }
}

impl Position {
    /// What the broker is asked; none where it need not be.
    fn time(self) -> Option<i64> {
        match self {
            Self::Offset(_) => None,
            Self::Latest => Some(-1),
            Self::Earliest => Some(-2),
            Self::Time(time) => Some(time.0.max(0)),
        }
    }
}

impl Client {
    /// The offsets of places in partitions of a topic.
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
        self.offsets_under(topic, positions, Isolation::Uncommitted)
            .await
    }

    /// With [`Isolation::Committed`], a partition ends where its first open transaction starts.
    pub(crate) async fn offsets_under(
        &self,
        topic: &str,
        positions: &BTreeMap<PartitionIndex, Position>,
        isolation: Isolation,
    ) -> Result<BTreeMap<PartitionIndex, Offset>, Error> {
        self.retrying(|| async {
            let topic = self.find(Wanted::Named(topic)).await?.topic;
            self.look_up(&topic, positions, isolation).await
        })
        .await
    }

    /// One try. Where no record has the time that is asked for, it is behind the last one. The end is
    /// asked for first: records that come between the two answers are then not passed over.
    pub(crate) async fn look_up(
        &self,
        topic: &Topic,
        positions: &BTreeMap<PartitionIndex, Position>,
        isolation: Isolation,
    ) -> Result<BTreeMap<PartitionIndex, Offset>, Error> {
        let timed = positions.iter();
        let timed = timed.filter(|(_, position)| matches!(position, Position::Time(_)));
        let ends = timed.map(|(partition, _)| (*partition, Position::Latest));
        let ends = self.list(topic, &ends.collect(), isolation).await?;
        let found = self.list(topic, positions, isolation).await?.into_iter();
        let found = found.map(|(partition, offset)| {
            let end = ends.get(&partition).copied().flatten();
            (partition, offset.or(end).unwrap_or_default())
        });
        Ok(found.collect())
    }

    /// As [`Client::look_up`], for one partition.
    pub(crate) async fn look_up_one(
        &self,
        topic: &Topic,
        partition: PartitionIndex,
        position: Position,
        isolation: Isolation,
    ) -> Result<Offset, Error> {
        let wanted = BTreeMap::from([(partition, position)]);
        let found = self.look_up(topic, &wanted, isolation).await?;
        Ok(found.get(&partition).copied().unwrap_or_default())
    }

    /// Asks the leaders. None where no record is at that time or later.
    async fn list(
        &self,
        topic: &Topic,
        positions: &BTreeMap<PartitionIndex, Position>,
        isolation: Isolation,
    ) -> Result<BTreeMap<PartitionIndex, Option<Offset>>, Error> {
        let mut found = BTreeMap::new();
        let mut by_leader: BTreeMap<Leader, Vec<ListPart>> = BTreeMap::new();
        for (partition, position) in positions {
            let led = topic.existing(*partition)?;
            match (position, position.time()) {
                (Position::Offset(offset), _) => drop(found.insert(*partition, Some(*offset))),
                (_, None) => {}
                (_, Some(time)) => by_leader.entry(led.led_by()?).or_default().push(ListPart {
                    topic: topic.id.0,
                    partition: partition.0,
                    epoch: -1,
                    time,
                }),
            }
        }
        for (leader, parts) in by_leader {
            let request = ListOffsetsRequest { parts };
            let connection = self.connection(leader).await?;
            let version = connection.hello().version(Api::ListOffsets)?;
            let asked = |correlation| match version {
                1 => encode(correlation, 0, &request, Vec::new()),
                _ => {
                    let request = v2::ListOffsetsRequest {
                        isolation: isolation.number(),
                        parts: request.parts.clone(),
                    };
                    encode(correlation, 0, &request, Vec::new())
                }
            };
            let reply = connection.call(Api::ListOffsets, asked).await?;
            let parts: &[ArchivedListed] = match version {
                1 => &reply.meta.read::<ListOffsetsResponse>()?.parts,
                _ => &reply.meta.read::<v2::ListOffsetsResponse>()?.parts,
            };
            if parts.len() != request.parts.len() {
                return Err(other_partitions());
            }
            for (asked, listed) in request.parts.iter().zip(parts) {
                check(listed.error.to_native(), "", || {
                    format!("look up offsets of '{}'/{}", topic.name, asked.partition)
                })?;
                let offset = Some(Offset(listed.offset.to_native())).filter(|o| o.0 >= 0);
                found.insert(PartitionIndex(asked.partition), offset);
            }
        }
        Ok(found)
    }
}

pub(crate) fn other_partitions() -> Error {
    let context = "the broker answers for other partitions than were asked for";
    Error::new(Kind::Protocol, context)
}
