//! Scenarios that a person can read: `scenarios/*.txt` have commands, and below each what follows
//! from it, behind `>`. With `CORELOG_REWRITE=1` the files are written anew; read the difference.
//!
//! Time stands still but for `run`. Messages and flushes wait for `settle` and `run`.

use std::collections::VecDeque;
use std::fmt::Write;
use std::path::Path;
use std::time::Duration;

use corelog_base::{Member, Monotonic, NodeId, Random, Term};
use raft::prelude::MessageType;

use crate::machine_test::{batch, words};
use crate::simulated_node_test::{GROUP, Node, member, place_of};
use crate::{In, Limits, Out, PeerMessage, StateLoss, TargetConfiguration};

const TICK: Duration = Duration::from_millis(50);
const LAG_MAX: Duration = Duration::from_secs(1);

struct World {
    start: Monotonic,
    now: Monotonic,
    nodes: Vec<Node>,
    /// So many of them are members from the start.
    founders: u64,
    wishes: u32,
    network: VecDeque<(usize, PeerMessage)>,
    /// Pairs of nodes that don't hear each other.
    cut: Vec<[usize; 2]>,
    /// Nodes whose disks do not flush.
    stuck: Vec<usize>,
    /// Nodes whose disks are always one append behind.
    slow: Vec<usize>,
    /// Messages are shown as they arrive.
    shows_messages: bool,
    /// How many were sent.
    messages: usize,
    said: String,
}

impl World {
    fn new() -> Self {
        let now = Monotonic(1_000_000_000);
        Self {
            start: now,
            now,
            nodes: Vec::new(),
            founders: 0,
            wishes: 0,
            network: VecDeque::new(),
            cut: Vec::new(),
            stuck: Vec::new(),
            slow: Vec::new(),
            shows_messages: true,
            messages: 0,
            said: String::new(),
        }
    }

    fn say(&mut self, line: &str) {
        let at = self.now.since(self.start).as_millis();
        match at {
            0 => writeln!(self.said, "> {line}"),
            _ => writeln!(self.said, "> {at:3} ms  {line}"),
        }
        .expect("a String takes everything");
    }

    fn step(&mut self, at: usize, inputs: Vec<In>) {
        if !self.nodes[at].up {
            return;
        }
        let out = self.nodes[at].step(self.now, inputs);
        self.take(at, out);
    }

    fn take(&mut self, at: usize, out: Vec<Out>) {
        for out in out {
            if let Out::Leadership { log_end, role, .. } = &out {
                (self.nodes[at].next, self.nodes[at].role) = (*log_end, *role);
            }
            if let Out::Committed { entries, .. } = &out
                && let Some(last) = entries.last()
            {
                self.nodes[at].applied = last.index;
            }
            match out {
                Out::Send { message, .. } => {
                    self.messages += 1;
                    self.network.push_back((at, message));
                }
                other => self.say(&format!("{}: {}", at + 1, words(&other))),
            }
        }
    }

    /// Everything arrives and is flushed, until nothing is left.
    fn settle(&mut self) {
        for _ in 0..10_000 {
            let Some((from, message)) = self.network.pop_front() else {
                if (0..self.nodes.len()).any(|at| self.read(at)) {
                    continue;
                }
                let ready = |at: usize| {
                    let node = &self.nodes[at];
                    let slow = self.slow.contains(&at);
                    let flushed = node.pending().saturating_sub(usize::from(slow));
                    (node.up && !self.stuck.contains(&at) && flushed > 0).then_some((at, flushed))
                };
                let Some((at, flushed)) = (0..self.nodes.len()).find_map(ready) else {
                    return;
                };
                let told = self.nodes[at].flush(flushed);
                self.step(at, told);
                continue;
            };
            let to = place_of(message.to());
            if self.cut.contains(&[from.min(to), from.max(to)]) {
                continue;
            }
            if self.shows_messages {
                let lost = if self.nodes[to].up { "" } else { "  (lost)" };
                self.say(&format!("{}→{} {}{lost}", from + 1, to + 1, tell(&message)));
            }
            let message = message.from_node(NodeId(from as i32 + 1));
            self.step(to, vec![In::Peer(message)]);
        }
        panic!("the members never fall silent");
    }

    /// A read for a follower ends. False if there is none.
    fn read(&mut self, at: usize) -> bool {
        let Some(from) = self.nodes[at].reads.pop() else {
            return false;
        };
        let entries = self.nodes[at].disk.entries.iter();
        let entries = entries.filter(|entry| entry.index >= from);
        let fetched = In::Fetched {
            group: GROUP,
            from,
            entries: entries.cloned().collect(),
        };
        self.step(at, vec![fetched]);
        true
    }

    /// Time passes; every millisecond, all that is on its way arrives. Some node may propose a record
    /// in each.
    fn run(&mut self, time: Duration, proposes: Option<usize>) {
        let shown = std::mem::replace(&mut self.shows_messages, false);
        let end = self.now + time;
        while self.now < end {
            self.now = self.now + Duration::from_millis(1);
            let is_tick = self
                .now
                .since(self.start)
                .as_millis()
                .is_multiple_of(TICK.as_millis());
            for at in 0..self.nodes.len() {
                self.step(at, if is_tick { vec![In::Tick] } else { Vec::new() });
            }
            if let Some(at) = proposes {
                self.propose(at, 1);
            }
            self.settle();
        }
        self.shows_messages = shown;
    }

    fn start(&mut self, at: usize) {
        let founders: Vec<Member> = (1..=self.founders).map(member).collect();
        let out = self.nodes[at].start(&founders, &mut Random::new(at as u64));
        self.nodes[at].consensus.set_limits(Limits::default());
        self.take(at, out);
    }

    fn propose(&mut self, at: usize, count: usize) {
        let mut inputs = Vec::new();
        for _ in 0..count {
            let base_offset = self.nodes[at].next;
            self.nodes[at].next = base_offset.plus(1);
            inputs.push(In::Propose {
                group: GROUP,
                kind: corelog_base::EntryKind::Batch,
                base_offset,
                data: batch(base_offset.0, 1),
            });
        }
        self.step(at, inputs);
    }

    /// A command names a node first, but for those of all.
    fn command(&mut self, line: &str) {
        let words: Vec<&str> = line.split_whitespace().collect();
        let number = |at: usize| {
            words
                .get(at)
                .map_or(1, |word| word.parse().expect("a number"))
        };
        let node = |at: usize| NodeId(number(at) as i32);
        let at = number(1) as usize - 1;
        let group = GROUP;
        let before = self.said.len();
        match words[0] {
            "members" => {
                self.founders = number(1);
                self.nodes = (1..=number(1)).map(Node::new).collect();
            }
            // So many members, of which the first leads.
            "found" => self.found(number(1)),
            "start" => self.start(at),
            // One more node, which is no member yet.
            "another" => self.add(),
            // These are to be the voters.
            "wish" => self.wish(&words[1..]),
            "settle" => self.settle(),
            "run" => self.run(Duration::from_millis(number(1)), None),
            // How many messages there are in so many milliseconds.
            "count" => self.count(Duration::from_millis(number(1))),
            "load" => {
                // What is committed is not worth a line each time.
                self.run(Duration::from_millis(number(2)), Some(at));
                self.said.truncate(before);
            }
            "cut" => self.cut.push([at, number(2) as usize - 1]),
            "heal" => self.cut.retain(|cut| *cut != [at, number(2) as usize - 1]),
            "slow" => self.slow.push(at),
            "lose-messages" => self.network.clear(),
            "stuck" => self.stuck.push(at),
            "unstuck" => self.stuck.retain(|stuck| *stuck != at),
            "kill" => self.nodes[at].up = false,
            "survive" => self.survive(at, number(2)),
            // The log of this member begins at its last entry.
            "shorten" => self.shorten(at),
            "replace" | "lost" | "wipe" | "forgets" | "loses" => self.harm(words[0], at, number(2)),
            // Nothing can make the log of this member whole.
            "damaged" => self.forget(at),
            "corrupt" => self.corrupt(at),
            "campaign" => self.step(at, vec![In::Campaign { group }]),
            "propose" => self.propose(at, number(2) as usize),
            "transfer" => self.step(
                at,
                vec![In::Transfer {
                    group,
                    to: number(2),
                }],
            ),
            "give-up" => self.step(at, vec![In::GiveUpAll]),
            "unreachable" => self.step(at, vec![In::Unreachable { node: node(2) }]),
            "reachable" => self.step(at, vec![In::Reachable { node: node(2) }]),
            "log" => self.log(at),
            "standings" => self.standings(at),
            // Who follows this leader for sure.
            "followed" => self.followed(at),
            other => panic!("no command: {other}"),
        }
    }

    /// Something happens to the disk of a node that doesn't run.
    fn harm(&mut self, what: &str, at: usize, count: u64) {
        match what {
            // Its disk is another one.
            "replace" => self.replace(at),
            // Its next start finds a sound log, and knows that its state is lost.
            "lost" => self.nodes[at].disk.forgot = StateLoss::Votes,
            // It has lost its disk, and nobody knows.
            "wipe" => self.nodes[at].disk = Default::default(),
            "forgets" => {
                self.nodes[at].disk.lose(count);
                self.nodes[at].disk.forgot = StateLoss::Records;
            }
            "loses" => self.nodes[at].disk.lose(count),
            other => panic!("no harm: {other}"),
        }
    }

    fn count(&mut self, time: Duration) {
        self.messages = 0;
        self.run(time, None);
        self.say(&format!("{} messages", self.messages));
    }

    fn add(&mut self) {
        self.nodes.push(Node::new(self.nodes.len() as u64 + 1));
        self.start(self.nodes.len() - 1);
    }

    fn survive(&mut self, at: usize, id: u64) {
        let node = &mut self.nodes[at];
        (node.id, node.forced) = (id, Some((member(id), Term(1_000))));
        let input = node.survive().into_iter().collect();
        self.step(at, input);
    }

    fn replace(&mut self, at: usize) {
        self.nodes[at].up = false;
        self.nodes[at].disk.replace();
    }

    fn corrupt(&mut self, at: usize) {
        let group = GROUP;
        let is_corrupt = true;
        self.step(at, vec![In::Corrupt { group, is_corrupt }]);
    }

    fn forget(&mut self, at: usize) {
        let group = GROUP;
        let why = "its log is damaged".to_owned();
        self.step(at, vec![In::DiscardLog { group, why }]);
    }

    fn found(&mut self, count: u64) {
        let before = self.said.len();
        self.cut.clear();
        self.founders = count;
        self.nodes = (1..=count).map(Node::new).collect();
        (0..self.nodes.len()).for_each(|at| self.start(at));
        self.step(0, vec![In::Campaign { group: GROUP }]);
        self.run(Duration::from_millis(100), None);
        self.start = self.now;
        self.said.truncate(before);
    }

    fn wish(&mut self, ids: &[&str]) {
        let ids = ids.iter().map(|id| id.parse().expect("a number"));
        self.wishes += 1;
        let wish = TargetConfiguration {
            voters: ids.map(member).collect(),
            learners: Vec::new(),
            epoch: self.wishes,
        };
        for at in 0..self.nodes.len() {
            self.nodes[at].wish = Some(wish.clone());
            let group = GROUP;
            let wish = wish.clone();
            self.step(at, vec![In::TargetConfiguration { group, wish }]);
        }
    }

    fn shorten(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        node.settle();
        let index = node.disk.settled;
        let start = node.disk.compact(index).expect("the log has it");
        let group = GROUP;
        self.step(at, vec![In::Compact { group, start }]);
    }

    fn followed(&mut self, at: usize) {
        let sure = Duration::from_millis(400);
        let followed = self.nodes[at].consensus.followed_at(GROUP, self.now);
        if followed.is_some_and(|at| self.now.since(at) <= sure) {
            self.say("followed by a quorum")
        } else {
            self.say("not followed")
        }
    }

    /// What a node's disk has.
    fn log(&mut self, at: usize) {
        let entries = self.nodes[at].disk.entries.iter();
        let entries: Vec<String> = entries.map(|e| format!("{}@{}", e.index, e.term)).collect();
        self.say(&entries.join(" "));
    }

    fn standings(&mut self, at: usize) {
        let consensus = &self.nodes[at].consensus;
        let begins = consensus.compactable(GROUP);
        let all = consensus.standings(GROUP, self.now, LAG_MAX);
        for standing in all {
            let state = match standing.behind_since {
                None => "in sync".to_owned(),
                Some(since) => format!("behind since {} ms", since.since(self.start).as_millis()),
            };
            let forgot = if standing.has_forgotten {
                ", has forgotten"
            } else {
                ""
            };
            self.say(&format!("{}: {state}{forgot}", standing.member.id));
        }
        self.say(&format!("the log may begin at {begins}"));
    }
}

fn tell(message: &PeerMessage) -> String {
    let m = &message.raft;
    let log = format!("{}@{}", m.index, m.log_term);
    let mut said = match m.get_msg_type() {
        MessageType::MsgAppend => {
            let entries = m.entries.iter().map(|e| format!(" {}@{}", e.index, e.term));
            let entries: String = entries.collect();
            format!("append after {log}:{entries}, commit {}", m.commit)
        }
        MessageType::MsgAppendResponse if m.reject => {
            format!(
                "no: {} is not there, but {}@{}",
                m.index, m.reject_hint, m.log_term
            )
        }
        MessageType::MsgAppendResponse => format!("holds {log}"),
        MessageType::MsgRequestVote => format!("vote for term {}? has {log}", m.term),
        MessageType::MsgRequestPreVote => format!("would you vote for term {}? has {log}", m.term),
        MessageType::MsgHeartbeat => format!("heartbeat, commit {}", m.commit),
        MessageType::MsgHeartbeatResponse => "alive".to_owned(),
        MessageType::MsgTimeoutNow => "take over".to_owned(),
        MessageType::MsgSnapshot => format!("begin after {log}"),
        MessageType::MsgRequestVoteResponse | MessageType::MsgRequestPreVoteResponse => {
            if m.reject { "no" } else { "yes" }.to_owned()
        }
        other => format!("{other:?}"),
    };
    let is_leaders = matches!(
        m.get_msg_type(),
        MessageType::MsgAppend | MessageType::MsgHeartbeat
    );
    let [_, _, forgot, at] = message.piggyback.encode(m);
    match (forgot, is_leaders) {
        (0, _) => {}
        (u64::MAX, true) => said += ", who is not trusted yet",
        (_, true) => {
            write!(said, ", who has forgotten, remembers at {at}").expect("a String takes all");
        }
        (u64::MAX, false) => said += ", has forgotten votes too",
        (_, false) => said += ", has forgotten",
    }
    said
}

/// What it says now, if that is not what the file says.
fn play(file: &Path) -> Option<String> {
    let text = std::fs::read_to_string(file).expect("the scenario is read");
    let mut world = World::new();
    for line in text.lines().filter(|line| !line.starts_with('>')) {
        writeln!(world.said, "{line}").expect("a String takes everything");
        if !line.is_empty() && !line.starts_with('#') {
            world.command(line);
        }
    }
    if std::env::var_os("CORELOG_REWRITE").is_some() {
        std::fs::write(file, &world.said).expect("the scenario is written");
    }
    (text != world.said).then_some(world.said)
}

#[test]
fn scenarios() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios");
    let files = std::fs::read_dir(folder).expect("the folder is there");
    let mut files: Vec<_> = files.map(|file| file.expect("it is read").path()).collect();
    files.sort();
    assert!(files.len() > 5, "{files:?}");
    let others = files.iter().filter_map(|file| play(file));
    let others: Vec<String> = others.collect();
    assert!(
        others.is_empty(),
        "these go otherwise:\n{}",
        others.join("\n")
    );
}
