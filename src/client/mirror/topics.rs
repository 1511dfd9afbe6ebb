//! Creates mirrored topics, changes their roles, and appends the batches of the mirror process.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{
    MirrorPartitionStatus, MirrorProgress, MirrorReport, MirrorTarget, Offset, PartitionIndex,
    TopicId,
};
use corelog_wire::kafka::{
    AlterMirrorRequest, AlterMirrorResponse, ErrorCode, MirrorAppendPart, MirrorAppendRequest,
    MirrorAppendResponse, MirrorChange, MirrorCreation, MirrorPartition, MirrorProgressData,
    MirrorReportData, MirrorTargetData,
};

use crate::admin::topics::new_topic_to_wire;
use crate::error::check_code;
use crate::protocol::{ANY_VERSION, to_wire_ms};
use crate::routing::leader_calls::{LeaderCall, PartitionResult, call_leaders};
use crate::{AnyRequest, Client, Connection, Error, ErrorKind, NewTopic, Reply, TopicPartition};

/// A topic that takes part in mirroring, in any role.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MirroredTopic {
    pub name: String,
    pub id: TopicId,
    pub partition_count: u32,
    /// The topic's mirroring record in the metadata, with the role that its partitions follow.
    pub target: MirrorTarget,
}

/// One partition's part of a MirrorAppend request: batches to append, or a status report.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct MirrorAppend {
    /// The topic's id in the cluster that receives the request.
    pub topic: TopicId,
    pub partition: PartitionIndex,
    /// The generation of the topic's role that the sender expects. See
    /// [`MirrorTarget::generation`].
    pub generation: u32,
    /// The topic's id in the other cluster.
    pub source: TopicId,
    /// Complete, consecutive batches, including fillers. Empty if this is only a report.
    pub batches: Vec<Bytes>,
    /// The offset up to which the broker trims the log, but at most to its end.
    pub log_start: Option<Offset>,
    /// The mirror process's status report for this partition.
    pub report: Option<MirrorReport>,
    /// The progress of mirroring. It accompanies each report to a partition that is a mirror.
    pub progress: Option<MirrorProgress>,
    /// The mirror process's opaque report on the topic's groups
    /// ([`MirrorPartitionStatus::detail`]). `None` leaves it unchanged.
    pub detail: Option<Bytes>,
}

/// The start and end offsets of a mirrored partition after an append.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MirrorLogBounds {
    pub log_start: Offset,
    /// The offset after the last committed record.
    pub end: Offset,
}

impl Client {
    /// Lists the topics that take part in mirroring and that this client may describe, sorted by
    /// name. The controller quorum confirms that the list has every change from before the call.
    ///
    /// # Errors
    /// `Unsupported` from Kafka. Also if the cluster cannot be reached, or refuses the request.
    pub async fn mirrored_topics(&self) -> Result<Vec<MirroredTopic>, Error> {
        let mut topics = Vec::new();
        let mut next_page = Some(String::new());
        while let Some(page_start) = next_page {
            let request = AlterMirrorRequest { list_from: Some(&page_start), ..Default::default() };
            let reply = self.call_alter_mirror(request, "list the mirrored topics").await?;

            let response: AlterMirrorResponse<'_> = reply.decode()?;
            for topic in response.topics.iter() {
                topics.push(MirroredTopic {
                    name: topic.name.to_owned(),
                    id: topic.topic_id,
                    partition_count: topic.partitions,
                    target: topic.target.to_target().ok_or_else(unknown_role_error)?,
                });
            }

            // A page that doesn't advance would make this loop endless.
            if response.list_next.is_some_and(|next_page| next_page <= page_start.as_str()) {
                return Err(response_mismatch_error());
            }
            next_page = response.list_next.map(str::to_owned);
        }

        Ok(topics)
    }

    /// Creates topics that are mirrors from their first moment. The outcomes are in the order of
    /// the topics. A topic that already mirrors the same source counts as created.
    ///
    /// # Errors
    /// If the cluster cannot be reached. Some topics may exist then.
    pub async fn create_mirrors(
        &self,
        topics: &[(NewTopic, MirrorTarget)],
    ) -> Result<Vec<Result<(), Error>>, Error> {
        let mut outcomes = Vec::new();
        for chunk in topics.chunks(AlterMirrorRequest::PARTS_MAX) {
            let names = chunk.iter().map(|(topic, _)| topic.name.clone()).collect();
            let attempt = |names| self.create_mirrors_once(chunk, names);
            let by_name = BTreeMap::from_iter(self.with_quota_retries(names, attempt).await?);

            for (topic, _) in chunk {
                outcomes
                    .push(by_name.get(&topic.name).cloned().ok_or_else(response_mismatch_error)?);
            }
        }
        Ok(outcomes)
    }

    /// Creates those of `topics` that are in `names`, without retrying after a quota error.
    async fn create_mirrors_once(
        &self,
        topics: &[(NewTopic, MirrorTarget)],
        names: BTreeSet<String>,
    ) -> Result<Vec<(String, Result<(), Error>)>, Error> {
        let creations: Vec<_> = topics
            .iter()
            .filter(|(topic, _)| names.contains(&topic.name))
            .map(|(topic, target)| MirrorCreation {
                topic: new_topic_to_wire(topic),
                target: MirrorTargetData::from_target(target),
            })
            .collect();
        let request =
            AlterMirrorRequest { creations: creations.clone().into(), ..Default::default() };
        let reply = self.call_alter_mirror(request, "create mirrored topics").await?;

        let response: AlterMirrorResponse<'_> = reply.decode()?;
        let outcomes =
            zip_with_results(&creations, response.creations.iter())?.map(|(creation, result)| {
                let name = creation.topic.name;
                let checked = check_code(result.error_code, result.error_message, || {
                    format!("create topic '{name}'")
                });
                (name.to_owned(), checked)
            });
        Ok(outcomes.collect())
    }

    /// Replaces the topic's mirror target, if its current revision is `target.revision` (0 for an
    /// ordinary topic). Returns the target with its new revision and generation. Repeating the last
    /// change succeeds.
    ///
    /// # Errors
    /// `INVALID_UPDATE_VERSION` if another client has changed the target. Also if the cluster
    /// cannot be reached, or refuses the request.
    pub async fn alter_mirror(
        &self,
        topic: TopicId,
        target: &MirrorTarget,
    ) -> Result<MirrorTarget, Error> {
        let mut outcomes = self.alter_mirrors(&[(topic, target.clone())]).await?;
        outcomes.pop().ok_or_else(response_mismatch_error)?
    }

    /// Replaces the mirror targets of many topics, like [`Client::alter_mirror`]. The outcomes are
    /// in the order of `targets`.
    ///
    /// # Errors
    /// If the cluster cannot be reached. Some targets may have changed then.
    pub async fn alter_mirrors(
        &self,
        targets: &[(TopicId, MirrorTarget)],
    ) -> Result<Vec<Result<MirrorTarget, Error>>, Error> {
        let action = |target: &MirrorTarget| format!("set the role {}", target.role.name());
        let mut outcomes = Vec::new();
        for chunk in targets.chunks(AlterMirrorRequest::PARTS_MAX) {
            let request = AlterMirrorRequest {
                changes: chunk
                    .iter()
                    .map(|(topic_id, target)| target_change_to_wire(*topic_id, target))
                    .collect(),
                ..Default::default()
            };
            let reply = self.call_alter_mirror(request, &action(&chunk[0].1)).await?;

            let response: AlterMirrorResponse<'_> = reply.decode()?;
            for ((_, target), result) in zip_with_results(chunk, response.changes.iter())? {
                let checked =
                    check_code(result.error_code, result.error_message, || action(target));
                outcomes.push(checked.map(|()| MirrorTarget {
                    revision: result.revision,
                    generation: result.generation,
                    ..target.clone()
                }));
            }
        }

        Ok(outcomes)
    }

    /// Requests each partition's mirroring status from its leader. Each has its own outcome.
    pub async fn mirror_statuses(
        &self,
        partitions: &[TopicPartition],
    ) -> BTreeMap<TopicPartition, Result<MirrorPartitionStatus, Error>> {
        let items = partitions.iter().map(|p| (p.clone(), ())).collect();
        BTreeMap::from_iter(call_leaders(self, &MirrorStatusCall, items).await)
    }

    /// Sends AlterMirror to the controller, and retries until each part has a final outcome. All
    /// changes of this API are idempotent. `context` names the operation in errors.
    async fn call_alter_mirror(
        &self,
        mut request: AlterMirrorRequest<'_>,
        context: &str,
    ) -> Result<Reply, Error> {
        let wait = self.options().request_timeout;
        request.timeout_ms = to_wire_ms(wait);
        let request: &dyn AnyRequest = &request;

        self.with_retries(move || async move {
            let reply = self.call_controller(request, wait).await?;
            decode_final_response(&reply, context)?;
            Ok(reply)
        })
        .await
    }
}

impl Connection {
    /// Sends one MirrorAppend request to the leader of these partitions, without retries. `holder`
    /// identifies the mirror process. The outcomes are in the order of `parts`. Calls may be
    /// pipelined.
    ///
    /// # Errors
    /// The errors of [`Connection::call`], or a refusal of the whole request.
    pub async fn mirror_append(
        &self,
        holder: u64,
        parts: &[MirrorAppend],
    ) -> Result<Vec<Result<MirrorLogBounds, Error>>, Error> {
        let wait = self.request_timeout();
        let request = MirrorAppendRequest {
            holder,
            timeout_ms: to_wire_ms(wait),
            parts: parts.iter().map(append_to_wire).collect(),
        };
        let reply = self.call(ANY_VERSION, &request, wait).await?;

        let response: MirrorAppendResponse<'_> = reply.decode()?;
        check_code(response.error_code, response.error_message, || {
            format!("append to mirrored topics at {}", self.address())
        })?;

        let outcomes = zip_with_results(parts, response.parts.iter())?.map(|(part, result)| {
            let checked = check_code(result.error_code, result.error_message, || {
                format!("append to partition {}", part.partition)
            });
            checked.map(|()| MirrorLogBounds {
                log_start: Offset(result.log_start),
                end: Offset(result.end),
            })
        });
        Ok(outcomes.collect())
    }
}

fn target_change_to_wire(topic_id: TopicId, target: &MirrorTarget) -> MirrorChange<'_> {
    MirrorChange { topic_id, target: MirrorTargetData::from_target(target) }
}

/// Converts one partition's append to its entry in the request.
fn append_to_wire(part: &MirrorAppend) -> MirrorAppendPart<'_> {
    MirrorAppendPart {
        topic_id: part.topic,
        partition: part.partition.0,
        generation: part.generation,
        source: part.source,
        log_start: part.log_start.map_or(-1, |start| start.0),
        report: part.report.as_ref().map(MirrorReportData::from_report),
        progress: part.progress.map(MirrorProgressData::from_progress).unwrap_or_default(),
        detail: part.detail.as_deref(),
        records: part.batches.clone().into(),
    }
}

/// The request for the mirroring status of partitions.
struct MirrorStatusCall;

impl LeaderCall for MirrorStatusCall {
    type Input = ();
    type Output = MirrorPartitionStatus;

    async fn send(
        &self,
        connection: &Connection,
        items: &[(TopicPartition, ())],
    ) -> Result<Vec<PartitionResult<MirrorPartitionStatus>>, Error> {
        let mut outcomes = Vec::new();
        for chunk in items.chunks(AlterMirrorRequest::PARTS_MAX) {
            let request = AlterMirrorRequest {
                partitions: chunk
                    .iter()
                    .map(|(partition, ())| partition_to_wire(partition))
                    .collect(),
                ..Default::default()
            };
            let reply = connection.call(ANY_VERSION, &request, Duration::ZERO).await?;

            let response = decode_final_response(&reply, "describe mirrored partitions")?;
            for ((partition, ()), result) in zip_with_results(chunk, response.partitions.iter())? {
                let checked = check_code(result.error_code, result.error_message, || {
                    format!("describe {partition}")
                });
                let status =
                    checked.and_then(|()| result.to_status().ok_or_else(unknown_role_error));
                outcomes.push((partition.clone(), status));
            }
        }

        Ok(outcomes)
    }
}

fn partition_to_wire(partition: &TopicPartition) -> MirrorPartition<'_> {
    MirrorPartition { topic: &partition.topic, partition: partition.partition.0 }
}

/// Decodes an AlterMirror response. Fails if the whole request was refused, or if no controller has
/// decided on one of its changes.
fn decode_final_response<'r>(
    reply: &'r Reply,
    context: &str,
) -> Result<AlterMirrorResponse<'r>, Error> {
    let response: AlterMirrorResponse<'_> = reply.decode()?;
    check_code(response.error_code, response.error_message, || context.into())?;

    let created = response.creations.iter().map(|result| result.error_code);
    let changed = response.changes.iter().map(|result| result.error_code);
    let undecided = [ErrorCode::NOT_CONTROLLER, ErrorCode::REQUEST_TIMED_OUT];
    let code = created.chain(changed).find(|code| undecided.contains(code));
    check_code(code.unwrap_or(ErrorCode::NONE), None, || context.into())?;
    Ok(response)
}

/// Pairs each part of a request with its result. Fails if their numbers differ.
fn zip_with_results<P, R: ExactSizeIterator>(
    parts: &[P],
    results: R,
) -> Result<impl Iterator<Item = (&P, R::Item)>, Error> {
    if parts.len() == results.len() {
        Ok(parts.iter().zip(results))
    } else {
        Err(response_mismatch_error())
    }
}

/// Creates the error for a response that doesn't match its request.
fn response_mismatch_error() -> Error {
    let message = "the broker's response about mirrored topics doesn't match the request";
    Error::new(ErrorKind::Protocol, message)
}

/// Creates the error for a role or state that only a newer version of corelog can decode.
fn unknown_role_error() -> Error {
    let message = "the broker names a role or state that this version of corelog doesn't support: use a newer one";
    Error::new(ErrorKind::Protocol, message)
}
