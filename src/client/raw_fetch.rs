//! Batches as the leader stores them, markers and aborted records included.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use corelog_base::{LeaderEpoch, Offset, ProducerId, TopicId};
use corelog_record::{BatchHeader, batches};
use corelog_wire::kafka::{ErrorCode, FetchResponse, PartitionData};

use crate::backoff::Backoff;
use crate::error::check;
use crate::fetch::{FetchLimits, Wanted, fetch_request};
use crate::metadata_request::ask;
use crate::routed::{LeaderCall, Outcome, ask_leaders, leader};
use crate::{
    Client, Connection, Error, Isolation, Kind, Metadata, Reply, TopicFilter, TopicPartition,
};

/// From this version on, Fetch names topics by their ids.
const BY_ID_FROM: i16 = 13;
/// The last version of Fetch in which a leader cannot name a preferred read replica.
const LEADER_ONLY_UNTIL: i16 = 10;
/// The bytes per partition in successive requests for first batches. Most batches are small.
const FIRST_BATCH_BYTES: [i32; 3] = [16 << 10, 128 << 10, 2 << 20];
const FIRST_BATCHES_BYTES_MAX: u32 = 16 << 20;
/// Every message format has its version at this position.
const MAGIC_AT: usize = 16;

/// One partition of an answer.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct RawFetched {
    /// Complete batches, back to back, with unchecked CRCs. The first may start before the offset that was asked for.
    /// An answer without batches doesn't prove that the log has none.
    pub batches: Bytes,
    pub log_start: Offset,
    /// A new leader's may be lower than the last leader's, for a while.
    pub high_watermark: Offset,
    pub last_stable: Offset,
    /// The first offsets of aborted transactions, under [`Isolation::Committed`].
    pub aborted: Vec<(Offset, ProducerId)>,
}

impl Connection {
    /// One try, with an outcome for each of `wanted`, which names no partition twice. The outcome is None if the answer
    /// leaves the partition out, as that of a throttling broker does. It is never that of a later topic of the same name.
    /// A leader that prefers another replica is made to deliver the batches itself.
    ///
    /// # Errors
    /// Those of [`Connection::call`], or a refusal of the request.
    pub async fn fetch_raw(
        &self,
        wanted: &[Wanted],
        limits: FetchLimits,
    ) -> Result<Vec<Option<Result<RawFetched, Error>>>, Error> {
        let (range, request) = fetch_request(wanted, limits);
        let (reply, mut outcomes) = loop {
            let newest = if self.redirects_fetches() {
                LEADER_ONLY_UNTIL
            } else {
                *range.end()
            };
            let reply = self
                .call(*range.start()..=newest, &request, limits.wait)
                .await?;
            match outcomes(&reply, wanted)? {
                Some(outcomes) => break (reply, outcomes),
                None => self.note_redirected_fetch(),
            }
        };
        if reply.version < BY_ID_FROM {
            self.check_topic_ids(wanted, &mut outcomes).await?;
        }
        Ok(outcomes)
    }

    /// Kafka 3.0 has topic ids, but fetches by name. An id never returns, so one that this broker shows after its answer
    /// was also the topic's during the fetch.
    async fn check_topic_ids(
        &self,
        wanted: &[Wanted],
        outcomes: &mut [Option<Result<RawFetched, Error>>],
    ) -> Result<(), Error> {
        let names = BTreeSet::from_iter(wanted.iter().map(|one| one.partition.topic.as_str()));
        let now = ask(self, TopicFilter::Named(&Vec::from_iter(names))).await?;
        for (one, outcome) in wanted.iter().zip(outcomes) {
            let code = match now.topics.get(&one.partition.topic) {
                Some(topic) if one.topic_id == topic.id || one.topic_id == TopicId::ZERO => {
                    continue;
                }
                Some(topic) if !topic.error.is_none() => topic.error,
                _ => ErrorCode::UNKNOWN_TOPIC_ID,
            };
            *outcome = Some(Err(Error::broker(
                code,
                None,
                &format!("read {}", one.partition),
            )));
        }
        Ok(())
    }
}

impl Client {
    /// Reads from the leader, and doesn't wait for new records. The first batch comes even if it exceeds `bytes_max`.
    ///
    /// # Errors
    /// If the leader cannot be asked, or refuses, as with `OFFSET_OUT_OF_RANGE`. `Record` for message formats 0 and 1.
    pub async fn fetch_raw(
        &self,
        partition: &TopicPartition,
        from: Offset,
        isolation: Isolation,
        bytes_max: u32,
    ) -> Result<RawFetched, Error> {
        let limits = FetchLimits::immediate(isolation, bytes_max);
        self.fetch_raw_within(partition, from, limits).await
    }

    /// As [`Client::fetch_raw`], with [`FetchLimits::is_way_back`].
    ///
    /// # Errors
    /// The same.
    pub async fn fetch_raw_for_way_back(
        &self,
        partition: &TopicPartition,
        from: Offset,
        isolation: Isolation,
        bytes_max: u32,
    ) -> Result<RawFetched, Error> {
        let limits = FetchLimits {
            is_way_back: true,
            ..FetchLimits::immediate(isolation, bytes_max)
        };
        self.fetch_raw_within(partition, from, limits).await
    }

    async fn fetch_raw_within(
        &self,
        partition: &TopicPartition,
        from: Offset,
        limits: FetchLimits,
    ) -> Result<RawFetched, Error> {
        let mut backoff =
            Backoff::new(self).unknown_topic_tries(self.options().unknown_topic_tries);
        loop {
            match self.fetch_raw_once(partition, from, limits).await {
                Ok(fetched) => return Ok(fetched),
                Err(error) => backoff.again(error).await?,
            }
            self.look_for_leaders(&partition.topic).await;
        }
    }

    /// Reads the header of the first batch at or after each offset, with few requests per leader.
    /// It is None if the leader delivers no batch, although its answer has space for one.
    pub async fn fetch_first_headers(
        &self,
        offsets: Vec<(TopicPartition, Offset)>,
    ) -> BTreeMap<TopicPartition, Result<Option<BatchHeader>, Error>> {
        BTreeMap::from_iter(ask_leaders(self, &FirstHeaders(self), offsets).await)
    }

    async fn fetch_raw_once(
        &self,
        partition: &TopicPartition,
        from: Offset,
        limits: FetchLimits,
    ) -> Result<RawFetched, Error> {
        if leader(&self.known(), partition).is_err() {
            self.refresh_once(TopicFilter::Named(&[&partition.topic]))
                .await?;
        }
        let known = self.known();
        let node = leader(&known, partition)?;
        let wanted = [wanted_at(&known, partition, from)];
        let connection = self.shared_connection(node).await?;
        let outcome = connection.fetch_raw(&wanted, limits).await?.pop().flatten();
        outcome.unwrap_or_else(|| Err(throttled(partition)))
    }
}

struct FirstHeaders<'a>(&'a Client);

impl LeaderCall for FirstHeaders<'_> {
    type Item = Offset;
    type Out = Option<BatchHeader>;

    async fn ask(
        &self,
        connection: &Connection,
        items: &[(TopicPartition, Offset)],
    ) -> Result<Vec<Outcome<Self::Out>>, Error> {
        let known = self.0.known();
        let mut left = Vec::from_iter(items.iter().map(|(at, from)| wanted_at(&known, at, *from)));
        let mut headers = Vec::new();
        let mut sizes = FIRST_BATCH_BYTES.into_iter();
        let mut limits = FetchLimits::immediate(Isolation::Uncommitted, FIRST_BATCHES_BYTES_MAX);
        // Each answer settles at least one partition, because its first batch may have any size.
        while !left.is_empty() {
            limits.partition_bytes_max = sizes.next().unwrap_or(limits.partition_bytes_max);
            let outcomes = connection.fetch_raw(&left, limits).await?;
            let may_be_full = outcomes
                .iter()
                .flatten()
                .flatten()
                .any(|raw| !raw.batches.is_empty());
            for (wanted, outcome) in std::mem::take(&mut left).into_iter().zip(outcomes) {
                match outcome.unwrap_or_else(|| Err(throttled(&wanted.partition))) {
                    Ok(raw)
                        if may_be_full
                            && raw.batches.is_empty()
                            && wanted.from < raw.high_watermark =>
                    {
                        left.push(wanted)
                    }
                    outcome => {
                        let header = outcome.map(|raw| BatchHeader::parse(&raw.batches).ok());
                        headers.push((Arc::unwrap_or_clone(wanted.partition), header));
                    }
                }
            }
        }
        Ok(headers)
    }
}

fn wanted_at(known: &Metadata, partition: &TopicPartition, from: Offset) -> Wanted {
    let topic = known.topics.get(&partition.topic);
    let found = topic.and_then(|topic| topic.partitions.get(&partition.partition));
    Wanted {
        partition: Arc::new(partition.clone()),
        topic_id: topic.map_or(TopicId::ZERO, |topic| topic.id),
        from,
        epoch: found.map_or(LeaderEpoch::UNKNOWN, |found| found.leader_epoch),
    }
}

fn throttled(partition: &TopicPartition) -> Error {
    let code = ErrorCode::THROTTLING_QUOTA_EXCEEDED;
    Error::broker(code, None, &format!("read {partition}"))
}

/// None if the answer leaves the partition out.
type FetchOutcome = Option<Result<RawFetched, Error>>;

/// Reads an answer. Returns None if it names a preferred read replica in place of any batches.
fn outcomes(reply: &Reply, wanted: &[Wanted]) -> Result<Option<Vec<FetchOutcome>>, Error> {
    let response: FetchResponse<'_> = reply.read()?;
    check(response.error_code, None, || "fetch".to_owned())?;
    let mut places = BTreeMap::new();
    for (place, one) in wanted.iter().enumerate() {
        let (id, name) = if reply.version >= BY_ID_FROM {
            (one.topic_id, "")
        } else {
            (TopicId::ZERO, one.partition.topic.as_str())
        };
        places.insert((one.partition.partition.0, id, name), place);
    }
    let mut outcomes = vec![None; wanted.len()];
    for topic in response.responses.iter() {
        for data in topic.partitions.iter() {
            if reply.version > LEADER_ONLY_UNTIL && data.preferred_read_replica >= 0 {
                return Ok(None);
            }
            if let Some(&place) = places.get(&(data.partition_index, topic.topic_id, topic.topic)) {
                outcomes[place] = Some(outcome(&data, reply, &wanted[place]));
            }
        }
    }
    Ok(Some(outcomes))
}

fn outcome(data: &PartitionData<'_>, reply: &Reply, wanted: &Wanted) -> Result<RawFetched, Error> {
    check(data.error_code, None, || {
        format!("read {}", wanted.partition)
    })?;
    let bytes = data.records.range().map(|range| reply.body.slice(range));
    Ok(RawFetched {
        batches: complete_batches(&bytes.unwrap_or_default())?,
        log_start: Offset(data.log_start_offset),
        high_watermark: Offset(data.high_watermark),
        last_stable: Offset(data.last_stable_offset),
        aborted: aborted_of(data),
    })
}

pub(crate) fn aborted_of(data: &PartitionData<'_>) -> Vec<(Offset, ProducerId)> {
    let entries = data
        .aborted_transactions
        .iter()
        .flat_map(|list| list.iter());
    entries
        .map(|entry| (Offset(entry.first_offset), ProducerId(entry.producer_id)))
        .collect()
}

/// Cuts off a partial batch. An unreadable batch is an error once it is the first.
fn complete_batches(bytes: &Bytes) -> Result<Bytes, Error> {
    // An old message may be shorter than a batch's header, and would pass for a partial batch.
    if let Some(magic @ 0..=1) = bytes.get(MAGIC_AT).copied() {
        let context = format!("the records have message format {magic}, from before Kafka 0.11");
        return Err(Error::new(
            Kind::Record(corelog_record::Kind::Magic),
            context,
        ));
    }
    batches(bytes).next().transpose()?;
    let length: usize = batches(bytes).flatten().map(|(_, batch)| batch.len()).sum();
    Ok(bytes.slice(..length))
}

#[cfg(test)]
mod tests {
    use corelog_base::PartitionIndex;

    use super::*;
    use crate::testing::{TOPIC, TOPIC_ID, busy_broker, never_times_out};

    #[tokio::test]
    async fn a_fetch_by_name_gives_nothing_of_another_topic_with_that_name() {
        let addresses = [busy_broker().await];
        let client = Client::connect(&addresses, never_times_out())
            .await
            .unwrap();
        let connection = client.open(&addresses[0]).await.unwrap();
        let limits = FetchLimits::immediate(Isolation::Uncommitted, 1);
        let refused = Err(Some(ErrorCode::UNKNOWN_TOPIC_ID));
        for (topic_id, expected) in [(TOPIC_ID, Ok(Offset(5))), (TopicId([9; 16]), refused)] {
            let partition = Arc::new(TopicPartition::new(TOPIC, PartitionIndex(0)));
            let wanted = [Wanted {
                partition,
                topic_id,
                from: Offset(5),
                epoch: LeaderEpoch(0),
            }];
            let mut outcomes = connection.fetch_raw(&wanted, limits).await.unwrap();
            let end = outcomes.remove(0).unwrap().map(|raw| raw.high_watermark);
            assert_eq!(end.map_err(|error| error.code()), expected);
        }
    }

    #[test]
    fn a_partial_batch_is_cut_off_and_an_old_format_is_named() {
        let batch = corelog_record::filler(Offset(0), 1);
        let check = |parts: &[&[u8]]| {
            let cut = complete_batches(&parts.concat().into());
            cut.map(|bytes| bytes.len()).map_err(|error| error.kind)
        };
        assert_eq!(check(&[&batch, &batch[..60]]), Ok(61));
        assert_eq!(check(&[&batch[..60]]), Ok(0));
        assert_eq!(check(&[&batch, &[1; 70]]), Ok(61));
        assert_eq!(
            check(&[&[1; 34]]),
            Err(Kind::Record(corelog_record::Kind::Magic))
        );
    }
}
