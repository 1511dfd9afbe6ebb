//! One simulated broker: its consensus, and a disk that forgets in a crash what was not flushed.

use std::collections::VecDeque;

use bytes::Bytes;
use corelog_base::{
    Entry, EntryKind, GroupId, HardState, LogIndex, LogStart, Member, Monotonic, NodeId, Offset,
    Random, Term,
};

use crate::{
    Configuration, Consensus, In, Limits, LogSnapshot, Out, Restored, Role, Spec, StateLoss,
    TargetConfiguration,
};

pub(crate) const GROUP: GroupId = GroupId(1);

/// What is durable. `entries` begin at `start`.
#[derive(Clone, Default, Debug)]
pub(crate) struct Disk {
    pub(crate) entries: Vec<Entry>,
    pub(crate) hard_state: HardState,
    pub(crate) start: LogStart,
    /// Committed, durable, and known to be both.
    pub(crate) settled: LogIndex,
    /// The last settled entry with members.
    pub(crate) members: Option<(LogIndex, Bytes)>,
    /// What a start may not know any more, as the log notes it.
    pub(crate) forgot: StateLoss,
}

impl Disk {
    pub(crate) fn entry(&self, index: LogIndex) -> Option<&Entry> {
        let at = index.0.checked_sub(self.start.index.0)?;
        self.entries.get(at as usize)
    }

    fn write(&mut self, entries: &[Entry]) {
        if let Some(first) = entries.first() {
            assert!(first.index > self.settled, "what is committed is cut off");
            self.entries.retain(|entry| entry.index < first.index);
            self.entries.extend_from_slice(entries);
        }
    }

    pub(crate) fn compact(&mut self, index: LogIndex) -> Option<LogStart> {
        let before = self.entry(LogIndex(index.0.checked_sub(1)?))?;
        let start = LogStart {
            index,
            term_before: before.term,
            offset: before.next_offset,
        };
        self.entries.retain(|entry| entry.index >= index);
        self.start = start;
        Some(start)
    }

    /// Another disk is in its place.
    pub(crate) fn replace(&mut self) {
        *self = Self {
            forgot: StateLoss::Everything,
            ..Self::default()
        };
    }

    /// The last `count` entries were not flushed after all. What is settled was, with any durability,
    /// and so were terms and votes.
    pub(crate) fn lose(&mut self, count: u64) {
        let last = self.entries.last().map_or(0, |entry| entry.index.0);
        let kept = last.saturating_sub(count).max(self.settled.0);
        self.entries.retain(|entry| entry.index.0 <= kept);
    }

    /// As the log tells it at boot: settled, and the entries after that.
    fn restored(&self) -> Restored {
        let settled = self.entry(self.settled);
        let before = (self.start.term_before, self.start.offset);
        let (settled_term, settled_offset) =
            settled.map_or(before, |entry| (entry.term, entry.next_offset));
        let mut terms: Vec<(LogIndex, Term)> = Vec::new();
        for entry in &self.entries {
            if terms.last().is_none_or(|(_, term)| *term < entry.term) {
                terms.push((entry.index, entry.term));
            }
        }
        let live = self.entries.iter().filter(|e| e.index > self.settled);
        Restored {
            hard_state: self.hard_state,
            start: self.start,
            settled_index: self.settled,
            settled_term,
            settled_offset,
            entries: live.cloned().collect(),
            terms,
            members: self.members.clone(),
            forgot: self.forgot,
            is_forked: false,
            may_be_outdated: false,
        }
    }
}

struct Append {
    entries: Vec<Entry>,
    hard_state: Option<HardState>,
}

/// What a leader gives besides the start: here it says which start that is.
fn state_at(start: LogStart) -> Bytes {
    Bytes::copy_from_slice(&start.index.0.to_le_bytes())
}

/// The replicas of a node have its number in the last two digits.
pub(crate) fn place_of(id: u64) -> usize {
    (id % 100) as usize - 1
}

pub(crate) fn node_of(id: u64) -> NodeId {
    NodeId((id % 100) as i32)
}

pub(crate) fn member(id: u64) -> Member {
    let node = node_of(id);
    Member { node, id }
}

pub(crate) struct Node {
    pub(crate) id: u64,
    pub(crate) up: bool,
    pub(crate) disk: Disk,
    pub(crate) consensus: Consensus,
    /// Appended, not yet durable: lost in a crash.
    pending: VecDeque<Append>,
    /// A log that takes the place of this one once it is durable.
    new_disk: Option<Disk>,
    /// Who agrees, as far as the metadata says.
    pub(crate) voters: Vec<Member>,
    pub(crate) wish: Option<TargetConfiguration>,
    /// It is to go on alone: said at each start until the metadata know that this has happened.
    pub(crate) forced: Option<(Member, Term)>,
    /// The members, as consensus has said them last.
    pub(crate) configuration: Option<Configuration>,
    /// Reads for followers, under way.
    pub(crate) reads: Vec<LogIndex>,
    pub(crate) role: Role,
    pub(crate) ready: bool,
    /// The offset of the next proposal.
    pub(crate) next: Offset,
    pub(crate) applied: LogIndex,
}

impl Node {
    pub(crate) fn new(id: u64) -> Self {
        Self {
            id,
            up: false,
            disk: Disk::default(),
            consensus: Consensus::new(0, NodeId(id as i32)),
            pending: VecDeque::new(),
            new_disk: None,
            voters: Vec::new(),
            wish: None,
            forced: None,
            configuration: None,
            reads: Vec::new(),
            role: Role::Follower,
            ready: false,
            next: Offset(0),
            applied: LogIndex(0),
        }
    }

    /// Starts from the disk. What was in memory, and what was not flushed, is gone.
    pub(crate) fn start(&mut self, voters: &[Member], random: &mut Random) -> Vec<Out> {
        self.consensus = Consensus::new(random.next_u64(), node_of(self.id));
        // Often so small that followers are read for from the log.
        self.consensus.set_limits(Limits {
            window_bytes_max: random.below(3) * 200,
            ..Limits::default()
        });
        (self.up, self.voters) = (true, voters.to_vec());
        self.pending.clear();
        self.new_disk = None;
        self.reads.clear();
        let mut inputs = vec![self.create()];
        let wish = self.wish.clone();
        inputs.extend(wish.map(|wish| In::TargetConfiguration { group: GROUP, wish }));
        inputs.extend(self.survive());
        self.step(Monotonic(0), inputs)
    }

    pub(crate) fn survive(&self) -> Option<In> {
        let group = GROUP;
        self.forced.map(|(me, term)| In::Force { group, me, term })
    }

    /// The group, as the disk has it.
    fn create(&mut self) -> In {
        (self.role, self.ready) = (Role::Follower, false);
        self.applied = self.disk.settled;
        let spec = Spec {
            group: GROUP,
            me: self.id,
            voters: self.voters.clone(),
            learners: Vec::new(),
        };
        let restored = self.disk.restored();
        In::Create { spec, restored }
    }

    /// A turn of the broker: inputs, then one flush. Appends stay here; the rest is given back.
    pub(crate) fn step(&mut self, now: Monotonic, inputs: Vec<In>) -> Vec<Out> {
        let mut out = Vec::new();
        for input in inputs {
            self.consensus.step(now, input, &mut out);
        }
        self.consensus.flush(now, &mut out);
        let mut left = Vec::new();
        for out in out {
            match out {
                Out::Append {
                    entries,
                    hard_state,
                    ..
                } => self.pending.push_back(Append {
                    entries,
                    hard_state,
                }),
                Out::Read { from, .. } => self.reads.push(from),
                Out::SnapshotNeeded { group, member } => {
                    let start = self.disk.start;
                    let beginning = LogSnapshot {
                        start,
                        next_offset: start.offset,
                        state: state_at(start),
                        members: None,
                    };
                    let to = member.id;
                    let offer = In::SendSnapshot {
                        group,
                        to,
                        beginning,
                    };
                    left.extend(self.step(now, vec![offer]));
                }
                Out::InstallSnapshot {
                    hard_state,
                    forgot,
                    beginning,
                    ..
                } => {
                    let start = beginning.start;
                    assert_eq!(beginning.state, state_at(start));
                    self.new_disk = Some(Disk {
                        hard_state,
                        start,
                        settled: LogIndex(start.index.0 - 1),
                        members: beginning.members,
                        forgot,
                        ..Disk::default()
                    });
                }
                other => left.push(other),
            }
        }
        left
    }

    /// Appends that are not flushed.
    pub(crate) fn pending(&self) -> usize {
        self.pending.len() + usize::from(self.new_disk.is_some())
    }

    /// A frame of the journal is flushed: the oldest `count` appends, told as the log does it, by
    /// the last entry and the last hard state.
    pub(crate) fn flush(&mut self, count: usize) -> Vec<In> {
        // The new log takes longer than what the old one has to write.
        if self.pending.is_empty()
            && let Some(disk) = self.new_disk.take()
        {
            return self.begin(disk);
        }
        let count = count.min(self.pending.len());
        let frame: Vec<Append> = self.pending.drain(..count).collect();
        frame.iter().for_each(|append| self.write(append));
        told(&frame)
    }

    /// The new log is there.
    fn begin(&mut self, disk: Disk) -> Vec<In> {
        let offered = (disk.hard_state.term, disk.settled);
        let ended = self.consensus.end(GROUP, offered, disk.start.term_before);
        let Some((hard_state, forgot)) = ended else {
            if let Some(number) = self.consensus.begins(GROUP) {
                self.consensus.retry_snapshot(GROUP, number);
            }
            return Vec::new();
        };
        self.disk = Disk {
            hard_state,
            forgot,
            ..disk
        };
        let wish = self.wish.clone();
        let wish = wish.map(|wish| In::TargetConfiguration { group: GROUP, wish });
        std::iter::once(self.create()).chain(wish).collect()
    }

    fn write(&mut self, append: &Append) {
        self.disk.write(&append.entries);
        if let Some(hard_state) = append.hard_state {
            self.disk.hard_state = hard_state;
        }
    }

    /// The planted bug: everything is called durable, and nothing is flushed.
    pub(crate) fn claim_flushed(&mut self) -> Vec<In> {
        told(self.pending.make_contiguous())
    }

    /// Notes that what is committed and durable here is settled.
    pub(crate) fn settle(&mut self) {
        let durable = self.disk.entries.last().map_or(LogIndex(0), |e| e.index);
        let cut = self
            .pending
            .iter()
            .filter_map(|append| append.entries.first());
        let cut = cut.map(|e| LogIndex(e.index.0 - 1)).min();
        let sound = durable.min(cut.unwrap_or(durable));
        if self.new_disk.is_none() {
            self.disk.settled = self.disk.settled.max(sound.min(self.applied));
            let mut settled = self
                .disk
                .entries
                .iter()
                .filter(|e| e.index <= self.disk.settled);
            let members = settled.rfind(|e| e.kind == EntryKind::Members);
            let members = members.map(|e| (e.index, e.data.clone()));
            self.disk.members = self.disk.members.take().max(members);
        }
    }
}

fn told(frame: &[Append]) -> Vec<In> {
    let mut events = Vec::new();
    if let Some(last) = frame.iter().rev().find_map(|append| append.entries.last()) {
        events.push(In::Persisted {
            group: GROUP,
            index: last.index,
            term: last.term,
        });
    }
    if let Some(hard_state) = frame.iter().rev().find_map(|append| append.hard_state) {
        events.push(In::HardStatePersisted {
            group: GROUP,
            hard_state,
        });
    }
    events
}
