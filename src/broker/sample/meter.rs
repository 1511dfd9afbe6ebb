//! What a shard counts beside its replicas: elections, delivered bytes, and the times of some produced batches.

use std::collections::{BTreeMap, VecDeque};

use corelog_base::{Entry, GroupId, IdMap, LogIndex, Monotonic};
use corelog_consensus::ElectionReason;

use super::data::{CommitTime, CoreSample};
use crate::api::PartitionKey;
use crate::api::items::Timed;

/// So many batches are timed at once. Each append, flush and commit looks through them, so they are few.
const PROBES_MAX: usize = 16;
/// More times than the listeners choose in an interval, unless nobody takes them.
const COMMITS_MAX: usize = 16_384;

#[derive(Default)]
pub(crate) struct Meter {
    /// The oldest first.
    probes: VecDeque<Probe>,
    commits: Vec<CommitTime>,
    elections: BTreeMap<ElectionReason, u64>,
    delivered: IdMap<PartitionKey, u64>,
}

/// A batch that is timed.
struct Probe {
    group: GroupId,
    timed: Timed,
    /// The last entry of its append, and when that was. None while it is only proposed.
    appended: Option<(LogIndex, Monotonic)>,
    flushed: Option<Monotonic>,
}

impl Meter {
    /// A produce request has come, with its first batch for this group.
    pub(crate) fn produced(&mut self, group: GroupId, timed: Timed) {
        // A partition that commits nothing must not take all probes.
        let of_group = self.probes.iter().filter(|probe| probe.group == group);
        if self.probes.len() < PROBES_MAX && of_group.count() < PROBES_MAX / 4 {
            return self.probes.push_back(Probe {
                group,
                timed,
                appended: None,
                flushed: None,
            });
        }
        // The batch waits for what the last probe waits for. A later probe would count it as fast.
        let last = self.probes.iter().rposition(|probe| probe.group == group);
        let last = last.unwrap_or(self.probes.len() - 1);
        self.probes[last].timed.weight += timed.weight;
    }

    pub(crate) fn appended(
        &mut self,
        group: GroupId,
        entries: &[Entry],
        now: impl Fn() -> Monotonic,
    ) {
        for probe in &mut self.probes {
            if probe.group == group && probe.appended.is_none() {
                probe.appended = entries.last().map(|last| (last.index, now()));
            }
        }
    }

    /// All proposals of a turn have been appended. A batch that was not is refused or held.
    pub(crate) fn end_turn(&mut self) {
        self.probes.retain(|probe| probe.appended.is_some());
    }

    pub(crate) fn persisted(
        &mut self,
        group: GroupId,
        upto: LogIndex,
        now: impl Fn() -> Monotonic,
    ) {
        for probe in &mut self.probes {
            if probe.flushed.is_none() && probe.began_within(group, upto).is_some() {
                probe.flushed = Some(now());
            }
        }
    }

    pub(crate) fn committed(
        &mut self,
        group: GroupId,
        entries: &[Entry],
        now: impl Fn() -> Monotonic,
    ) {
        let (Some(last), commits) = (entries.last(), &mut self.commits) else {
            return;
        };
        self.probes.retain(|probe| {
            let Some(began) = probe.began_within(group, last.index) else {
                return true;
            };
            if commits.len() < COMMITS_MAX {
                let now = now();
                let flushed = probe.flushed.unwrap_or(now);
                commits.push(CommitTime {
                    weight: probe.timed.weight,
                    queue: probe.timed.began.since(probe.timed.read),
                    hop: began.since(probe.timed.began),
                    flush: flushed.since(began),
                    replication: now.since(flushed),
                });
            }
            false
        });
    }

    /// Gives up the batches of groups that this core no longer leads.
    pub(crate) fn keep_probes(&mut self, leads: impl Fn(GroupId) -> bool) {
        self.probes.retain(|probe| leads(probe.group));
    }

    pub(crate) fn elected(&mut self, reason: ElectionReason) {
        *self.elections.entry(reason).or_default() += 1;
    }

    pub(crate) fn delivered(&mut self, key: PartitionKey, bytes: u64) {
        *self.delivered.entry(key).or_default() += bytes;
    }

    /// Hands over what was counted, and makes room for as much again.
    pub(crate) fn take(&mut self) -> CoreSample {
        let commits = Vec::with_capacity(self.commits.len());
        let mut delivered = IdMap::default();
        delivered.reserve(self.delivered.len());
        CoreSample {
            commits: std::mem::replace(&mut self.commits, commits),
            delivered: std::mem::replace(&mut self.delivered, delivered),
            elections: std::mem::take(&mut self.elections),
            ..CoreSample::default()
        }
    }
}

impl Probe {
    /// When its batch was appended, if that is among these entries of a group.
    fn began_within(&self, group: GroupId, upto: LogIndex) -> Option<Monotonic> {
        let (index, began) = self.appended?;
        (self.group == group && index <= upto).then_some(began)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use corelog_base::{EntryKind, Offset, Term};

    use super::*;

    #[test]
    fn all_batches_of_a_stall_count_as_slow_and_other_partitions_are_still_timed() {
        let mut meter = Meter::default();
        let at = |millis: u64| move || Monotonic(millis * 1_000_000);
        let entry = |index| Entry {
            index: LogIndex(index),
            term: Term(1),
            kind: EntryKind::Batch,
            base_offset: Offset(0),
            next_offset: Offset(0),
            data: Default::default(),
        };
        let stalled = GroupId(1);
        let other = GroupId(2);
        for (group, index) in (1..=100).map(|index| (stalled, index)).chain([(other, 1)]) {
            meter.produced(
                group,
                Timed {
                    weight: 1,
                    ..Timed::default()
                },
            );
            meter.appended(group, &[entry(index)], at(0));
            meter.end_turn();
        }
        meter.committed(other, &[entry(1)], at(1));
        meter.persisted(stalled, LogIndex(100), at(2));
        meter.committed(stalled, &[entry(100)], at(900));
        let commits = meter.take().commits;
        let weight = |flush, replication| {
            let times = [flush, replication].map(Duration::from_millis);
            let found = commits.iter().filter(|c| [c.flush, c.replication] == times);
            found.map(|commit| commit.weight).sum::<u64>()
        };
        assert_eq!((weight(1, 0), weight(2, 898)), (1, 100));
    }
}
