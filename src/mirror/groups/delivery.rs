//! Carries out the decisions about one group: first the notes, then the offsets.

use std::collections::{BTreeMap, BTreeSet};

use corelog_client::{
    Error as ClientError, Isolation, MirroredOffsetChange, OffsetNoteChange, TopicPartition,
};
use tokio::time::Instant;

use super::context::RoundContext;
use super::ends::Open;
use super::group::{Group, is_forbidden};
use super::note::OffsetNote;
use super::rule::{OffsetState, OffsetWrite};
use super::view::GroupKind;

type Writes = BTreeMap<TopicPartition, OffsetWrite>;

impl Group {
    /// Writes what the decisions ask for, and decides again by what the receiver then has.
    /// No unconditional write starts after `until`.
    pub(super) async fn deliver(
        &mut self,
        round: &RoundContext,
        open: &Open,
        until: Instant,
    ) -> Result<(), ClientError> {
        if !self.store_notes(round).await? {
            // Another process has worked on the group since it was read.
            for decision in self.decisions.values_mut() {
                decision.state = OffsetState::Pending;
            }
            return Ok(());
        }
        let mut writes = self.due_writes(round);
        if writes.is_empty() || self.is_locked_by_members() {
            return Ok(());
        }
        if self.receiver.authors.is_some() {
            self.write_conditionally(round, writes).await?;
            self.read_held_offsets(round).await?;
            self.decide(round, open);
            return Ok(());
        }
        // This receiver has no conditional write. A fresh read narrows the time for a race.
        let now = self
            .kind
            .read_offsets(
                &round.sides.to.client,
                &self.id,
                None,
                Isolation::Uncommitted,
            )
            .await?;
        writes.retain(|at, _| now.commits.get(at) == self.receiver.offsets.commits.get(at));
        if Instant::now() >= until {
            return Ok(());
        }
        if let Err(error) = self.write_unconditionally(round, &writes).await {
            let is_needed = self
                .decisions
                .values()
                .any(|one| one.state == OffsetState::Pending);
            return if is_needed || self.kind == GroupKind::Share {
                Err(error)
            } else {
                Ok(())
            };
        }
        // The notes are not read again: they must stay older than the sender's offsets.
        self.receiver.offsets = self
            .kind
            .read_offsets(
                &round.sides.to.client,
                &self.id,
                None,
                Isolation::Uncommitted,
            )
            .await?;
        self.decide(round, open);
        for at in writes.keys() {
            if let Some(note) = self.decisions.get_mut(at).and_then(|one| one.note.as_mut()) {
                note.is_earlier = false;
            }
        }
        self.store_notes(round).await.map(drop)
    }

    /// Finds out before the fence whether the ACLs allow a due deletion, by one of no partitions.
    pub(super) async fn check_deletion(&self, round: &RoundContext) -> Result<(), ClientError> {
        let is_due = self
            .decisions
            .values()
            .any(|one| one.write == Some(OffsetWrite::Delete));
        if !is_due || self.receiver.authors.is_some() {
            return Ok(());
        }
        match round
            .sides
            .to
            .client
            .delete_offsets(&self.id, Vec::new())
            .await
        {
            Err(error) if is_forbidden(&error) => Err(error),
            _ => Ok(()),
        }
    }

    fn due_writes(&self, round: &RoundContext) -> Writes {
        // Kafka expires an offset by the time of its commit, so a switch repeats the equal ones.
        let renews =
            round.is_switch && self.receiver.authors.is_none() && self.kind != GroupKind::Share;
        let due = self.decisions.iter().filter_map(|(at, decision)| {
            let earlier = self
                .earlier_decisions
                .get(at)
                .and_then(|one| one.write.as_ref());
            let write = match &decision.write {
                // A deleted topic may lose its offsets before the metadata shows the deletion. A
                // standby must keep them, so `run` waits for a second round.
                Some(OffsetWrite::Delete)
                    if !round.is_switch && earlier != Some(&OffsetWrite::Delete) =>
                {
                    return None;
                }
                None if renews && decision.state == OffsetState::Equal => {
                    OffsetWrite::Commit(self.receiver.offsets.commits.get(at)?.clone())
                }
                write => write.clone()?,
            };
            Some((at.clone(), write))
        });
        due.collect()
    }

    /// Returns false if another process has changed one of the notes.
    async fn store_notes(&mut self, round: &RoundContext) -> Result<bool, ClientError> {
        let changes = self.change_notes(round);
        round
            .destination()
            .client
            .change_offset_notes(&self.id, &changes)
            .await
    }

    fn change_notes(&mut self, round: &RoundContext) -> Vec<OffsetNoteChange> {
        let Some(notes) = &mut self.notes else {
            return Vec::new();
        };
        let decided = self
            .decisions
            .iter()
            .filter(|(_, decision)| !decision.is_deferred);
        let decided = decided.map(|(at, decision)| (at, decision.note.clone()));
        let reversed = self
            .sender
            .offsets
            .commits
            .iter()
            .filter(|(at, _)| round.reversed_topics.contains(&at.topic));
        let reversed: Vec<_> = reversed
            .map(|(at, (offset, _))| {
                let stored = notes
                    .get(at)
                    .and_then(|note| OffsetNote::decode(note, round.direction));
                (
                    at,
                    Some(OffsetNote {
                        reversed: Some(offset.0),
                        ..stored.unwrap_or_default()
                    }),
                )
            })
            .collect();
        let changes = decided.chain(reversed).filter_map(|(at, note)| {
            let topic = *round.ids.get(&at.topic)?;
            let note = note.map_or_else(Vec::new, |note| note.encode(round.direction));
            let expected = notes.insert(at.clone(), note.clone()).unwrap_or_default();
            (note != expected).then_some(OffsetNoteChange {
                topic,
                partition: at.partition,
                expected,
                note,
            })
        });
        changes.collect()
    }

    async fn write_conditionally(
        &self,
        round: &RoundContext,
        writes: Writes,
    ) -> Result<(), ClientError> {
        let mut changes = Vec::new();
        for (at, write) in writes {
            changes.extend(round.roles.flowing(&at.topic).map(|topic| {
                MirroredOffsetChange {
                    topic: topic.id,
                    partition: at.partition,
                    revision: topic.target.revision,
                    expected: self
                        .receiver
                        .offsets
                        .commits
                        .get(&at)
                        .map(|(offset, _)| *offset),
                    commit: match write {
                        OffsetWrite::Commit(commit) => Some(commit),
                        OffsetWrite::Delete => None,
                    },
                }
            }));
        }
        round
            .sides
            .to
            .client
            .change_mirrored_offsets(&self.id, &changes)
            .await
    }

    /// Commits before it deletes, because a deletion needs a further ACL.
    async fn write_unconditionally(
        &self,
        round: &RoundContext,
        writes: &Writes,
    ) -> Result<(), ClientError> {
        let client = &round.sides.to.client;
        let mut commits = Vec::new();
        let mut deleted = Vec::new();
        for (at, write) in writes {
            match write {
                OffsetWrite::Commit(commit) => commits.push((at.clone(), commit.clone())),
                OffsetWrite::Delete => deleted.push(at.clone()),
            }
        }
        let mut outcomes = match self.kind {
            _ if commits.is_empty() => Vec::new(),
            GroupKind::Share => {
                let starts = commits
                    .into_iter()
                    .map(|(at, (start, _))| (at, start))
                    .collect();
                client.set_share_starts(&self.id, starts).await?
            }
            GroupKind::Classic | GroupKind::Modern => {
                client.commit(&self.id, None, commits).await?
            }
        };
        if self.kind == GroupKind::Share {
            // Only whole topics can be deleted. The next round restores their other partitions.
            let topics: BTreeSet<_> = deleted.into_iter().map(|at| at.topic).collect();
            for topic in topics {
                client.delete_share_starts(&self.id, &topic).await?;
            }
        } else if !deleted.is_empty() {
            outcomes.extend(client.delete_offsets(&self.id, deleted).await?);
        }
        outcomes.into_iter().try_for_each(|(_, outcome)| outcome)
    }
}
