//! Commits, fetches and deletes offsets, and applies transaction markers to them.

use std::collections::BTreeSet;

use corelog_base::{CollectTree, TopicId};

use super::group::GroupMembers;
use super::offsets::{CommitSender, GroupOffsets};
use super::state::emit_reply;
use super::{
    DeleteOffsets, FetchedTopicOffsets, GroupCoordinator, GroupReply, OffsetCommitParams,
    OffsetFetchParams, TransactionalCommit, records,
};
use crate::work::{ITEM_WORK, STEP_WORK_MAX};
use crate::{
    CoordinatorEffect, CoordinatorEnv, CoordinatorMarker, CoordinatorToken, Error, Result,
};

/// The most groups that one step scans for offsets of deleted topics.
const PRUNE_GROUPS_PER_STEP: usize = 1_000;

/// An incremental scan of all groups that removes the offsets of deleted topics.
pub(super) struct DeletedTopicsSweep {
    topics: BTreeSet<TopicId>,
    /// The last group that was scanned, or None before the first step.
    last_group: Option<String>,
}

impl GroupCoordinator {
    /// Checks that a commit's group exists. A commit without a generation creates it.
    fn ensure_group_for_commit(
        &mut self,
        env: &CoordinatorEnv<'_>,
        commit: &OffsetCommitParams,
    ) -> Result<()> {
        if commit.group.is_empty() {
            return Err(Error::InvalidGroupId);
        }
        if self.groups.contains_key(&commit.group) {
            return Ok(());
        }

        if commit.membership.generation < 0 {
            self.ensure_group(&commit.group, env.wall)
        } else {
            Err(Error::GroupNotFound)
        }
    }

    /// Handles OffsetCommit: stores the valid offsets, and replies with one result per partition.
    pub(super) fn commit_offsets(
        &mut self,
        env: &CoordinatorEnv<'_>,
        commit: &OffsetCommitParams,
        token: CoordinatorToken,
        effects: &mut Vec<CoordinatorEffect>,
    ) -> Result<()> {
        self.ensure_group_for_commit(env, commit)?;
        self.commit_sequence += 1;
        let sequence = self.commit_sequence;

        let group_id = commit.group.as_str();
        let result = self.with_group(group_id, env, effects, |group, cx| {
            group.check_commit(commit, false, cx)?;

            let sender = CommitSender::of_consumer(commit);
            let outcomes = group.offsets.validate_commit(commit, sender, env);
            for (topic, partition, offset) in
                GroupOffsets::accepted_offsets(commit, &outcomes, sender, env, sequence)
            {
                cx.store(records::offset_record(group_id, topic, partition, &offset));
                group.offsets.set(topic, partition, offset);
            }

            cx.reply(token, Ok(GroupReply::Partitions(outcomes)));
            Ok(())
        });

        // A refused commit must not leave behind the group that it has created.
        self.drop_if_disposable(group_id);
        result?
    }

    /// Handles TxnOffsetCommit: keeps the valid offsets pending until the transaction's marker
    /// arrives.
    ///
    /// Their records belong to the transaction, so they are appended separately, under its
    /// producer.
    pub(super) fn commit_transactional_offsets(
        &mut self,
        env: &CoordinatorEnv<'_>,
        request: &TransactionalCommit,
        token: CoordinatorToken,
        effects: &mut Vec<CoordinatorEffect>,
    ) -> Result<()> {
        let TransactionalCommit { producer, commit } = request;
        self.ensure_group_for_commit(env, commit)?;
        self.commit_sequence += 1;
        let sequence = self.commit_sequence;

        let group_id = commit.group.as_str();
        let mut pending_records = Vec::new();
        let result = self.with_group(group_id, env, effects, |group, cx| {
            group.check_commit(commit, true, cx)?;

            let sender = CommitSender::of_producer(commit);
            let outcomes = group.offsets.validate_commit(commit, sender, env);
            for (topic, partition, offset) in
                GroupOffsets::accepted_offsets(commit, &outcomes, sender, env, sequence)
            {
                pending_records.push(records::offset_record(group_id, topic, partition, &offset));
                group.offsets.set_pending(*producer, topic, partition, offset);
            }
            Ok(outcomes)
        });

        // A refused commit must not leave behind the group that it has created.
        self.drop_if_disposable(group_id);
        let outcomes = result??;

        if !pending_records.is_empty() {
            let groups = self.groups_by_producer.entry(producer.id).or_default();
            groups.insert(group_id.to_owned());
            effects.push(CoordinatorEffect::Append {
                records: pending_records,
                producer: Some(*producer),
            });
        }

        emit_reply(token, Ok(GroupReply::Partitions(outcomes)), effects)
    }

    /// Commits or discards a producer's pending offsets in all groups, as its marker specifies.
    pub(super) fn complete_transaction(&mut self, marker: &CoordinatorMarker) {
        let groups = self.groups_by_producer.remove(&marker.producer.id);
        for group_id in groups.unwrap_or_default() {
            if let Some(group) = self.groups.get_mut(&group_id) {
                group.offsets.complete_transaction(marker);
            }
            self.drop_if_disposable(&group_id);
        }
    }

    /// Handles OffsetFetch. An unknown group has no offsets, which is not an error.
    pub(super) fn fetch_offsets(
        &mut self,
        env: &CoordinatorEnv<'_>,
        fetch: &OffsetFetchParams,
    ) -> Result<GroupReply> {
        if let Some(group) = self.groups.get(&fetch.group) {
            group.check_fetch(fetch.membership.as_ref())?;
            return Ok(GroupReply::Fetched(group.offsets.fetch(fetch, env)));
        }

        let topics = fetch.topics.iter().flatten().map(|(name, partitions)| FetchedTopicOffsets {
            name: name.clone(),
            partitions: partitions.iter().map(|index| (*index, Ok(None))).collect(),
        });
        Ok(GroupReply::Fetched(topics.collect()))
    }

    /// Handles OffsetDelete. Offsets of topics that the group still subscribes to are refused.
    pub(super) fn delete_offsets(
        &mut self,
        env: &CoordinatorEnv<'_>,
        delete: &DeleteOffsets,
        token: CoordinatorToken,
        effects: &mut Vec<CoordinatorEffect>,
    ) -> Result<()> {
        let group_id = delete.group.as_str();
        let group = self.groups.get(group_id).ok_or(Error::GroupNotFound)?;
        if let GroupMembers::Classic(classic) = &group.members
            && !group.is_empty()
            && !classic.has_consumer_protocol_type()
        {
            // The subscriptions of other protocol types are opaque, so any offset may be in use.
            return Err(Error::NonEmptyGroup);
        }

        self.with_group(group_id, env, effects, |group, cx| {
            let mut outcomes = Vec::new();
            for (topic, partitions) in &delete.topics {
                let is_subscribed = !group.is_empty() && group.is_subscribed_to(topic);
                for partition in partitions {
                    if is_subscribed {
                        outcomes.push(Err(Error::SubscribedTopic));
                        continue;
                    }

                    if group.offsets.remove(topic, *partition) {
                        cx.store(records::offset_tombstone(group_id, topic, *partition));
                    }
                    outcomes.push(Ok(()));
                }
            }

            cx.reply(token, Ok(GroupReply::Partitions(outcomes)));
        })?;

        self.drop_if_disposable(group_id);
        Ok(())
    }

    /// Starts to remove the offsets of deleted topics from all groups.
    pub(super) fn handle_deleted_topics(
        &mut self,
        topics: Vec<TopicId>,
        effects: &mut Vec<CoordinatorEffect>,
    ) {
        // Only a sweep that has not begun can take more topics, since it will still visit every
        // group.
        if let Some(sweep) = self.deleted_topic_sweeps.back_mut()
            && sweep.last_group.is_none()
        {
            sweep.topics.extend(topics);
        } else {
            self.deleted_topic_sweeps.push_back(DeletedTopicsSweep {
                topics: topics.into_iter().collect_tree(),
                last_group: None,
            });
        }

        self.sweep_deleted_topics(effects);
    }

    /// Removes the offsets of deleted topics from the next batch of groups. The next tick
    /// continues.
    pub(super) fn sweep_deleted_topics(&mut self, effects: &mut Vec<CoordinatorEffect>) {
        use std::ops::Bound::{Excluded, Unbounded};

        let Some(DeletedTopicsSweep { topics, last_group }) = self.deleted_topic_sweeps.pop_front()
        else {
            return;
        };

        let from = last_group.map_or(Unbounded, Excluded);
        let ids: Vec<String> = self
            .groups
            .range::<String, _>((from, Unbounded))
            .map(|(group_id, _)| group_id.clone())
            .take(PRUNE_GROUPS_PER_STEP)
            .collect();

        let mut records = Vec::new();
        let mut last_group = None;
        for group_id in &ids {
            if let Some(group) = self.groups.get_mut(group_id) {
                self.step_work += group.offsets.committed_count();
                group.offsets.remove_matching(
                    group_id,
                    |_, offset| topics.contains(&offset.topic_id),
                    &mut records,
                );
            }
            self.drop_if_disposable(group_id);

            last_group = Some(group_id);
            if self.step_work + records.len() * ITEM_WORK >= STEP_WORK_MAX {
                break;
            }
        }

        // More groups may follow a full batch.
        if ids.len() == PRUNE_GROUPS_PER_STEP || last_group != ids.last() {
            self.deleted_topic_sweeps
                .push_front(DeletedTopicsSweep { topics, last_group: last_group.cloned() });
        }

        if !records.is_empty() {
            effects.push(CoordinatorEffect::Append { records, producer: None });
        }
    }
}
