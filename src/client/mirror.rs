//! Mirrored topics: their roles, and the batches that the mirror process appends. Only corelog has these requests.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{
    MirrorProgress, MirrorReport, MirrorStanding, MirrorTarget, Offset, PartitionIndex, TopicId,
};
use corelog_wire::kafka::{
    AlterMirrorRequest, AlterMirrorResponse, ErrorCode, MirrorAppendPart, MirrorAppendRequest,
    MirrorAppendResponse, MirrorChange, MirrorCreation, MirrorPartition, MirrorProgressData,
    MirrorReportData, MirrorTargetData,
};

use crate::client::ANY_VERSION;
use crate::error::check;
use crate::offsets::milliseconds;
use crate::routed::{LeaderCall, Outcome, ask_leaders};
use crate::topics::creatable;
use crate::{AnyRequest, Client, Connection, Error, Kind, NewTopic, Reply, TopicPartition};

/// A topic that has a target, in any role.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MirroredTopic {
    pub name: String,
    pub id: TopicId,
    pub partitions: u32,
    pub target: MirrorTarget,
}

/// Batches or a report for one partition.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct MirrorAppend {
    /// In the cluster that takes the request.
    pub topic: TopicId,
    pub partition: PartitionIndex,
    pub generation: u32,
    /// The topic's id in the other cluster.
    pub source: TopicId,
    /// Whole batches back to back, with their fillers. A mere report has none.
    pub batches: Vec<Bytes>,
    /// Trims the log up to this offset, and at most to its end.
    pub log_start: Option<Offset>,
    pub report: Option<MirrorReport>,
    /// Goes with each report to a mirror.
    pub progress: Option<MirrorProgress>,
    /// See [`MirrorStanding::detail`]. None leaves it unchanged.
    pub detail: Option<Bytes>,
}

/// A partition's log after an append.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MirrorEnds {
    pub log_start: Offset,
    /// Of the committed records, exclusive.
    pub end: Offset,
}

impl Client {
    /// The topics with a target that this client may describe, by name. The controller quorum confirms that the list has
    /// every change from before the call.
    ///
    /// # Errors
    /// `Kind::Unsupported` from Kafka and older versions of corelog; or if the cluster cannot be asked, or refuses.
    pub async fn mirrored_topics(&self) -> Result<Vec<MirroredTopic>, Error> {
        let mut topics = Vec::new();
        let mut next = Some(String::new());
        while let Some(from) = next {
            let request = AlterMirrorRequest {
                list_from: Some(&from),
                ..Default::default()
            };
            let reply = self.ask_mirror(request, "list the mirrored topics").await?;
            let response: AlterMirrorResponse<'_> = reply.read()?;
            for topic in response.topics.iter() {
                topics.push(MirroredTopic {
                    name: topic.name.to_owned(),
                    id: topic.topic_id,
                    partitions: topic.partitions,
                    target: topic.target.to_target().ok_or_else(unknown_number)?,
                });
            }
            if response.list_next.is_some_and(|next| next <= from.as_str()) {
                return Err(mismatch());
            }
            next = response.list_next.map(str::to_owned);
        }
        Ok(topics)
    }

    /// Creates topics that are mirrors from their first moment. The outcomes are in the order of the topics. A topic
    /// that already mirrors the same source counts as created.
    ///
    /// # Errors
    /// If the cluster cannot be asked. Some topics may exist then.
    pub async fn create_mirrors(
        &self,
        topics: &[(NewTopic, MirrorTarget)],
    ) -> Result<Vec<Result<(), Error>>, Error> {
        let mut outcomes = Vec::new();
        for some in topics.chunks(AlterMirrorRequest::PARTS_MAX) {
            let names = some.iter().map(|(topic, _)| topic.name.clone()).collect();
            let ask = |names| self.create_mirrors_once(some, names);
            let by_name = BTreeMap::from_iter(self.within_quota(names, ask).await?);
            for (topic, _) in some {
                outcomes.push(by_name.get(&topic.name).cloned().ok_or_else(mismatch)?);
            }
        }
        Ok(outcomes)
    }

    async fn create_mirrors_once(
        &self,
        topics: &[(NewTopic, MirrorTarget)],
        names: BTreeSet<String>,
    ) -> Result<Vec<(String, Result<(), Error>)>, Error> {
        let creations: Vec<_> = topics
            .iter()
            .filter(|(topic, _)| names.contains(&topic.name))
            .map(|(topic, target)| MirrorCreation {
                topic: creatable(topic),
                target: MirrorTargetData::of(target),
            })
            .collect();
        let request = AlterMirrorRequest {
            creations: creations.clone().into(),
            ..Default::default()
        };
        let reply = self.ask_mirror(request, "create mirrored topics").await?;
        let response: AlterMirrorResponse<'_> = reply.read()?;
        let outcomes = paired(&creations, response.creations.iter())?.map(|(asked, result)| {
            let name = asked.topic.name;
            let checked = check(result.error_code, result.error_message, || {
                format!("create topic '{name}'")
            });
            (name.to_owned(), checked)
        });
        Ok(outcomes.collect())
    }

    /// Replaces the topic's target if that has `wanted.revision`, which is 0 for an ordinary topic. Gives the target with
    /// its new revision and generation. A repeat of the last change succeeds.
    ///
    /// # Errors
    /// `INVALID_UPDATE_VERSION` if somebody else has changed the target; or if the cluster cannot be asked, or refuses.
    pub async fn alter_mirror(
        &self,
        topic: TopicId,
        wanted: &MirrorTarget,
    ) -> Result<MirrorTarget, Error> {
        let mut outcomes = self.alter_mirrors(&[(topic, wanted.clone())]).await?;
        outcomes.pop().ok_or_else(mismatch)?
    }

    /// Replaces many targets as [`Client::alter_mirror`] does. The outcomes are in their order.
    ///
    /// # Errors
    /// If the cluster cannot be asked. Some targets may have changed then.
    pub async fn alter_mirrors(
        &self,
        targets: &[(TopicId, MirrorTarget)],
    ) -> Result<Vec<Result<MirrorTarget, Error>>, Error> {
        let action = |wanted: &MirrorTarget| format!("set the role {}", wanted.role.name());
        let mut outcomes = Vec::new();
        for some in targets.chunks(AlterMirrorRequest::PARTS_MAX) {
            let request = AlterMirrorRequest {
                changes: some.iter().map(target_change).collect(),
                ..Default::default()
            };
            let reply = self.ask_mirror(request, &action(&some[0].1)).await?;
            let response: AlterMirrorResponse<'_> = reply.read()?;
            for ((_, wanted), result) in paired(some, response.changes.iter())? {
                let checked = check(result.error_code, result.error_message, || action(wanted));
                outcomes.push(checked.map(|()| MirrorTarget {
                    revision: result.revision,
                    generation: result.generation,
                    ..wanted.clone()
                }));
            }
        }
        Ok(outcomes)
    }

    /// Asks the leaders. Each partition has its own outcome.
    pub async fn mirror_standings(
        &self,
        partitions: &[TopicPartition],
    ) -> BTreeMap<TopicPartition, Result<MirrorStanding, Error>> {
        let items = partitions.iter().map(|p| (p.clone(), ())).collect();
        BTreeMap::from_iter(ask_leaders(self, &Standings, items).await)
    }

    /// Asks until the outcome of each part is known. All changes of this API may be repeated.
    async fn ask_mirror(
        &self,
        mut request: AlterMirrorRequest<'_>,
        what: &str,
    ) -> Result<Reply, Error> {
        let wait = self.options().request_timeout;
        request.timeout_ms = milliseconds(wait);
        let request: &dyn AnyRequest = &request;
        self.answered(move || async move {
            let reply = self.call_controller(request, wait).await?;
            decided(&reply, what)?;
            Ok(reply)
        })
        .await
    }
}

impl Connection {
    /// One try with the leader of these partitions. The outcomes are in the order of the parts. Calls may be pipelined.
    ///
    /// # Errors
    /// Those of [`Connection::call`], or a refusal of the whole request.
    pub async fn mirror_append(
        &self,
        holder: u64,
        parts: &[MirrorAppend],
    ) -> Result<Vec<Result<MirrorEnds, Error>>, Error> {
        let wait = self.request_timeout();
        let request = MirrorAppendRequest {
            holder,
            timeout_ms: milliseconds(wait),
            parts: parts.iter().map(append_part).collect(),
        };
        let reply = self.call(ANY_VERSION, &request, wait).await?;
        let response: MirrorAppendResponse<'_> = reply.read()?;
        check(response.error_code, response.error_message, || {
            format!("append to mirrored topics at {}", self.address())
        })?;
        let outcomes = paired(parts, response.parts.iter())?.map(|(part, result)| {
            let checked = check(result.error_code, result.error_message, || {
                format!("append to partition {}", part.partition)
            });
            checked.map(|()| MirrorEnds {
                log_start: Offset(result.log_start),
                end: Offset(result.end),
            })
        });
        Ok(outcomes.collect())
    }
}

fn target_change((topic_id, wanted): &(TopicId, MirrorTarget)) -> MirrorChange<'_> {
    MirrorChange {
        topic_id: *topic_id,
        target: MirrorTargetData::of(wanted),
    }
}

fn append_part(part: &MirrorAppend) -> MirrorAppendPart<'_> {
    MirrorAppendPart {
        topic_id: part.topic,
        partition: part.partition.0,
        generation: part.generation,
        source: part.source,
        log_start: part.log_start.map_or(-1, |start| start.0),
        report: part.report.as_ref().map(MirrorReportData::of),
        progress: part
            .progress
            .map(MirrorProgressData::of)
            .unwrap_or_default(),
        detail: part.detail.as_deref(),
        records: part.batches.clone().into(),
    }
}

struct Standings;

impl LeaderCall for Standings {
    type Item = ();
    type Out = MirrorStanding;

    async fn ask(
        &self,
        connection: &Connection,
        items: &[(TopicPartition, ())],
    ) -> Result<Vec<Outcome<MirrorStanding>>, Error> {
        let mut outcomes = Vec::new();
        for some in items.chunks(AlterMirrorRequest::PARTS_MAX) {
            let request = AlterMirrorRequest {
                partitions: some.iter().map(named).collect(),
                ..Default::default()
            };
            let reply = connection
                .call(ANY_VERSION, &request, Duration::ZERO)
                .await?;
            let response = decided(&reply, "describe mirrored partitions")?;
            for ((partition, ()), result) in paired(some, response.partitions.iter())? {
                let checked = check(result.error_code, result.error_message, || {
                    format!("describe {partition}")
                });
                let standing =
                    checked.and_then(|()| result.to_standing().ok_or_else(unknown_number));
                outcomes.push((partition.clone(), standing));
            }
        }
        Ok(outcomes)
    }
}

fn named((partition, ()): &(TopicPartition, ())) -> MirrorPartition<'_> {
    MirrorPartition {
        topic: &partition.topic,
        partition: partition.partition.0,
    }
}

/// An error if the whole request was refused, or if no controller has decided on one of its changes.
fn decided<'r>(reply: &'r Reply, what: &str) -> Result<AlterMirrorResponse<'r>, Error> {
    let response: AlterMirrorResponse<'_> = reply.read()?;
    check(response.error_code, response.error_message, || what.into())?;
    let created = response.creations.iter().map(|result| result.error_code);
    let changed = response.changes.iter().map(|result| result.error_code);
    let open = [ErrorCode::NOT_CONTROLLER, ErrorCode::REQUEST_TIMED_OUT];
    let code = created.chain(changed).find(|code| open.contains(code));
    check(code.unwrap_or(ErrorCode::NONE), None, || what.into())?;
    Ok(response)
}

/// Each part of a request with its result.
fn paired<P, R: ExactSizeIterator>(
    parts: &[P],
    results: R,
) -> Result<impl Iterator<Item = (&P, R::Item)>, Error> {
    if parts.len() == results.len() {
        Ok(parts.iter().zip(results))
    } else {
        Err(mismatch())
    }
}

fn mismatch() -> Error {
    let why = "the broker's answer about mirrored topics doesn't fit the request";
    Error::new(Kind::Protocol, why)
}

fn unknown_number() -> Error {
    let why = "the broker names a role or state that this version of corelog doesn't know: use a newer one";
    Error::new(Kind::Protocol, why)
}
