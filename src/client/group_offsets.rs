//! What groups have committed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corelog_base::{NodeId, Offset};
use corelog_wire::kafka::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic, AlterShareGroupOffsetsResponse,
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequestTopic,
    DeleteShareGroupOffsetsResponse, DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
    DescribeShareGroupOffsetsResponse, ErrorCode, OffsetCommitRequest,
    OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetCommitResponse,
    OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
    OffsetDeleteResponse, OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic,
    OffsetFetchRequestTopics, OffsetFetchResponse,
};

use crate::backoff::Backoff;
use crate::error::check;
use crate::groups::place;
use crate::{Client, Error, GroupMember, Isolation, Reply, TopicPartition};

/// Outcomes by partition.
pub type PartitionOutcomes = Vec<(TopicPartition, Result<(), Error>)>;

/// A committed offset, and the string that its consumer has stored with it.
pub type Commit = (Offset, String);

/// A coordinator's answer about the offsets of one group.
#[derive(Clone, Default, Debug)]
pub struct GroupOffsets {
    /// The broker that has answered.
    pub coordinator: Option<NodeId>,
    /// For a share group, its start offsets without metadata.
    pub commits: BTreeMap<TopicPartition, Commit>,
    /// The partitions whose offset an open transaction may change. `commits` lacks them.
    pub unstable: BTreeSet<TopicPartition>,
    /// The number of offsets that a share group has yet to acknowledge, where the broker reports it.
    pub share_lags: BTreeMap<TopicPartition, i64>,
}

/// The indexes of partitions, by topic.
fn indexes_by_topic(partitions: &[TopicPartition]) -> impl Iterator<Item = (&str, Vec<i32>)> {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for at in partitions {
        topics.entry(&at.topic).or_default().push(at.partition.0);
    }
    topics.into_iter()
}

/// Topics with their partitions, in order.
fn by_topic<T>(
    partitions: impl IntoIterator<Item = (TopicPartition, T)>,
) -> BTreeMap<String, Vec<(i32, T)>> {
    let mut topics: BTreeMap<String, Vec<(i32, T)>> = BTreeMap::new();
    for (partition, with) in partitions {
        let of = topics.entry(partition.topic).or_default();
        of.push((partition.partition.0, with));
    }
    topics
}

impl Client {
    /// Everything that a group has committed.
    ///
    /// # Errors
    /// If the cluster cannot be asked, or does not tell one of the offsets.
    pub async fn committed(&self, group: &str) -> Result<BTreeMap<TopicPartition, Offset>, Error> {
        let commits = self.commits(group).await?.into_iter();
        Ok(commits.map(|(at, (offset, _))| (at, offset)).collect())
    }

    /// As [`Client::committed`], with the metadata strings.
    ///
    /// # Errors
    /// The same.
    pub async fn commits(&self, group: &str) -> Result<BTreeMap<TopicPartition, Commit>, Error> {
        Ok(self
            .group_offsets(group, None, Isolation::Uncommitted)
            .await?
            .commits)
    }

    /// A group's offsets in the named partitions, or else in all that the client may describe.
    /// Only `Isolation::Committed` finds unstable offsets.
    ///
    /// # Errors
    /// If the cluster cannot be asked, or refuses one of the offsets.
    pub async fn group_offsets(
        &self,
        group: &str,
        named: Option<&[TopicPartition]>,
        isolation: Isolation,
    ) -> Result<GroupOffsets, Error> {
        let asked = OffsetFetchRequestGroup {
            group_id: group,
            topics: named.map(|named| {
                indexes_by_topic(named)
                    .map(|(name, indexes)| OffsetFetchRequestTopics {
                        name,
                        partition_indexes: indexes.into(),
                        ..Default::default()
                    })
                    .collect()
            }),
            ..Default::default()
        };
        let request = OffsetFetchRequest {
            group_id: group,
            topics: named.map(|named| {
                indexes_by_topic(named)
                    .map(|(name, indexes)| OffsetFetchRequestTopic {
                        name,
                        partition_indexes: indexes.into(),
                    })
                    .collect()
            }),
            groups: vec![asked].into(),
            require_stable: isolation == Isolation::Committed,
        };
        // Version 10 names topics by id only.
        let mut backoff = Backoff::new(self);
        loop {
            let asked = async {
                let node = self.coordinator_once(group, crate::groups::GROUPS).await?;
                let reply = self
                    .call_node(node, 2..=9, &request, Duration::ZERO)
                    .await?;
                offsets(group, node, &reply)
            };
            let error = match asked.await {
                Ok(offsets) => return Ok(offsets),
                Err(error) => error,
            };
            self.recover(&mut backoff, error).await?;
        }
    }

    /// From where on a share group has records to read, in each partition that it has begun.
    ///
    /// # Errors
    /// If the cluster cannot be asked; `Unsupported` from brokers without share groups.
    pub async fn share_starts(
        &self,
        group: &str,
    ) -> Result<BTreeMap<TopicPartition, Offset>, Error> {
        let starts = self.share_offsets(group, None).await?.commits.into_iter();
        Ok(starts.map(|(at, (start, _))| (at, start)).collect())
    }

    /// A share group's start offsets and lags in the named partitions, or else in all that the
    /// client may describe.
    ///
    /// # Errors
    /// As [`Client::share_starts`].
    pub async fn share_offsets(
        &self,
        group: &str,
        named: Option<&[TopicPartition]>,
    ) -> Result<GroupOffsets, Error> {
        let asked = DescribeShareGroupOffsetsRequestGroup {
            group_id: group,
            topics: named.map(|named| {
                indexes_by_topic(named)
                    .map(
                        |(topic_name, indexes)| DescribeShareGroupOffsetsRequestTopic {
                            topic_name,
                            partitions: indexes.into(),
                        },
                    )
                    .collect()
            }),
        };
        let request = DescribeShareGroupOffsetsRequest {
            groups: vec![asked].into(),
        };
        let code = |reply: &Reply| {
            let found: DescribeShareGroupOffsetsResponse<'_> = reply.read()?;
            let first = found.groups.first();
            Ok(first.map_or(ErrorCode::NONE, |group| group.error_code))
        };
        let (node, reply) = self.ask_group(group, &request, code).await?;
        let found: DescribeShareGroupOffsetsResponse<'_> = reply.read()?;
        let mut starts = GroupOffsets {
            coordinator: Some(node),
            ..Default::default()
        };
        let group = found.groups.first().unwrap_or_default();
        for topic in group.topics.iter() {
            for partition in topic.partitions.iter() {
                let at = place(topic.topic_name, partition.partition_index);
                check(partition.error_code, None, || format!("start in {at}"))?;
                if partition.start_offset >= 0 {
                    if partition.lag >= 0 {
                        starts.share_lags.insert(at.clone(), partition.lag);
                    }
                    starts
                        .commits
                        .insert(at, (Offset(partition.start_offset), String::new()));
                }
            }
        }
        Ok(starts)
    }

    /// Sets the start offsets of a share group. The group forgets what it has acknowledged in these partitions.
    ///
    /// # Errors
    /// If the cluster cannot be asked, or the group has members.
    pub async fn set_share_starts(
        &self,
        group: &str,
        starts: Vec<(TopicPartition, Offset)>,
    ) -> Result<PartitionOutcomes, Error> {
        let topics = by_topic(starts);
        let mut rows = Vec::new();
        for (topic_name, starts) in &topics {
            let partitions =
                starts
                    .iter()
                    .map(|(index, start)| AlterShareGroupOffsetsRequestPartition {
                        partition_index: *index,
                        start_offset: start.0,
                    });
            rows.push(AlterShareGroupOffsetsRequestTopic {
                topic_name,
                partitions: partitions.collect(),
            });
        }
        let request = AlterShareGroupOffsetsRequest {
            group_id: group,
            topics: rows.into(),
        };
        let code = |reply: &Reply| {
            Ok(reply
                .read::<AlterShareGroupOffsetsResponse<'_>>()?
                .error_code)
        };
        let (_, reply) = self.ask_group(group, &request, code).await?;
        let altered: AlterShareGroupOffsetsResponse<'_> = reply.read()?;
        let mut outcomes = Vec::new();
        for topic in altered.responses.iter() {
            for partition in topic.partitions.iter() {
                let at = place(topic.topic_name, partition.partition_index);
                let what = || format!("set the start of group '{group}' in {at}");
                let done = check(partition.error_code, partition.error_message, what);
                outcomes.push((at, done));
            }
        }
        Ok(outcomes)
    }

    /// Deletes a share group's state in all partitions of a topic.
    ///
    /// # Errors
    /// If the cluster cannot be asked or refuses, or the group has members.
    pub async fn delete_share_starts(&self, group: &str, topic: &str) -> Result<(), Error> {
        let request = DeleteShareGroupOffsetsRequest {
            group_id: group,
            topics: vec![DeleteShareGroupOffsetsRequestTopic { topic_name: topic }].into(),
        };
        let code = |reply: &Reply| {
            Ok(reply
                .read::<DeleteShareGroupOffsetsResponse<'_>>()?
                .error_code)
        };
        let (_, reply) = self.ask_group(group, &request, code).await?;
        let deleted: DeleteShareGroupOffsetsResponse<'_> = reply.read()?;
        let result = deleted.responses.first().unwrap_or_default();
        check(result.error_code, result.error_message, || {
            format!("delete the offsets of group '{group}' in '{topic}'")
        })
    }

    /// Commits offsets, for a member or from outside of the group.
    ///
    /// # Errors
    /// If the cluster cannot be asked.
    pub async fn commit_offsets(
        &self,
        group: &str,
        member: Option<&GroupMember>,
        offsets: Vec<(TopicPartition, Offset)>,
    ) -> Result<PartitionOutcomes, Error> {
        let commits = offsets
            .into_iter()
            .map(|(at, offset)| (at, (offset, String::new())))
            .collect();
        self.commit(group, member, commits).await
    }

    /// As [`Client::commit_offsets`], with metadata strings. The leader epoch is always -1, which is right in any cluster.
    ///
    /// # Errors
    /// The same.
    pub async fn commit(
        &self,
        group: &str,
        member: Option<&GroupMember>,
        commits: Vec<(TopicPartition, Commit)>,
    ) -> Result<PartitionOutcomes, Error> {
        let topics = by_topic(commits);
        let topics = topics
            .iter()
            .map(|(name, partitions)| OffsetCommitRequestTopic {
                name,
                partitions: partitions
                    .iter()
                    .map(|(index, (offset, metadata))| OffsetCommitRequestPartition {
                        partition_index: *index,
                        committed_offset: offset.0,
                        committed_metadata: Some(metadata.as_str()),
                        ..Default::default()
                    })
                    .collect(),
                ..Default::default()
            });
        let request = OffsetCommitRequest {
            group_id: group,
            generation_id_or_member_epoch: member.map_or(-1, |member| member.epoch),
            member_id: member.map_or("", |member| &member.id),
            topics: topics.collect(),
            ..Default::default()
        };
        let mut backoff = Backoff::new(self);
        loop {
            let asked = async {
                let node = self.coordinator_once(group, crate::groups::GROUPS).await?;
                let reply = self
                    .call_node(node, 2..=9, &request, Duration::ZERO)
                    .await?;
                committed(group, &reply)
            };
            let error = match asked.await {
                Ok(outcomes) => return Ok(outcomes),
                Err(error) => error,
            };
            self.recover(&mut backoff, error).await?;
        }
    }

    /// Forgets committed offsets.
    ///
    /// # Errors
    /// If the cluster cannot be asked, or the group has members that could use any of them.
    pub async fn delete_offsets(
        &self,
        group: &str,
        partitions: Vec<TopicPartition>,
    ) -> Result<PartitionOutcomes, Error> {
        let topics = by_topic(partitions.into_iter().map(|partition| (partition, ())));
        let topics = topics
            .iter()
            .map(|(name, partitions)| OffsetDeleteRequestTopic {
                name,
                partitions: partitions
                    .iter()
                    .map(|(index, ())| OffsetDeleteRequestPartition {
                        partition_index: *index,
                    })
                    .collect(),
            });
        let request = OffsetDeleteRequest {
            group_id: group,
            topics: topics.collect(),
        };
        let code = |reply: &Reply| Ok(reply.read::<OffsetDeleteResponse<'_>>()?.error_code);
        let (_, reply) = self.ask_group(group, &request, code).await?;
        let deleted: OffsetDeleteResponse<'_> = reply.read()?;
        let mut outcomes = Vec::new();
        for topic in deleted.topics.iter() {
            for partition in topic.partitions.iter() {
                let at = place(topic.name, partition.partition_index);
                let done = check(partition.error_code, None, || format!("offset of {at}"));
                outcomes.push((at, done));
            }
        }
        Ok(outcomes)
    }
}

fn offsets(group: &str, coordinator: NodeId, reply: &Reply) -> Result<GroupOffsets, Error> {
    let found: OffsetFetchResponse<'_> = reply.read()?;
    let mut all = GroupOffsets {
        coordinator: Some(coordinator),
        ..Default::default()
    };
    let mut take =
        |topic: &str, index: i32, code: ErrorCode, offset: i64, metadata: Option<&str>| {
            let at = place(topic, index);
            if code == ErrorCode::UNSTABLE_OFFSET_COMMIT {
                all.unstable.insert(at);
                return Ok(());
            }
            check(code, None, || format!("offset of group '{group}' in {at}"))?;
            if offset >= 0 {
                all.commits.insert(
                    at,
                    (Offset(offset), metadata.unwrap_or_default().to_owned()),
                );
            }
            Ok::<(), Error>(())
        };
    check(found.error_code, None, || {
        format!("offsets of group '{group}'")
    })?;
    for topic in found.topics.iter() {
        for p in topic.partitions.iter() {
            take(
                topic.name,
                p.partition_index,
                p.error_code,
                p.committed_offset,
                p.metadata,
            )?;
        }
    }
    for of in found.groups.iter() {
        check(of.error_code, None, || {
            format!("offsets of group '{group}'")
        })?;
        for topic in of.topics.iter() {
            for p in topic.partitions.iter() {
                take(
                    topic.name,
                    p.partition_index,
                    p.error_code,
                    p.committed_offset,
                    p.metadata,
                )?;
            }
        }
    }
    Ok(all)
}

/// Outcomes of a commit; what may pass is an error of the whole, so that it is tried again.
fn committed(group: &str, reply: &Reply) -> Result<PartitionOutcomes, Error> {
    let done: OffsetCommitResponse<'_> = reply.read()?;
    let mut outcomes = Vec::new();
    for topic in done.topics.iter() {
        for partition in topic.partitions.iter() {
            let at = place(topic.name, partition.partition_index);
            let code = partition.error_code;
            let outcome = check(code, None, || format!("commit {at} in group '{group}'"));
            match outcome {
                Err(error)
                    if code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION && error.is_retriable() =>
                {
                    return Err(error);
                }
                outcome => outcomes.push((at, outcome)),
            }
        }
    }
    Ok(outcomes)
}
