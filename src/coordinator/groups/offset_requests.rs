//! Requests about offsets, and what decides about those of transactions.

use std::collections::BTreeSet;

use corelog_base::{CollectTree, TopicId};

use super::group::Members;
use super::offsets::{Committer, Offset, Offsets};
use super::state::answer;
use super::{
    Commit, DeleteOffsets, Fetch, FetchedTopic, Groups, Reply, TransactionalCommit, records,
};
use crate::{At, Effect, Error, Marker, Result, Token};

/// How many groups one step looks through for offsets of deleted topics.
const PRUNED_GROUPS: usize = 1_000;

/// Topics that are gone, and where the look for their offsets stands.
pub(super) struct Gone {
    topics: BTreeSet<TopicId>,
    /// The last group that was looked at.
    after: Option<String>,
}

impl Groups {
    /// Makes a group for offsets from outside of any generation.
    fn ensure_commit(&mut self, at: &At<'_>, commit: &Commit) -> Result<()> {
        if commit.group.is_empty() {
            return Err(Error::InvalidGroupId);
        }
        if self.groups.contains_key(&commit.group) {
            return Ok(());
        }
        if commit.membership.generation < 0 {
            self.ensure(&commit.group, at.wall)
        } else {
            Err(Error::GroupNotFound)
        }
    }

    pub(super) fn commit(
        &mut self,
        at: &At<'_>,
        commit: &Commit,
        committer: Committer,
        token: Token,
        out: &mut Vec<Effect>,
    ) -> Result<()> {
        self.ensure_commit(at, commit)?;
        self.commits += 1;
        let place = self.commits;
        let id = commit.group.as_str();
        let done = self.with(id, at, out, |group, cx| {
            group.check_commit(commit, false, cx)?;
            let judged = Offsets::judge(commit, at);
            for (topic, partition, offset) in
                Offsets::of_commit(commit, &judged, committer, at, place)
            {
                cx.store(records::offset(id, topic, partition, &offset));
                group.offsets.set(topic, partition, offset);
            }
            cx.reply(token, Ok(Reply::Partitions(judged)));
            Ok(())
        });
        self.forget(id);
        done?
    }

    /// The records are in the transaction, so they are appended on their own.
    pub(super) fn commit_pending(
        &mut self,
        at: &At<'_>,
        request: &TransactionalCommit,
        token: Token,
        out: &mut Vec<Effect>,
    ) -> Result<()> {
        let TransactionalCommit { producer, commit } = request;
        self.ensure_commit(at, commit)?;
        self.commits += 1;
        let place = self.commits;
        let id = commit.group.as_str();
        let mut stored = Vec::new();
        let done = self.with(id, at, out, |group, cx| {
            group.check_commit(commit, true, cx)?;
            let judged = Offsets::judge(commit, at);
            for (topic, partition, offset) in
                Offsets::of_commit(commit, &judged, Committer::Client, at, place)
            {
                stored.push(records::offset(id, topic, partition, &offset));
                let offsets = &mut group.offsets;
                offsets.set_pending(*producer, topic, partition, offset);
            }
            Ok(judged)
        });
        self.forget(id);
        let judged = done??;
        if !stored.is_empty() {
            let groups = self.producers.entry(producer.id).or_default();
            groups.insert(id.to_owned());
            out.push(Effect::Append {
                records: stored,
                producer: Some(*producer),
            });
        }
        answer(token, Ok(Reply::Partitions(judged)), out)
    }

    pub(super) fn decide(&mut self, marker: &Marker) {
        let groups = self.producers.remove(&marker.producer.id);
        for id in groups.unwrap_or_default() {
            if let Some(group) = self.groups.get_mut(&id) {
                group.offsets.decide(marker);
            }
            self.forget(&id);
        }
    }

    pub(super) fn fetch(&mut self, at: &At<'_>, fetch: &Fetch) -> Result<Reply> {
        if let Some(group) = self.groups.get(&fetch.group) {
            group.check_fetch(fetch.membership.as_ref())?;
            return Ok(Reply::Fetched(group.offsets.fetch(fetch, at)));
        }
        let nothing = |(name, partitions): &(String, Vec<i32>)| FetchedTopic {
            name: name.clone(),
            partitions: partitions.iter().map(|index| (*index, Ok(None))).collect(),
        };
        let topics = fetch.topics.iter().flatten().map(nothing);
        Ok(Reply::Fetched(topics.collect()))
    }

    pub(super) fn delete_offsets(
        &mut self,
        at: &At<'_>,
        delete: &DeleteOffsets,
        token: Token,
        out: &mut Vec<Effect>,
    ) -> Result<()> {
        let id = delete.group.as_str();
        let group = self.groups.get(id).ok_or(Error::GroupNotFound)?;
        if let Members::Classic(classic) = &group.members
            && !group.is_empty()
            && !classic.is_consumers()
        {
            // What the members of another protocol read is not known here.
            return Err(Error::NonEmptyGroup);
        }
        self.with(id, at, out, |group, cx| {
            let mut outcomes = Vec::new();
            for (topic, partitions) in &delete.topics {
                let read = !group.is_empty() && group.subscribes(topic);
                for partition in partitions {
                    if !read && group.offsets.remove(topic, *partition) {
                        cx.store(records::no_offset(id, topic, *partition));
                    }
                    outcomes.push(if read {
                        Err(Error::SubscribedTopic)
                    } else {
                        Ok(())
                    });
                }
            }
            cx.reply(token, Ok(Reply::Partitions(outcomes)));
        })?;
        self.forget(id);
        Ok(())
    }

    /// Topics are gone, and with them their offsets.
    pub(super) fn delete_topics(&mut self, topics: Vec<TopicId>, out: &mut Vec<Effect>) {
        match self.gone.back_mut().filter(|gone| gone.after.is_none()) {
            Some(gone) => gone.topics.extend(topics),
            None => self.gone.push_back(Gone {
                topics: topics.into_iter().collect_tree(),
                after: None,
            }),
        }
        self.prune_some(out);
    }

    /// Looks through a part of the groups, the next part at the next tick.
    pub(super) fn prune_some(&mut self, out: &mut Vec<Effect>) {
        use std::ops::Bound::{Excluded, Unbounded};
        let Some(Gone { topics, after }) = self.gone.pop_front() else {
            return;
        };
        let from = after.map_or(Unbounded, Excluded);
        let ids = self.groups.range::<String, _>((from, Unbounded));
        let ids: Vec<String> = ids.map(|(id, _)| id.clone()).take(PRUNED_GROUPS).collect();
        let mut records = Vec::new();
        for id in &ids {
            if let Some(group) = self.groups.get_mut(id) {
                let gone = |_: &str, offset: &Offset| topics.contains(&offset.topic);
                group.offsets.prune(id, gone, &mut records);
            }
            self.forget(id);
        }
        if ids.len() == PRUNED_GROUPS {
            let after = ids.last().cloned();
            self.gone.push_front(Gone { topics, after });
        }
        if !records.is_empty() {
            out.push(Effect::Append {
                records,
                producer: None,
            });
        }
    }
}
