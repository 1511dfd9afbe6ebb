//! Whatever a message says that can be decoded, and whatever happens before it, the engine does not
//! panic: in the release profile that would end the process with all its groups.

use bytes::Bytes;
use corelog_base::{
    Entry, EntryKind, HardState, LogIndex, LogStart, Member, Monotonic, NodeId, Offset, Random,
    Term,
};
use raft::prelude::{Entry as RaftEntry, EntryType, Message, MessageType};

use crate::machine_test::{GROUP, batch};
use crate::message::KINDS;
use crate::{
    Configuration, Consensus, In, LogSnapshot, Out, PeerMessage, Restored, Role, Spec, StateLoss,
    TargetConfiguration,
};

/// What has happened, so that a test that reaches nothing is noticed.
#[derive(Default, Debug)]
struct Seen {
    leaders: u64,
    committed: u64,
    forgotten: u64,
    recalled: u64,
    quarantined: u64,
    begun: u64,
    changed: u64,
}

struct Bench {
    random: Random,
    consensus: Consensus,
    now: Monotonic,
    /// As the log has it, from index 1 on.
    log: Vec<Entry>,
    term: u64,
    applied: u64,
    next: Offset,
    seen: Seen,
}

impl Bench {
    fn new(seed: u64) -> Self {
        Self {
            random: Random::new(seed),
            consensus: Consensus::new(seed, NodeId(1)),
            now: Monotonic(0),
            log: Vec::new(),
            term: 0,
            applied: 0,
            next: Offset(0),
            seen: Seen::default(),
        }
    }

    /// One that means something here, or one at a border.
    fn number(&mut self, near: u64) -> u64 {
        match self.random.below(20) {
            0 => 0,
            1 => u64::MAX - self.random.below(2),
            2 => self.random.next_u64(),
            3 => i32::MAX as u64 + self.random.below(3) - 1,
            _ => (near + self.random.below(4)).saturating_sub(2),
        }
    }

    fn term_of(&self, index: u64) -> u64 {
        let at = usize::try_from(index).unwrap_or(usize::MAX).checked_sub(1);
        at.and_then(|at| self.log.get(at)).map_or(0, |e| e.term.0)
    }

    fn message(&mut self) -> Option<In> {
        let mut m = Message::default();
        m.set_msg_type(KINDS[self.random.below(KINDS.len() as u64) as usize]);
        m.from = 1 + self.random.below(5);
        m.to = 1 + self.random.below(9) / 8;
        m.term = self.number(self.term + 1);
        let last = self.log.len() as u64;
        m.index = self.number(last);
        m.log_term = if self.random.chance(800) {
            self.term_of(m.index)
        } else {
            self.number(self.term)
        };
        m.commit = self.number(last);
        m.commit_term = if self.random.chance(500) {
            self.term_of(m.commit)
        } else {
            self.number(self.term)
        };
        m.reject = match m.get_msg_type() {
            MessageType::MsgSnapshot => self.random.chance(50),
            _ => self.random.chance(300),
        };
        m.reject_hint = self.number(last);
        m.priority = i64::from(self.random.below(3) as u32);
        if self.random.chance(100) {
            m.context = Bytes::from_static(b"CampaignTransfer");
        } else if self.random.chance(300) {
            m.context = Bytes::from(vec![0; self.random.below(20) as usize]);
        }
        let mut before = (m.index, m.log_term);
        let next = self
            .log
            .get(m.index as usize)
            .map(|entry| entry.base_offset);
        let mut offset = next.unwrap_or(self.next).0;
        for _ in 0..self.random.below(4) {
            let mut entry = RaftEntry::default();
            let term = before.1.saturating_add(self.random.below(8) / 7);
            (entry.index, entry.term) = (before.0.wrapping_add(1), term.min(m.term));
            if self.random.chance(10) {
                entry.set_entry_type(EntryType::EntryConfChangeV2);
                entry.data = self.configuration().encode();
            } else if self.random.chance(990) {
                entry.data = batch(offset, 1);
                offset += 1;
            }
            before = (entry.index, entry.term);
            m.entries.push(entry);
        }
        let mut words = [self.number(last), 0, 0];
        if self.random.chance(200) {
            words[1] = self.number(1);
            words[2] = self.number(last);
        }
        let message = PeerMessage::new(GROUP, m).with_words(words);
        let bytes = Bytes::from(message.encode(&[]).concat());
        let node = NodeId(1 + self.random.below(5) as i32);
        let message = PeerMessage::decode(bytes).ok()?;
        Some(In::Peer(message.from_node(node)))
    }

    fn input(&mut self) -> Option<In> {
        let group = GROUP;
        let last = self.log.len() as u64;
        Some(match self.random.below(40) {
            0 => In::Campaign { group },
            1 => In::GiveUp { group },
            2 => In::Transfer {
                group,
                to: 1 + self.random.below(5),
            },
            3 => In::Unreachable {
                node: NodeId(1 + self.random.below(4) as i32),
            },
            4 => In::Reachable {
                node: NodeId(1 + self.random.below(4) as i32),
            },
            5..8 => In::Tick,
            8..11 => In::Propose {
                group,
                kind: EntryKind::Batch,
                base_offset: self.next,
                data: batch(self.next.0, 1),
            },
            11..15 => {
                let index = self.number(last);
                In::Persisted {
                    group,
                    index: LogIndex(index),
                    term: Term(self.term_of(index)),
                }
            }
            15..18 => In::HardStatePersisted {
                group,
                hard_state: HardState {
                    term: Term(self.number(self.term)),
                    vote: self.random.below(5),
                    commit: LogIndex(0),
                },
            },
            18 => {
                let from = self.number(last);
                let entries = self.log.iter().filter(|entry| entry.index.0 >= from);
                In::Fetched {
                    group,
                    from: LogIndex(from),
                    entries: entries.cloned().collect(),
                }
            }
            19 => {
                let index = self.number(self.applied);
                In::Compact {
                    group,
                    start: LogStart {
                        index: LogIndex(index),
                        term_before: Term(self.term_of(index.saturating_sub(1))),
                        offset: Offset(0),
                    },
                }
            }
            20 => self.offer(),
            21 => self.wish(),
            _ => return self.message(),
        })
    }

    fn configuration(&mut self) -> Configuration {
        let member = |id: u64| Member {
            node: NodeId(id as i32),
            id,
        };
        let list = |random: &mut Random| {
            let ids = (1..6).filter(|_| random.below(2) == 0);
            ids.map(member).collect::<Vec<Member>>()
        };
        Configuration {
            voters: list(&mut self.random),
            before: list(&mut self.random),
            learners: Vec::new(),
            epoch: self.random.below(4) as u32,
            is_final: false,
        }
    }

    fn wish(&mut self) -> In {
        let member = |id: u64| Member {
            node: NodeId(id as i32),
            id,
        };
        let from = self.random.below(3);
        let wish = TargetConfiguration {
            voters: (from..=from + self.random.below(3)).map(member).collect(),
            learners: (4..4 + self.random.below(2)).map(member).collect(),
            epoch: self.random.below(4) as u32,
        };
        In::TargetConfiguration { group: GROUP, wish }
    }

    fn offer(&mut self) -> In {
        let last = self.log.len() as u64;
        In::SendSnapshot {
            group: GROUP,
            to: 1 + self.random.below(5),
            beginning: LogSnapshot {
                start: LogStart {
                    index: LogIndex(self.number(last)),
                    ..LogStart::default()
                },
                next_offset: Offset(0),
                state: Bytes::new(),
                members: None,
            },
        }
    }

    /// One replica of one, two or three voters, with a learner or without.
    fn create(&mut self) -> In {
        let member = |id: u64| Member {
            node: NodeId(id as i32),
            id,
        };
        let voters = 1 + self.random.below(3);
        let learners = voters + self.random.below(2);
        let settled = self.random.below(self.log.len() as u64 + 1);
        let before = self.log[..settled as usize].last();
        let mut terms: Vec<(LogIndex, Term)> = Vec::new();
        for entry in &self.log {
            if terms.last().is_none_or(|(_, term)| *term < entry.term) {
                terms.push((entry.index, entry.term));
            }
        }
        self.applied = settled;
        self.next = self.log.last().map_or(Offset(0), |e| e.next_offset);
        let forgot = [
            StateLoss::Nothing,
            StateLoss::Records,
            StateLoss::Votes,
            StateLoss::Everything,
        ];
        let restored = Restored {
            hard_state: HardState {
                term: Term(self.random.below(self.term + 1)),
                vote: self.random.below(4),
                commit: LogIndex(self.random.below(self.log.len() as u64 + 3)),
            },
            settled_index: LogIndex(settled),
            settled_term: before.map_or(Term(0), |e| e.term),
            settled_offset: before.map_or(Offset(0), |e| e.next_offset),
            entries: self.log[settled as usize..].to_vec(),
            terms,
            forgot: forgot[self.random.below(7).saturating_sub(3) as usize],
            ..Restored::default()
        };
        let spec = Spec {
            group: GROUP,
            me: 1,
            voters: (1..=voters).map(member).collect(),
            learners: (voters + 1..=learners).map(member).collect(),
        };
        In::Create { spec, restored }
    }

    fn take(&mut self, out: Vec<Out>) -> bool {
        let mut is_there = true;
        for out in out {
            match out {
                Out::Append { entries, .. } => {
                    let first = entries.first().map_or(u64::MAX, |e| e.index.0 - 1);
                    self.log
                        .truncate(usize::try_from(first).unwrap_or(usize::MAX));
                    self.log.extend(entries);
                }
                Out::Committed { entries, .. } => {
                    self.seen.committed += entries.len() as u64;
                    self.applied = entries.last().map_or(0, |entry| entry.index.0);
                }
                Out::Leadership {
                    term,
                    role,
                    log_end,
                    ..
                } => {
                    assert!(term.0 <= i32::MAX as u64, "no leader epoch");
                    (self.term, self.next) = (term.0, log_end);
                    self.seen.leaders += u64::from(role == Role::Leader);
                }
                Out::StateLost { .. } => self.seen.forgotten += 1,
                Out::Recovered { .. } => self.seen.recalled += 1,
                Out::Members { .. } => self.seen.changed += 1,
                Out::Quarantined { .. } => {
                    self.seen.quarantined += 1;
                    is_there = false;
                }
                Out::InstallSnapshot {
                    beginning,
                    hard_state,
                    ..
                } => {
                    let start = beginning.start;
                    assert!(start.index > LogIndex(0), "{beginning:?}");
                    let offered = (hard_state.term, LogIndex(start.index.0 - 1));
                    let ended = self.consensus.end(GROUP, offered, start.term_before);
                    self.seen.begun += u64::from(ended.is_some());
                    is_there &= ended.is_none();
                }
                Out::Send { message, .. } => drop(message.encode(&[])),
                Out::Durable { .. }
                | Out::Ready { .. }
                | Out::Refused { .. }
                | Out::Read { .. }
                | Out::SnapshotNeeded { .. }
                | Out::Contradicted { .. }
                | Out::Shortened { .. } => {}
            }
        }
        is_there
    }

    fn run(mut self) -> Seen {
        let mut is_there = false;
        for _ in 0..400 {
            self.now = Monotonic(self.now.0 + self.random.below(20_000_000));
            let mut out = Vec::new();
            if !is_there || self.random.chance(5) {
                let remove = In::Remove { group: GROUP };
                self.consensus.step(self.now, remove, &mut out);
                let create = self.create();
                self.consensus.step(self.now, create, &mut out);
            }
            for _ in 0..=self.random.below(3) {
                if let Some(input) = self.input() {
                    self.consensus.step(self.now, input, &mut out);
                }
            }
            self.consensus.flush(self.now, &mut out);
            is_there = self.take(out);
        }
        self.seen
    }
}

#[test]
fn nothing_that_is_decoded_panics_the_engine() {
    let mut all = Seen::default();
    for seed in 0..600 {
        // A panic in a seed shows it.
        println!("seed {seed}");
        let seen = Bench::new(seed).run();
        all.leaders += seen.leaders;
        all.committed += seen.committed;
        all.forgotten += seen.forgotten;
        all.recalled += seen.recalled;
        all.quarantined += seen.quarantined;
        all.begun += seen.begun;
        all.changed += seen.changed;
    }
    println!("{all:?}");
    let reached = [
        all.leaders,
        all.committed,
        all.forgotten,
        all.recalled,
        all.begun * 20,
        all.changed,
    ];
    assert!(reached.iter().all(|count| *count > 100), "{all:?}");
}
