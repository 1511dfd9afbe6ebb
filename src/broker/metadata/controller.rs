//! The controller: what decides on changes of the metadata. It lives on core 0 only.
//!
//! It plans a change against an image that holds all that it has proposed, so changes may follow
//! each other without waiting. It answers once the change is committed and every core of this node
//! has applied it and brought up the groups that it makes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use corelog_base::{
    CollectTree, CoreId, Entry, EntryKind, GroupId, LogIndex, Member, Monotonic, NodeId,
};
use corelog_base::{LogStart, Offset, Term};
use corelog_cluster::{Image, Observed, Record, plan_steps};
use corelog_consensus::{Consensus, In, Role};

use super::Replay;
use super::news::{Fresh, Published};
use super::observer::Observer;
use super::plan::{Planned, Planner};
use super::step_log::log_step;
use crate::Error;
use crate::api::admin::{AdminReply, AdminRequest};
use crate::api::{Leadership, Quorum};
use crate::replica::{Patience, Starts};
use crate::step::effects::Effects;
use crate::step::message::{Reply, ReplyTo};

/// After this many entries the image is written as one record, and what is before it is dropped.
const ENTRIES_MAX: u64 = 20_000;
/// So long the entries before a snapshot stay for a member that lags. They may be corrupt, and then only the snapshot
/// brings that member on. It is one record, so a longer wait would save little.
const START_WAIT_MAX: Duration = Duration::from_secs(5);
/// Changes that wait for their commit. A connection asks for one at a time, so only those whose askers have given up
/// can fill this.
const PROPOSED_MAX: usize = 16_384;

pub(crate) struct Controller {
    node: NodeId,
    cores: u16,
    /// Those that found a cluster, if there is none yet.
    voters: Vec<Member>,
    /// Who leads the metadata's group, as far as this node knows.
    leadership: Leadership,
    /// The committed metadata and all that is proposed on top of it, while this node leads.
    planned: Image,
    leads: bool,
    ready: bool,
    /// The offset of the next proposal.
    next_offset: Offset,
    /// The last entry that was published.
    applied: LogIndex,
    /// Where the log starts, and whether a snapshot is on its way.
    start: LogIndex,
    snapshot_proposed: bool,
    /// Corruption was found in the log since its latest snapshot.
    is_corrupt: bool,
    /// What consensus was told of that.
    damage_said: bool,
    /// The log starts there once no member needs what lies before.
    start_due: Option<LogStart>,
    start_waits: Patience,
    /// Proposed changes: (the offset that must commit, who asked, the answer).
    proposed: VecDeque<(Offset, ReplyTo, AdminReply)>,
    version: u64,
    /// Committed changes that some core has not applied yet.
    applying: BTreeMap<u64, Applying>,
    /// Requests that wait for entries that have not committed here.
    following: Vec<Following>,
    observer: Observer,
    /// The cluster may have something to do by itself.
    is_due: bool,
    /// Why this replica takes no more changes.
    failure: Option<Error>,
}

struct Following {
    index: LogIndex,
    until: Monotonic,
    to: ReplyTo,
}

struct Applying {
    cores: BTreeSet<CoreId>,
    answers: Vec<(ReplyTo, AdminReply)>,
    /// Requests that wait for this change, or for one before it.
    followers: Vec<ReplyTo>,
}

impl Controller {
    /// At a start. What was replayed comes with the first updates.
    pub(crate) fn new(
        node: NodeId,
        cores: u16,
        voters: Vec<Member>,
        replay: &Replay,
    ) -> (Self, Vec<Published>) {
        let start = replay.restored.as_ref().map(|group| group.start.index);
        let mut controller = Self {
            node,
            cores,
            voters,
            leadership: Leadership::UNKNOWN,
            planned: Image::default(),
            leads: false,
            ready: false,
            next_offset: Offset(0),
            applied: replay.applied,
            start: start.unwrap_or(LogIndex(1)),
            snapshot_proposed: false,
            is_corrupt: false,
            damage_said: false,
            start_due: None,
            start_waits: Patience::default(),
            proposed: VecDeque::new(),
            version: 0,
            applying: BTreeMap::new(),
            following: Vec::new(),
            observer: Observer::default(),
            is_due: false,
            failure: None,
        };
        let deleted = replay.deleted.topics().cloned().collect();
        let deleted = controller.publish(Fresh::Deleted(deleted), Vec::new());
        let records = vec![replay.image.snapshot()];
        let first = controller.publish(Fresh::Records(records), Vec::new());
        (controller, vec![deleted, first])
    }

    pub(crate) fn take_role(
        &mut self,
        leadership: Leadership,
        role: Role,
        log_end: Offset,
        fx: &mut Effects,
    ) {
        self.leadership = leadership;
        if role != Role::Leader {
            self.plan_no_more();
            // What was proposed may still commit, under another leader.
            return self.answer_proposed(Offset(0), &Error::TimedOut, fx);
        }
        if !self.leads {
            self.leads = true;
            self.ready = false;
            self.next_offset = log_end;
        }
    }

    /// The proposal at this offset was not taken, nor was any after it: they surely come to nothing.
    /// Those before it go on until another node leads.
    pub(crate) fn refused(&mut self, from: Offset, fx: &mut Effects) {
        self.plan_no_more();
        let error = self.not_controller();
        self.answer_proposed(from, &error, fx);
    }

    /// This replica's log takes no more entries, or its engine has failed. Where other nodes go on with
    /// the metadata, this one would serve an old image for ever, so its process ends. The only replica
    /// serves what it has, and refuses changes.
    pub(crate) fn fail(&mut self, why: &str, has_peers: bool, fx: &mut Effects) {
        if has_peers {
            fx.fatal = Some(format!("this node's replica of the metadata failed: {why}"));
            return;
        }
        if self.failure.is_none() {
            tracing::error!("the metadata takes no more changes: {why}");
        }
        let error = Error::Storage(why.to_owned());
        self.answer_proposed(Offset(0), &error, fx);
        self.failure = Some(error);
    }

    /// What is planned on top of the committed metadata counts no more.
    fn plan_no_more(&mut self) {
        self.leads = false;
        self.ready = false;
        self.snapshot_proposed = false;
    }

    /// Tells this to everybody whose change was proposed at `from` or after it.
    fn answer_proposed(&mut self, from: Offset, error: &Error, fx: &mut Effects) {
        let place = self.proposed.partition_point(|(until, ..)| *until <= from);
        for (_, to, _) in self.proposed.drain(place..) {
            fx.reply(to, Reply::Admin(Err(error.clone())));
        }
    }

    /// An entry of this leadership is committed, and with it everything before: plan from here. A leader that was
    /// alone and gets others goes on in another term. It has lost nothing, and may have proposed more already.
    pub(crate) fn opened(&mut self, committed: &Image) -> Vec<Published> {
        if !self.ready {
            self.planned = committed.clone();
            self.ready = true;
        }
        vec![self.publish(Fresh::Complete, Vec::new())]
    }

    /// None unless this node decides.
    pub(crate) fn planned(&self) -> Option<&Image> {
        self.ready.then_some(&self.planned)
    }

    fn not_controller(&self) -> Error {
        not_controller(self.leadership, self.node)
    }

    /// A change that a listener asks for: it is planned and proposed.
    pub(crate) fn admin(
        &mut self,
        to: ReplyTo,
        request: AdminRequest,
        random: &dyn Fn() -> u64,
        fx: &mut Effects,
    ) {
        if let Some(failure) = &self.failure {
            return fx.reply(to, Reply::Admin(Err(failure.clone())));
        }
        if !self.leads || !self.ready {
            return fx.reply(to, Reply::Admin(Err(self.not_controller())));
        }
        if self.proposed.len() >= PROPOSED_MAX {
            tracing::warn!(
                "a change of the metadata is refused: {PROPOSED_MAX} earlier ones wait for their commit"
            );
            return fx.reply(to, Reply::Admin(Err(Error::TimedOut)));
        }
        // The partitions that moved make room for the next ones.
        self.is_due |= matches!(
            request.content(),
            AdminRequest::Moved { .. } | AdminRequest::SetNodeState { .. }
        );
        // A node that may not join asks again all the time, whoever leads.
        let asks_again = matches!(request, AdminRequest::Admit(_));
        let Planned { records, answer } = Planner::plan(
            &mut self.planned,
            request,
            (&self.voters, self.observer.observed()),
            random,
        );
        // A leader may have been replaced without knowing. What it refuses, or finds done already, is true once an entry
        // has committed behind it, if only an empty one.
        let has_peers = self.voters.len().max(self.planned.voters().len()) > 1;
        let must_show = has_peers && !asks_again && self.proposed.is_empty();
        if must_show || !records.is_empty() {
            self.propose(&records, fx);
        } else if self.proposed.is_empty() {
            return fx.reply(to, Reply::Admin(Ok(answer)));
        }
        // Where nothing is to be changed, that may be because of a proposal that can still get lost.
        self.proposed.push_back((self.next_offset, to, answer));
    }

    /// What the cluster does by itself: see [`plan_steps`]. Called by the clock.
    pub(crate) fn look_after(&mut self, now: Monotonic, observed: Observed, fx: &mut Effects) {
        self.observer.update(now, &self.planned, observed);
        let has_left = |node| self.ready && self.planned.node(node).is_none();
        self.observer
            .retain_disks(|node| self.leads && !has_left(node));
        self.is_due = true;
        self.go_on(fx);
    }

    pub(crate) fn observed(&self) -> &Observed {
        self.observer.observed()
    }

    pub(crate) fn observer_mut(&mut self) -> &mut Observer {
        &mut self.observer
    }

    /// Plans the next steps if something has happened since the last ones.
    pub(crate) fn go_on(&mut self, fx: &mut Effects) {
        if !self.leads || !self.ready || self.failure.is_some() || !std::mem::take(&mut self.is_due)
        {
            return;
        }
        let records = plan_steps(&self.planned, self.observer.observed());
        if records.is_empty() {
            return;
        }
        for record in &records {
            log_step(record);
            // Nobody brings up groups for a plan: only what is committed counts.
            let _ = self.planned.apply(record);
        }
        self.propose(&records, fx);
    }

    fn propose(&mut self, records: &[Record], fx: &mut Effects) {
        let base_offset = self.next_offset;
        self.next_offset = base_offset.plus(1);
        fx.inputs.push(In::Propose {
            group: GroupId::METADATA,
            kind: EntryKind::Metadata,
            base_offset,
            data: corelog_cluster::encode(records),
        });
    }

    /// Known to the leader only. `last` is the last entry of its log.
    pub(crate) fn quorum(
        &self,
        last: Option<LogIndex>,
        voters: &[Member],
    ) -> Result<Quorum, Error> {
        let after = |index: LogIndex| i64::try_from(index.0 + 1).unwrap_or(i64::MAX);
        let last = last.filter(|_| self.ready).ok_or(self.not_controller())?;
        Ok(Quorum {
            leader: self.node,
            epoch: self.leadership.epoch,
            high_watermark: after(self.applied),
            log_end: after(last),
            voters: voters.iter().map(|voter| voter.node).collect(),
        })
    }

    /// Entries of the metadata's log are committed. `term_at` tells of the log, which may start
    /// again with a snapshot: that start is kept for `take_start`.
    pub(crate) fn committed(
        &mut self,
        entries: &[Entry],
        term_at: &dyn Fn(LogIndex) -> Option<Term>,
        fx: &mut Effects,
    ) -> Vec<Published> {
        let mut published = Vec::new();
        for entry in entries {
            if entry.index <= self.applied {
                continue;
            }
            self.applied = entry.index;
            if entry.kind != EntryKind::Metadata {
                continue;
            }
            let mut answers = Vec::new();
            while let Some((until, _, _)) = self.proposed.front()
                && *until <= entry.next_offset
                && let Some((_, to, answer)) = self.proposed.pop_front()
            {
                answers.push((to, answer));
            }
            let records = corelog_cluster::decode(&entry.data)
                .unwrap_or_else(|e| panic!("committed metadata at index {}: {e}", entry.index));
            let snapshot = matches!(records.first(), Some(Record::Snapshot(_)));
            published.push(self.publish(Fresh::Records(records), answers));
            if snapshot && let Some(term_before) = term_at(LogIndex(entry.index.0 - 1)) {
                self.start = entry.index;
                self.snapshot_proposed = false;
                self.is_corrupt = false;
                self.start_due = Some(LogStart {
                    index: entry.index,
                    term_before,
                    offset: entry.base_offset,
                });
            }
        }
        let applied = self.applied;
        let reached = self.following.extract_if(.., |f| f.index <= applied);
        for Following { to, .. } in reached.collect::<Vec<_>>() {
            self.follow_applying(to, fx);
        }
        published
    }

    /// Where the log may start next: at the latest snapshot, unless it waits for a member.
    pub(crate) fn take_start(&mut self, consensus: &Consensus, now: Monotonic) -> Option<LogStart> {
        let index = self.start_due?.index;
        let starts = Starts {
            wished: index.min(consensus.removable(GroupId::METADATA)),
            held: consensus.compactable(GroupId::METADATA),
        };
        let allowed = self.start_waits.allow(starts, now, START_WAIT_MAX);
        self.start_due.take_if(|_| allowed == index)
    }

    /// Answers once every core of this node has applied the metadata up to `index`, or after `until` if
    /// these entries have not come by then.
    pub(crate) fn follow(
        &mut self,
        to: ReplyTo,
        (index, until): (LogIndex, Monotonic),
        fx: &mut Effects,
    ) {
        if index <= self.applied {
            self.follow_applying(to, fx)
        } else {
            // Bounded by the requests that cores and listeners may have under way.
            self.following.push(Following { index, until, to })
        }
    }

    /// Those who ask give up by themselves. But each answer that is still to come takes a place in the
    /// lane between two cores.
    pub(crate) fn end_follows(&mut self, now: Monotonic, fx: &mut Effects) {
        for Following { to, .. } in self.following.extract_if(.., |f| f.until <= now) {
            fx.reply(to, Reply::Followed(false));
        }
    }

    fn follow_applying(&mut self, to: ReplyTo, fx: &mut Effects) {
        match self.applying.last_entry() {
            Some(mut last) => last.get_mut().followers.push(to),
            None => fx.reply(to, Reply::Followed(true)),
        }
    }

    /// The last entry of the metadata's log that is committed here.
    pub(crate) fn applied(&self) -> LogIndex {
        self.applied
    }

    /// All that had been committed when this node asked is applied here.
    pub(crate) fn caught_up(&mut self) -> Vec<Published> {
        vec![self.publish(Fresh::Complete, Vec::new())]
    }

    /// The answers go out when every core has applied it.
    fn publish(&mut self, fresh: Fresh, answers: Vec<(ReplyTo, AdminReply)>) -> Published {
        self.version += 1;
        let version = self.version;
        let cores = (0..self.cores).map(CoreId).collect_tree();
        let applying = Applying {
            cores,
            answers,
            followers: Vec::new(),
        };
        self.applying.insert(version, applying);
        Published { version, fresh }
    }

    /// A core has applied an update and brought up its groups.
    pub(crate) fn core_applied(&mut self, core: CoreId, version: u64, fx: &mut Effects) {
        let Some(applying) = self.applying.get_mut(&version) else {
            return;
        };
        applying.cores.remove(&core);
        if applying.cores.is_empty()
            && let Some(applying) = self.applying.remove(&version)
        {
            for (to, answer) in applying.answers {
                fx.reply(to, Reply::Admin(Ok(answer)));
            }
            for to in applying.followers {
                fx.reply(to, Reply::Followed(true));
            }
        }
    }

    /// The next start would read what is corrupt on disk. The image in memory is whole.
    pub(crate) fn report_corruption(&mut self, range: &Range<Offset>) {
        // Each member that is behind finds it again.
        if !std::mem::replace(&mut self.is_corrupt, true) {
            let Range { start, end } = range;
            tracing::error!("offsets {start} to {end} of the metadata are corrupt on disk");
        }
    }

    /// Only a leader writes a snapshot, and that is what repairs any replica's log. So a follower tells its leader of
    /// corruption. Called by the clock.
    pub(crate) fn share_corruption(&mut self, is_corrupt_elsewhere: bool, fx: &mut Effects) {
        let group = GroupId::METADATA;
        let is_corrupt = self.is_corrupt;
        if std::mem::replace(&mut self.damage_said, is_corrupt) != is_corrupt {
            fx.inputs.push(In::Corrupt { group, is_corrupt });
        }
        if is_corrupt_elsewhere {
            self.write_snapshot(fx);
        }
    }

    /// Writes the image as one record when the log of changes has grown long, or is corrupt.
    pub(crate) fn shorten_log(&mut self, fx: &mut Effects) {
        let long = self.applied.0.saturating_sub(self.start.0) > ENTRIES_MAX;
        if long || self.is_corrupt {
            self.write_snapshot(fx);
        }
    }

    /// Unless the last one is still on its way to some member.
    fn write_snapshot(&mut self, fx: &mut Effects) {
        if self.start_due.is_none() && self.ready && !self.snapshot_proposed {
            self.snapshot_proposed = true;
            let records = [self.planned.snapshot()];
            self.propose(&records, fx);
        }
    }
}

/// Where changes of the metadata go, as far as `node` knows.
pub(crate) fn not_controller(leadership: Leadership, node: NodeId) -> Error {
    let leader = leadership.leader.filter(|leader| *leader != node);
    Error::NotController { leader }
}

#[cfg(test)]
#[path = "controller_test.rs"]
mod tests;
