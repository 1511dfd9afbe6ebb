//! Commits, fetches and deletes offsets, and applies transaction markers to them.

use std::collections::BTreeSet;

use corelog_base::{CollectTree, TopicId};

use super::group::Members;
use super::offsets::{Committer, Offset, Offsets};
use super::state::answer;
use super::{
    Commit, DeleteOffsets, Fetch, FetchedTopic, Groups, Reply, TransactionalCommit, records,
};
use crate::{At, Effect, Error, Marker, Result, Token};

/// The number of groups that one step scans for offsets of deleted topics.
const PRUNED_GROUPS/*>PRUNE_GROUPS_PER_STEP*/: usize = 1_000;

/// An incremental scan of all groups that removes the offsets of deleted topics.
pub(super) struct Gone/*>DeletedTopicsSweep*/ {
    topics: BTreeSet<TopicId>,
    /// The last group that was scanned, or None before the first step.
    after/*>last_group*/: Option<String>,
}

impl Groups {
    /// Checks that a commit's group exists. A commit without a generation creates it.
    fn ensure_commit/*>ensure_group_for_commit*/(&mut self, env: &At<'_>, commit: &Commit) -> Result<()> {
        if commit.group.is_empty() {
            return Err(Error::InvalidGroupId);
        }
        if self.groups.contains_key(&commit.group) {
            return Ok(());
        }
        if commit.membership.generation < 0 {
            self.ensure(&commit.group, env.wall)
        } else {
            Err(Error::GroupNotFound)
        }
    }

    /// Handles OffsetCommit: stores the valid offsets, and replies with one result per partition.
    pub(super) fn commit/*>commit_offsets*/(
        &mut self,
        env: &At<'_>,
        commit: &Commit,
        committer: Committer,
        token: Token,
        effects: &mut Vec<Effect>,
    ) -> Result<()> {
        self.ensure_commit(env, commit)?;
        self.commits += 1;
        let sequence = self.commits;
        let group_id = commit.group.as_str();
        let result = self.with(group_id, env, effects, |group, cx| {
            group.check_commit(commit, false, cx)?;
            let outcomes = Offsets::judge(commit, env);
            for (topic, partition, offset) in
                Offsets::of_commit(commit, &outcomes, committer, env, sequence)
            {
                cx.store(records::offset(group_id, topic, partition, &offset));
                group.offsets.set(topic, partition, offset);
            }
            cx.reply(token, Ok(Reply::Partitions(outcomes)));
            Ok(())
        });
        self.forget(group_id);
        result?
    }

    /// Handles TxnOffsetCommit: keeps the valid offsets pending until the transaction's marker
    /// arrives.
    ///
    /// Their records belong to the transaction, so they are appended separately, under its
    /// producer.
    pub(super) fn commit_pending/*>commit_transactional_offsets*/(
        &mut self,
        env: &At<'_>,
        request: &TransactionalCommit,
        token: Token,
        effects: &mut Vec<Effect>,
    ) -> Result<()> {
        let TransactionalCommit { producer, commit } = request;
        self.ensure_commit(env, commit)?;
        self.commits += 1;
        let sequence = self.commits;
        let group_id = commit.group.as_str();
        let mut pending_records = Vec::new();
        let result = self.with(group_id, env, effects, |group, cx| {
            group.check_commit(commit, true, cx)?;
            let outcomes = Offsets::judge(commit, env);
            for (topic, partition, offset) in
                Offsets::of_commit(commit, &outcomes, Committer::Client, env, sequence)
            {
                pending_records.push(records::offset(group_id, topic, partition, &offset));
                let offsets = &mut group.offsets;
                offsets.set_pending(*producer, topic, partition, offset);
            }
            Ok(outcomes)
        });
        self.forget(group_id);
        let outcomes = result??;
        if !pending_records.is_empty() {
            let groups = self.producers.entry(producer.id).or_default();
            groups.insert(group_id.to_owned());
            effects.push(Effect::Append {
                records: pending_records,
                producer: Some(*producer),
            });
        }
        answer(token, Ok(Reply::Partitions(outcomes)), effects)
    }

    /// Commits or discards a producer's pending offsets in all groups, as its marker specifies.
    pub(super) fn decide/*>complete_transaction*/(&mut self, marker: &Marker) {
        let groups = self.producers.remove(&marker.producer.id);
        for group_id in groups.unwrap_or_default() {
            if let Some(group) = self.groups.get_mut(&group_id) {
                group.offsets.decide(marker);
            }
            self.forget(&group_id);
        }
    }

    /// Handles OffsetFetch. An unknown group has no offsets, which is not an error.
    pub(super) fn fetch/*>fetch_offsets*/(&mut self, env: &At<'_>, fetch: &Fetch) -> Result<Reply> {
        if let Some(group) = self.groups.get(&fetch.group) {
            group.check_fetch(fetch.membership.as_ref())?;
            return Ok(Reply::Fetched(group.offsets.fetch(fetch, env)));
        }
        let without_offsets = |(name, partitions): &(String, Vec<i32>)| FetchedTopic {
            name: name.clone(),
            partitions: partitions.iter().map(|index| (*index, Ok(None))).collect(),
        };
        let topics = fetch.topics.iter().flatten().map(without_offsets);
        Ok(Reply::Fetched(topics.collect()))
    }

    /// Handles OffsetDelete. Offsets of topics that the group still subscribes to are refused.
    pub(super) fn delete_offsets(
        &mut self,
        env: &At<'_>,
        delete: &DeleteOffsets,
        token: Token,
        effects: &mut Vec<Effect>,
    ) -> Result<()> {
        let group_id = delete.group.as_str();
        let group = self.groups.get(group_id).ok_or(Error::GroupNotFound)?;
        if let Members::Classic(classic) = &group.members
            && !group.is_empty()
            && !classic.is_consumers()
        {
            // The subscriptions of other protocol types are opaque, so any offset may be in use.
            return Err(Error::NonEmptyGroup);
        }
        self.with(group_id, env, effects, |group, cx| {
            let mut outcomes = Vec::new();
            for (topic, partitions) in &delete.topics {
                let is_subscribed = !group.is_empty() && group.subscribes(topic);
                for partition in partitions {
                    if !is_subscribed && group.offsets.remove(topic, *partition) {
                        cx.store(records::no_offset(group_id, topic, *partition));
                    }
                    outcomes.push(if is_subscribed {
                        Err(Error::SubscribedTopic)
                    } else {
                        Ok(())
                    });
                }
            }
            cx.reply(token, Ok(Reply::Partitions(outcomes)));
        })?;
        self.forget(group_id);
        Ok(())
    }

    /// Starts to remove the offsets of deleted topics from all groups.
    pub(super) fn delete_topics/*>handle_deleted_topics*/(&mut self, topics: Vec<TopicId>, effects: &mut Vec<Effect>) {
        // Only a sweep that has not begun can take more topics, since it will still visit every
        // group.
        match self.gone.back_mut().filter(|sweep| sweep.after.is_none()) {
            Some(sweep) => sweep.topics.extend(topics),
            None => self.gone.push_back(Gone {
                topics: topics.into_iter().collect_tree(),
                after: None,
            }),
        }
        self.prune_some(effects);
    }

    /// Removes the offsets of deleted topics from the next batch of groups. The next tick
    /// continues.
    pub(super) fn prune_some/*>sweep_deleted_topics*/(&mut self, effects: &mut Vec<Effect>) {
        use std::ops::Bound::{Excluded, Unbounded};
        let Some(Gone { topics, after }) = self.gone.pop_front() else {
            return;
        };
        let from = after.map_or(Unbounded, Excluded);
        let ids = self.groups.range::<String, _>((from, Unbounded));
        let ids: Vec<String> = ids.map(|(group_id, _)| group_id.clone()).take(PRUNED_GROUPS).collect();
        let mut records = Vec::new();
        for group_id in &ids {
            if let Some(group) = self.groups.get_mut(group_id) {
                let is_deleted = |_: &str, offset: &Offset| topics.contains(&offset.topic);
                group.offsets.prune(group_id, is_deleted, &mut records);
            }
            self.forget(group_id);
        }
        if ids.len() == PRUNED_GROUPS {
            let after = ids.last().cloned();
            self.gone.push_front(Gone { topics, after });
        }
        if !records.is_empty() {
            effects.push(Effect::Append {
                records,
                producer: None,
            });
        }
    }
}
