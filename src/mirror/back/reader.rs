//! Reads one partition of either cluster.

use std::ops::Range;

use corelog_base::Offset;
use corelog_client::{Client, Error as ClientError, Isolation, OffsetAt, TopicPartition};
use corelog_wire::kafka::ErrorCode;

use super::history::{Fetched, History};
use super::piece::{Piece, pieces};
use crate::{Error, Kind, Sides};

const FETCH_BYTES_MAX: u32 = 1 << 20;

pub(super) struct Reader<'a> {
    client: &'a Client,
    at: &'a TopicPartition,
    isolation: Isolation,
    side: &'static str,
    /// Also reads the deleted records that corelog holds for the way back.
    reads_held: bool,
}

impl<'a> Reader<'a> {
    pub(super) fn destination(sides: &'a Sides, at: &'a TopicPartition) -> Self {
        Self {
            client: &sides.destination,
            at,
            isolation: Isolation::Committed,
            side: "destination",
            reads_held: false,
        }
    }

    /// The way back opens no transaction, and that of another producer must not hide its records.
    pub(super) fn source(sides: &'a Sides, at: &'a TopicPartition) -> Self {
        Self {
            client: &sides.source,
            at,
            isolation: Isolation::Uncommitted,
            side: "source",
            reads_held: false,
        }
    }

    /// Hides aborted records, and reads up to the last stable offset.
    pub(super) fn committed(self) -> Self {
        Self {
            isolation: Isolation::Committed,
            ..self
        }
    }

    /// Includes the records that DeleteRecords has hidden from corelog's clients.
    pub(super) fn with_held_records(self) -> Self {
        Self {
            reads_held: true,
            ..self
        }
    }

    pub(super) async fn start(&self) -> Result<Offset, Error> {
        self.offset(OffsetAt::Earliest, Isolation::Uncommitted)
            .await
    }

    /// The high watermark.
    pub(super) async fn end(&self) -> Result<Offset, Error> {
        self.offset(OffsetAt::Latest, Isolation::Uncommitted).await
    }

    pub(super) async fn last_stable(&self) -> Result<Offset, Error> {
        self.offset(OffsetAt::Latest, Isolation::Committed).await
    }

    /// The pieces of one fetch, and the offset of the next fetch.
    pub(super) async fn pieces(
        &self,
        wanted: Range<Offset>,
        bytes_max: usize,
    ) -> Result<(Vec<Piece>, Offset), Error> {
        let fetched = self.fetch(wanted).await?;
        pieces(&fetched, bytes_max).map_err(|error| self.failed(error.into()))
    }

    pub(super) async fn history(&self, mut wanted: Range<Offset>) -> Result<History, Error> {
        let mut history = History::default();
        while !wanted.is_empty() {
            let fetched = self.fetch(wanted.clone()).await?;
            let next = history
                .add(&fetched)
                .map_err(|error| self.failed(error.into()))?;
            if next == wanted.start {
                return Err(self.stalled(next));
            }
            wanted.start = next;
        }
        Ok(history)
    }

    /// An empty answer proves no gap: a quota or an open transaction causes one too.
    pub(super) fn stalled(&self, offset: Offset) -> Error {
        Error::new(
            Kind::TimedOut,
            format!(
                "the {} gives no record of {} at offset {offset} yet",
                self.side, self.at
            ),
        )
    }

    /// Passes over what retention has deleted.
    async fn fetch(&self, mut wanted: Range<Offset>) -> Result<Fetched, Error> {
        loop {
            let fetched = if self.reads_held {
                self.client
                    .fetch_raw_for_way_back(self.at, wanted.start, self.isolation, FETCH_BYTES_MAX)
                    .await
            } else {
                self.client
                    .fetch_raw(self.at, wanted.start, self.isolation, FETCH_BYTES_MAX)
                    .await
            };
            match fetched {
                Ok(raw) => {
                    return Ok(Fetched {
                        batches: raw.batches,
                        aborted: raw.aborted,
                        wanted,
                    });
                }
                Err(error) if error.code() == Some(ErrorCode::OFFSET_OUT_OF_RANGE) => {
                    let start = self.start().await?;
                    if start <= wanted.start {
                        return Err(self.failed(error));
                    }
                    wanted.start = start;
                }
                Err(error) => return Err(self.failed(error)),
            }
        }
    }

    async fn offset(&self, which: OffsetAt, isolation: Isolation) -> Result<Offset, Error> {
        let mut found = self
            .client
            .list_offsets(vec![(self.at.clone(), which)], isolation)
            .await;
        let found = found
            .pop()
            .map(|(_, found)| found)
            .transpose()
            .map_err(|error| self.failed(error))?;
        let none = || {
            Error::new(
                Kind::TimedOut,
                format!("the {} names no offset of {}", self.side, self.at),
            )
        };
        found.and_then(|found| found.offset).ok_or_else(none)
    }

    fn failed(&self, error: ClientError) -> Error {
        Error::of(error, format!("read from the {}", self.side))
    }
}
