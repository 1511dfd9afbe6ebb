//! The members of one group, and what its leader knows of each.

use std::time::Duration;

use corelog_base::{ColdSort, LogIndex, Member, Monotonic, NodeId};
use raft::RawNode;

use crate::api::Standing;
use crate::configuration::Configuration;
use crate::flow::Question;
use crate::lost_state::PeerLoss;
use crate::piggyback::Status;
use crate::store::Store;

/// How long a member may say nothing, and how much longer if its node is there: see [`Engine::patience`].
///
/// [`Engine::patience`]: crate::engine::Engine::patience
pub(crate) type Time = (Duration, Duration);

pub(crate) struct Peer {
    pub(crate) member: Member,
    /// Also if it loses the vote once the members have changed.
    pub(crate) is_voter: bool,
    /// It will have a vote after that.
    pub(crate) stays: bool,
    /// When it was last heard from, or when this replica began to lead.
    pub(crate) heard: Monotonic,
    /// It has said nothing since its node was lost, or since this replica leads.
    pub(crate) is_silent: bool,
    /// When its node was lost, if this replica has led since.
    pub(crate) lost: Option<Monotonic>,
    /// Its node is there again since, though this member may not be.
    pub(crate) is_back: bool,
    /// When it last held all that was committed, as far as this leader has seen.
    caught_up: Option<Monotonic>,
    /// The highest commit index that was sent to it.
    pub(crate) told: u64,
    pub(crate) question: Question,
    pub(crate) lost_state: PeerLoss,
    pub(crate) status: Status,
    /// When it was last sent a snapshot.
    pub(crate) offered: Option<Monotonic>,
    /// The last entry that this snapshot covers. What follows is kept for it, as if it held that entry.
    pub(crate) begins: Option<u64>,
}

impl Peer {
    fn new(member: Member, now: Monotonic) -> Self {
        Self {
            member,
            is_voter: false,
            stays: false,
            heard: now,
            is_silent: false,
            lost: None,
            is_back: false,
            caught_up: None,
            told: 0,
            question: Question::None,
            lost_state: PeerLoss::default(),
            status: Status::default(),
            offered: None,
            begins: None,
        }
    }

    /// Its node can be reached, as far as this leader knows.
    pub(crate) fn is_there(&self) -> bool {
        self.is_back || !self.is_silent
    }

    /// How long it may say nothing.
    fn within(&self, (time, patience): Time) -> Duration {
        if self.is_silent {
            time
        } else {
            time.saturating_add(patience)
        }
    }
}

/// How many others are remembered that have written and are no members here.
const STRANGERS_MAX: usize = 16;

pub(crate) struct Members {
    me: u64,
    configuration: Configuration,
    /// All of them, this one included: the voters first, in the order of their preference.
    pub(crate) all: Vec<Peer>,
    /// They have written, and this replica does not know that they are members: its log ends before they
    /// came, or after they went. The last one is the newest.
    strangers: Vec<Member>,
    /// Since when this replica leads, if it does.
    led_since: Monotonic,
    /// At the last tick: when that was, and what was committed.
    ticked: (Monotonic, u64),
    /// All members that can catch up hold the log up to here; said by the leader.
    pub(crate) held: LogIndex,
    /// This replica's disk has little room.
    pub(crate) is_short: bool,
    /// This replica's disk takes nothing at present: it hangs, or is full.
    pub(crate) is_stuck: bool,
    /// Some records of this replica are corrupt.
    pub(crate) is_corrupt: bool,
    /// The number in heartbeats. It rises at each tick: see `lease.rs`.
    pub(crate) round: u64,
}

impl Members {
    /// This replica is one of them, or is about to be.
    ///
    /// # Errors
    /// If these are no members that could agree: an id twice or 0.
    pub(crate) fn new(me: u64, configuration: Configuration) -> Result<Self, String> {
        configuration.check()?;
        if me == 0 {
            return Err("a replica without an id".to_owned());
        }
        let mut members = Self {
            me,
            configuration: Configuration::default(),
            all: Vec::new(),
            strangers: Vec::new(),
            led_since: Monotonic(0),
            ticked: (Monotonic(0), 0),
            held: LogIndex(0),
            is_short: false,
            is_stuck: false,
            is_corrupt: false,
            round: 0,
        };
        members.change(Monotonic(0), configuration);
        Ok(members)
    }

    pub(crate) fn configuration(&self) -> &Configuration {
        &self.configuration
    }

    /// These are the members now. What is known of those that stay is kept.
    pub(crate) fn change(&mut self, now: Monotonic, configuration: Configuration) {
        let mut known = std::mem::take(&mut self.all);
        for member in configuration.members() {
            let at = known.iter().position(|peer| peer.member == member);
            let mut peer = at.map_or_else(|| Peer::new(member, now), |at| known.swap_remove(at));
            peer.stays = configuration.voters.contains(&member);
            peer.is_voter = peer.stays || configuration.before.contains(&member);
            self.all.push(peer);
        }
        // They may write until they have heard of it.
        for peer in known {
            self.meet(peer.member);
        }
        self.configuration = configuration;
    }

    /// Somebody has written.
    pub(crate) fn meet(&mut self, member: Member) {
        if self.get(member.id).is_some() {
            return;
        }
        self.strangers.retain(|known| known.id != member.id);
        self.strangers.push(member);
        if self.strangers.len() > STRANGERS_MAX {
            self.strangers.remove(0);
        }
    }

    /// The order of preference is said by the target.
    pub(crate) fn prefer(&mut self, voters: &[Member]) {
        let place = |peer: &Peer| voters.iter().position(|m| *m == peer.member);
        self.all
            .cold_sort_by_key(|peer| (!peer.is_voter, place(peer).unwrap_or(usize::MAX)));
    }

    /// Agrees with nobody: it needs no clock.
    pub(crate) fn is_lone(&self) -> bool {
        self.all.len() == 1 && self.all[0].member.id == self.me
    }

    pub(crate) fn get(&self, id: u64) -> Option<&Peer> {
        self.all.iter().find(|peer| peer.member.id == id)
    }

    pub(crate) fn get_mut(&mut self, id: u64) -> Option<&mut Peer> {
        self.all.iter_mut().find(|peer| peer.member.id == id)
    }

    /// Where a replica is that this one has to do with.
    pub(crate) fn member(&self, id: u64) -> Option<Member> {
        let stranger = || self.strangers.iter().find(|member| member.id == id);
        let known = self.get(id).map(|peer| peer.member);
        known.or_else(|| stranger().copied())
    }

    pub(crate) fn is_heard(&self, id: u64, now: Monotonic, silence_max: Time) -> bool {
        let peer = self.get(id);
        let is_heard =
            |peer: &Peer| !peer.is_silent && now.since(peer.heard) <= peer.within(silence_max);
        id == self.me || peer.is_some_and(is_heard)
    }

    /// Whether a majority of the voters has not fallen silent, as their leader sees it.
    pub(crate) fn may_decide(&self) -> bool {
        let voters = self.all.iter().filter(|peer| peer.is_voter);
        let (there, silent): (Vec<&Peer>, Vec<&Peer>) =
            voters.partition(|peer| peer.member.id == self.me || !peer.is_silent);
        there.len() > silent.len()
    }

    /// Those on this node, without this replica.
    pub(crate) fn on(&self, node: NodeId) -> impl Iterator<Item = u64> {
        let others = self.others().filter(move |peer| peer.member.node == node);
        others.map(|peer| peer.member.id)
    }

    pub(crate) fn others(&self) -> impl DoubleEndedIterator<Item = &Peer> {
        self.all.iter().filter(|peer| peer.member.id != self.me)
    }

    /// This replica leads from now on, and knows nothing of the others yet.
    pub(crate) fn lead(&mut self, now: Monotonic, committed: u64) {
        self.led_since = now;
        self.ticked = (now, committed);
        for peer in &mut self.all {
            (peer.heard, peer.is_silent, peer.caught_up) = (now, true, None);
            peer.is_back = false;
            (peer.told, peer.question) = (0, Question::None);
            (peer.lost_state, peer.offered, peer.begins) = (PeerLoss::default(), None, None);
        }
    }

    /// At each tick, and when the opening entry is committed. Under a steady load the slowest
    /// member never holds all that is committed now, but soon what was committed at the last tick:
    /// then it had caught up at that time.
    pub(crate) fn look(&mut self, node: &RawNode<Store>, now: Monotonic) {
        for at in 0..self.all.len() {
            self.all[at].caught_up = self.caught_up(&self.all[at], node);
        }
        self.ticked = (now, node.raft.raft_log.committed);
    }

    fn caught_up(&self, peer: &Peer, node: &RawNode<Store>) -> Option<Monotonic> {
        let matched = matched(node, peer);
        let (at, committed) = self.ticked;
        if matched >= node.raft.raft_log.committed {
            peer.caught_up.max(Some(peer.heard))
        } else if matched >= committed && peer.heard >= at {
            peer.caught_up.max(Some(at))
        } else {
            peer.caught_up
        }
    }

    /// How many committed entries a member lacks, and when it last had all. None if it lacks none.
    pub(crate) fn lag(&self, peer: &Peer, node: &RawNode<Store>) -> Option<(u64, Monotonic)> {
        let progress = node.raft.prs().get(peer.member.id)?;
        // A member that has acknowledged nothing to this leader is taken to have what lies before the next probe.
        let held = match progress.matched {
            0 => progress.next_idx.saturating_sub(1),
            matched => matched,
        };
        let entries = node.raft.raft_log.committed.saturating_sub(held);
        let since = || self.caught_up(peer, node).unwrap_or(self.led_since);
        (entries > 0).then(|| (entries, since()))
    }

    /// Whether a member holds what was committed at the last tick: it can decide, or take over, at once.
    pub(crate) fn is_close(&self, node: &RawNode<Store>, id: u64) -> bool {
        self.get(id)
            .is_some_and(|peer| peer.lost_state.is_intact() && matched(node, peer) >= self.ticked.1)
    }

    /// What a member says of its records and its disk. This replica knows that of itself.
    fn health(&self, id: u64) -> Status {
        if id == self.me {
            Status {
                is_corrupt: self.is_corrupt,
                is_stuck: self.is_stuck,
                ..Status::default()
            }
        } else {
            self.get(id).map(|peer| peer.status).unwrap_or_default()
        }
    }

    /// Whether some records of a member are corrupt.
    pub(crate) fn is_corrupt(&self, id: u64) -> bool {
        self.health(id).is_corrupt
    }

    /// Some other voter could take over now, and do what this replica's disk can't do at present.
    pub(crate) fn is_outdone(&self, node: &RawNode<Store>) -> bool {
        let could = |peer: &Peer| {
            let works = peer.stays && !peer.is_silent && !peer.status.is_stuck;
            works && self.is_close(node, peer.member.id)
        };
        self.is_stuck && self.others().any(could)
    }

    /// The voter that holds most of the log, of those that were heard from within `silence_max`. Of those that can take
    /// over at once, the ones whose disks work and whose records are sound come first.
    pub(crate) fn furthest(
        &self,
        node: &RawNode<Store>,
        now: Monotonic,
        silence_max: Time,
    ) -> Option<u64> {
        let able = self.others().filter(|peer| {
            let is_heard = now.since(peer.heard) <= peer.within(silence_max);
            peer.stays && peer.lost_state.is_intact() && is_heard
        });
        // Of equals, the last of the reversed: the preferred one.
        let worth = |peer: &&Peer| {
            let says = peer.status;
            let is_close = self.is_close(node, peer.member.id);
            let is_sound = (!says.is_stuck, !says.is_corrupt);
            (is_close, is_sound, matched(node, peer))
        };
        let best = able.rev().max_by_key(worth);
        best.map(|peer| peer.member.id)
    }

    /// Up to here the log is held by all other members, but for those that need a snapshot anyway.
    pub(crate) fn held_by_others(&self, node: &RawNode<Store>) -> LogIndex {
        // Who lacks the begin of the log already must begin anew, wherever that is, unless it has been told
        // where. Of one that has not answered this leader, nobody knows.
        let start = node.store().start().0;
        let holds = |peer: &Peer| holds(node, peer).max(peer.begins.unwrap_or(0));
        let lacks_begin = |peer: &Peer| {
            let holds = holds(peer);
            holds + 1 < start && (holds > 0 || !peer.lost_state.is_intact())
        };
        let waited_for = self
            .others()
            .filter(|peer| peer.lost_state.may_recover() && !lacks_begin(peer));
        LogIndex(waited_for.map(holds).min().unwrap_or(u64::MAX))
    }

    /// The last entry that a quorum holds durably, of voters that are not corrupt and have lost nothing.
    pub(crate) fn held_by_sound_quorum(&self, node: &RawNode<Store>) -> LogIndex {
        let held = |id| {
            let sound = self
                .get(id)
                .filter(|peer| peer.lost_state.is_intact() && !self.is_corrupt(id));
            sound.map_or(0, |peer| matched(node, peer))
        };
        let by_quorum = |index: &u64| {
            self.configuration()
                .has_quorum(|voter| held(voter.id) >= *index)
        };
        let all = self.all.iter().map(|peer| held(peer.member.id));
        LogIndex(all.filter(by_quorum).max().unwrap_or(0))
    }

    /// The last entry that so many voters hold durably, or all if they are fewer.
    pub(crate) fn held_by(&self, node: &RawNode<Store>, count: usize) -> LogIndex {
        let voters = self.all.iter().filter(|peer| peer.is_voter);
        let mut held: Vec<u64> = voters.map(|peer| matched(node, peer)).collect();
        held.sort_unstable_by(|a, b| b.cmp(a));
        held.truncate(count);
        LogIndex(held.last().copied().unwrap_or(0))
    }

    /// Every voter, as the leader sees it.
    pub(crate) fn standings(
        &self,
        node: &RawNode<Store>,
        now: Monotonic,
        lag_max: Time,
    ) -> impl Iterator<Item = Standing> {
        let voters = self.all.iter().filter(|peer| peer.is_voter);
        voters.map(move |peer| {
            let caught_up = self.caught_up(peer, node);
            let lag_max = peer.within(lag_max);
            let is_in_sync = peer.member.id == self.me
                || peer.lost_state.is_intact()
                    && caught_up.is_some_and(|at| now.since(at) <= lag_max);
            Standing {
                member: peer.member,
                behind_since: (!is_in_sync).then(|| caught_up.unwrap_or(self.led_since)),
                back_since: peer
                    .lost
                    .filter(|lost| peer.is_there() && caught_up.is_none_or(|at| at <= *lost)),
                is_away: peer.member.id != self.me && !peer.is_there(),
                has_forgotten: !peer.lost_state.is_intact(),
                is_corrupt: self.is_corrupt(peer.member.id),
                is_stuck: self.health(peer.member.id).is_stuck,
            }
        })
    }
}

/// How much of the leader's log a member has. What one has acknowledged that has lost something
/// counts no more, but where its log ended is known.
fn holds(node: &RawNode<Store>, peer: &Peer) -> u64 {
    let progress = node.raft.prs().get(peer.member.id);
    progress.map_or(0, |progress| match progress.matched {
        0 if !peer.lost_state.is_intact() => progress.next_idx.saturating_sub(1),
        matched => matched,
    })
}

/// How much of the leader's log a member holds durably.
fn matched(node: &RawNode<Store>, peer: &Peer) -> u64 {
    let progress = node.raft.prs().get(peer.member.id);
    progress.map_or(0, |progress| progress.matched)
}
