//! Plays the readable scenarios in `scenarios/*.txt`.
//!
//! A file has commands, each followed by its expected output on lines that start with `>`.
//! `CORELOG_REWRITE=1` rewrites the output in the files. Review the diff afterwards.
//!
//! Time advances only in commands such as `run`. Messages and flushes wait for `settle` or `run`.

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

/// The nodes, network and clock of one scenario, and the transcript that it produces.
struct World/*>Scenario*/ {
    /// The time that the transcript shows as 0.
    start: Monotonic,
    now: Monotonic,
    nodes: Vec<Node>,
    /// The number of nodes that are voters from the start.
    founders/*>initial_voters*/: u64,
    /// The epoch of the latest target configuration.
    wishes/*>target_epoch*/: u32,
    /// The messages in flight, each with the index of its sender.
    network: VecDeque<(usize, PeerMessage)>,
    /// The pairs of nodes between which all messages are lost.
    cut/*>cut_links*/: Vec<[usize; 2]>,
    /// The nodes whose disks do not flush.
    stuck: Vec<usize>,
    /// The nodes whose disks are always one append behind.
    slow: Vec<usize>,
    /// Whether the transcript shows each message as it arrives.
    shows_messages: bool,
    /// How many were sent.
    messages/*>messages_sent*/: usize,
    /// The commands so far and their output, in the format of a scenario file.
    said/*>transcript*/: String,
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

    /// Adds a line of output to the transcript.
    fn say/*>print*/(&mut self, line: &str) {
        let elapsed_ms = self.now.since(self.start).as_millis();
        match elapsed_ms {
            0 => writeln!(self.said, "> {line}"),
            _ => writeln!(self.said, "> {elapsed_ms:3} ms  {line}"),
        }
        .expect("writing to a String cannot fail");
    }

    /// Runs one turn of a node, unless it is down.
    fn step(&mut self, node_index: usize, inputs: Vec<In>) {
        if !self.nodes[node_index].up {
            return;
        }
        let out = self.nodes[node_index].step(self.now, inputs);
        self.take(node_index, out);
    }

    /// Queues a node's messages, and prints its other outputs.
    fn take/*>handle_outputs*/(&mut self, node_index: usize, out: Vec<Out>) {
        for output in out {
            if let Out::Leadership { log_end, role, .. } = &output {
                self.nodes[node_index].next = *log_end;
                self.nodes[node_index].role = *role;
            }
            if let Out::Committed { entries, .. } = &output
                && let Some(last) = entries.last()
            {
                self.nodes[node_index].applied = last.index;
            }
            match output {
                Out::Send { message, .. } => {
                    self.messages += 1;
                    self.network.push_back((node_index, message));
                }
                other => self.say(&format!("{}: {}", node_index + 1, words(&other))),
            }
        }
    }

    /// Completes all messages, reads and flushes, without advancing the time.
    fn settle/*>run_until_idle*/(&mut self) {
        for _ in 0..10_000 {
            let Some((from, message)) = self.network.pop_front() else {
                if (0..self.nodes.len()).any(|node_index| self.read(node_index)) {
                    continue;
                }
                let ready = |node_index: usize| {
                    let node = &self.nodes[node_index];
                    let slow = self.slow.contains(&node_index);
                    let flushed = node.pending().saturating_sub(usize::from(slow));
                    (node.up && !self.stuck.contains(&node_index) && flushed > 0).then_some((node_index, flushed))
                };
                let Some((node_index, flushed)) = (0..self.nodes.len()).find_map(ready) else {
                    return;
                };
                let events = self.nodes[node_index].flush(flushed);
                self.step(node_index, events);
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
        panic!("the members never stop sending messages");
    }

    /// Completes one of a node's catch-up reads. Returns false if there is none.
    fn read/*>complete_read*/(&mut self, node_index: usize) -> bool {
        let Some(from) = self.nodes[node_index].reads.pop() else {
            return false;
        };
        let entries = self.nodes[node_index].disk.entries.iter();
        let entries = entries.filter(|entry| entry.index >= from);
        let fetched = In::Fetched {
            group: GROUP,
            from,
            entries: entries.cloned().collect(),
        };
        self.step(node_index, vec![fetched]);
        true
    }

    /// Advances the clock by `time`, and completes all pending work every millisecond. The node
    /// `proposer`, if any, proposes one record per millisecond.
    fn run(&mut self, time: Duration, proposer: Option<usize>) {
        let shown = std::mem::replace(&mut self.shows_messages, false);
        let end = self.now + time;
        while self.now < end {
            self.now = self.now + Duration::from_millis(1);
            let is_tick = self
                .now
                .since(self.start)
                .as_millis()
                .is_multiple_of(TICK.as_millis());
            for node_index in 0..self.nodes.len() {
                self.step(node_index, if is_tick { vec![In::Tick] } else { Vec::new() });
            }
            if let Some(node_index) = proposer {
                self.propose(node_index, 1);
            }
            self.settle();
        }
        self.shows_messages = shown;
    }

    fn start(&mut self, node_index: usize) {
        let voters: Vec<Member> = (1..=self.founders).map(member).collect();
        let out = self.nodes[node_index].start(&voters, &mut Random::new(node_index as u64));
        self.nodes[node_index].consensus.set_limits(Limits::default());
        self.take(node_index, out);
    }

    fn propose(&mut self, node_index: usize, count: usize) {
        let mut inputs = Vec::new();
        for _ in 0..count {
            let base_offset = self.nodes[node_index].next;
            self.nodes[node_index].next = base_offset.plus(1);
            inputs.push(In::Propose {
                group: GROUP,
                kind: corelog_base::EntryKind::Batch,
                base_offset,
                data: batch(base_offset.0, 1),
            });
        }
        self.step(node_index, inputs);
    }

    /// Runs one line of a scenario. The first argument is a node number, unless the command
    /// concerns all nodes.
    fn command/*>run_command*/(&mut self, line: &str) {
        let words: Vec<&str> = line.split_whitespace().collect();
        let number = |position: usize| {
            words
                .get(position)
                .map_or(1, |word| word.parse().expect("a number"))
        };
        let node = |position: usize| NodeId(number(position) as i32);
        let node_index = number(1) as usize - 1;
        let group = GROUP;
        let transcript_len = self.said.len();
        let mut step = |input| self.step(node_index, vec![input]);
        match words[0] {
            "members" => {
                self.founders = number(1);
                self.nodes = (1..=number(1)).map(Node::new).collect();
            }
            // Forms a group of this many voters, with the first as leader.
            "bootstrap" => self.found(number(1)),
            "start" => self.start(node_index),
            // Starts one more node, which is not a member yet.
            "add-node" => self.add(),
            // Sets the voters that the group should have.
            "target" => self.wish(&words[1..]),
            "settle" => self.settle(),
            "run" => self.run(Duration::from_millis(number(1)), None),
            // Runs for this many milliseconds, and prints the number of messages.
            "count" => self.count(Duration::from_millis(number(1))),
            "load" => {
                // Omit the output, which would have one line per commit.
                self.run(Duration::from_millis(number(2)), Some(node_index));
                self.said.truncate(transcript_len);
            }
            "cut" => self.cut.push([node_index, number(2) as usize - 1]),
            "heal" => self.cut.retain(|cut| *cut != [node_index, number(2) as usize - 1]),
            "slow" => self.slow.push(node_index),
            "lose-messages" => self.network.clear(),
            "stuck" => self.stuck.push(node_index),
            "unstuck" => self.stuck.retain(|stuck| *stuck != node_index),
            "kill" => self.nodes[node_index].up = false,
            "force" => self.survive(node_index, number(2)),
            // Advances the member's log start to its last settled entry.
            "compact" => self.shorten(node_index),
            "replace" | "lost" | "wipe" | "power-loss" | "loses" => self.harm(words[0], node_index, number(2)),
            // The member's log cannot be repaired.
            "discard-log" => self.forget(node_index),
            "corrupt" => self.corrupt(node_index),
            "campaign" => step(In::Campaign { group }),
            "propose" => self.propose(node_index, number(2) as usize),
            "transfer" => step(In::Transfer {
                    group,
                    to: number(2),
                }),
            "resign" => step(In::GiveUpAll),
            "unreachable" => step(In::Unreachable { node: node(2) }),
            "reachable" => step(In::Reachable { node: node(2) }),
            "log" => self.log(node_index),
            "status" => self.standings(node_index),
            // Prints whether a quorum has recently confirmed this leader.
            "followed" => self.followed(node_index),
            other => panic!("unknown command: {other}"),
        }
    }

    /// Applies the named fault to the disk of a stopped node.
    fn harm/*>inject_disk_fault*/(&mut self, fault: &str, node_index: usize, count: u64) {
        match fault {
            // The node gets an empty disk, and detects that.
            "replace" => self.replace(node_index),
            // The next start finds a valid log that is marked as having lost its state.
            "lost" => self.nodes[node_index].disk.forgot = StateLoss::Votes,
            // The node gets an empty disk, and does not detect that.
            "wipe" => self.nodes[node_index].disk = Default::default(),
            // The last entries are lost, and the next start detects that.
            "power-loss" => {
                self.nodes[node_index].disk.lose(count);
                self.nodes[node_index].disk.forgot = StateLoss::Records;
            }
            // The last entries are lost undetected.
            "loses" => self.nodes[node_index].disk.lose(count),
            other => panic!("unknown disk fault: {other}"),
        }
    }

    fn count/*>count_messages*/(&mut self, time: Duration) {
        self.messages = 0;
        self.run(time, None);
        self.say(&format!("{} messages", self.messages));
    }

    fn add/*>add_node*/(&mut self) {
        self.nodes.push(Node::new(self.nodes.len() as u64 + 1));
        self.start(self.nodes.len() - 1);
    }

    /// Makes a node the group's only member, under the new replica `id`.
    fn survive/*>force_configuration*/(&mut self, node_index: usize, id: u64) {
        let node = &mut self.nodes[node_index];
        node.id = id;
        node.forced = Some((member(id), Term(1_000)));
        let input = node.survive().into_iter().collect();
        self.step(node_index, input);
    }

    fn replace/*>replace_disk*/(&mut self, node_index: usize) {
        self.nodes[node_index].up = false;
        self.nodes[node_index].disk.replace();
    }

    fn corrupt/*>mark_corrupt*/(&mut self, node_index: usize) {
        let group = GROUP;
        let is_corrupt = true;
        self.step(node_index, vec![In::Corrupt { group, is_corrupt }]);
    }

    fn forget/*>discard_log*/(&mut self, node_index: usize) {
        let group = GROUP;
        let reason = "its log is corrupt".to_owned();
        self.step(node_index, vec![In::DiscardLog { group, why: reason }]);
    }

    /// Forms a new group of `count` voters and elects the first, without any output.
    fn found/*>bootstrap*/(&mut self, count: u64) {
        let transcript_len = self.said.len();
        self.cut.clear();
        self.founders = count;
        self.nodes = (1..=count).map(Node::new).collect();
        (0..self.nodes.len()).for_each(|node_index| self.start(node_index));
        self.step(0, vec![In::Campaign { group: GROUP }]);
        self.run(Duration::from_millis(100), None);
        self.start = self.now;
        self.said.truncate(transcript_len);
    }

    /// Gives all nodes a new target with these voters.
    fn wish/*>set_target*/(&mut self, ids: &[&str]) {
        let ids = ids.iter().map(|id| id.parse().expect("a number"));
        self.wishes += 1;
        let target = TargetConfiguration {
            voters: ids.map(member).collect(),
            learners: Vec::new(),
            epoch: self.wishes,
        };
        for node_index in 0..self.nodes.len() {
            self.nodes[node_index].wish = Some(target.clone());
            let group = GROUP;
            let target = target.clone();
            self.step(node_index, vec![In::TargetConfiguration { group, wish: target }]);
        }
    }

    /// Advances a node's log start to its last settled entry.
    fn shorten/*>compact_log*/(&mut self, node_index: usize) {
        let node = &mut self.nodes[node_index];
        node.settle();
        let index = node.disk.settled;
        let start = node.disk.compact(index).expect("the log has it");
        let group = GROUP;
        self.step(node_index, vec![In::Compact { group, start }]);
    }

    /// Prints whether a quorum has recently confirmed the node as leader.
    fn followed/*>print_lease*/(&mut self, node_index: usize) {
        let lease = Duration::from_millis(400);
        let lease_start = self.nodes[node_index].consensus.followed_at(GROUP, self.now);
        if lease_start.is_some_and(|start| self.now.since(start) <= lease) {
            self.say("followed by a quorum")
        } else {
            self.say("not followed")
        }
    }

    /// Prints the index and term of each entry on a node's disk.
    fn log/*>print_log*/(&mut self, node_index: usize) {
        let entries = self.nodes[node_index].disk.entries.iter();
        let entries: Vec<String> = entries.map(|e| format!("{}@{}", e.index, e.term)).collect();
        self.say(&entries.join(" "));
    }

    fn standings/*>print_voter_statuses*/(&mut self, node_index: usize) {
        let consensus = &self.nodes[node_index].consensus;
        let log_start_max = consensus.compactable(GROUP);
        let statuses = consensus.standings(GROUP, self.now, LAG_MAX);
        for status in statuses {
            let state = match status.behind_since {
                None => "in sync".to_owned(),
                Some(since) => format!("behind since {} ms", since.since(self.start).as_millis()),
            };
            let loss = if status.has_forgotten {
                ", has lost entries"
            } else {
                ""
            };
            self.say(&format!("{}: {state}{loss}", status.member.id));
        }
        self.say(&format!("the log may begin at {log_start_max}"));
    }
}

/// Returns the description of a message for the transcript.
fn tell/*>describe_message*/(message: &PeerMessage) -> String {
    let raft = &message.raft;
    let log = format!("{}@{}", raft.index, raft.log_term);
    let mut text = match raft.get_msg_type() {
        MessageType::MsgAppend => {
            let entries = raft.entries.iter().map(|e| format!(" {}@{}", e.index, e.term));
            let entries: String = entries.collect();
            format!("append after {log}:{entries}, commit {}", raft.commit)
        }
        MessageType::MsgAppendResponse if raft.reject => {
            format!(
                "no: {} is not there, but {}@{}",
                raft.index, raft.reject_hint, raft.log_term
            )
        }
        MessageType::MsgAppendResponse => format!("holds {log}"),
        MessageType::MsgRequestVote => format!("vote for term {}? has {log}", raft.term),
        MessageType::MsgRequestPreVote => format!("would you vote for term {}? has {log}", raft.term),
        MessageType::MsgHeartbeat => format!("heartbeat, commit {}", raft.commit),
        MessageType::MsgHeartbeatResponse => "alive".to_owned(),
        MessageType::MsgTimeoutNow => "take over".to_owned(),
        MessageType::MsgSnapshot => format!("snapshot through {log}"),
        MessageType::MsgRequestVoteResponse | MessageType::MsgRequestPreVoteResponse => {
            if raft.reject { "no" } else { "yes" }.to_owned()
        }
        other => format!("{other:?}"),
    };
    let is_from_leader = matches!(
        raft.get_msg_type(),
        MessageType::MsgAppend | MessageType::MsgHeartbeat
    );
    let [_, _, recovery_id, index] = message.piggyback.encode(raft);
    match (recovery_id, is_from_leader) {
        (0, _) => {}
        (u64::MAX, true) => text += ", who is not trusted yet",
        (_, true) => {
            write!(text, ", recovers at {index}").expect("writing to a String cannot fail");
        }
        (u64::MAX, false) => text += ", has lost votes too",
        (_, false) => text += ", has lost entries",
    }
    text
}

/// Plays a scenario file, and returns its transcript if that differs from the file.
fn play(file: &Path) -> Option<String> {
    let text = std::fs::read_to_string(file).expect("the scenario is read");
    let mut scenario = World::new();
    for line in text.lines().filter(|line| !line.starts_with('>')) {
        writeln!(scenario.said, "{line}").expect("writing to a String cannot fail");
        if !line.is_empty() && !line.starts_with('#') {
            scenario.command(line);
        }
    }
    if std::env::var_os("CORELOG_REWRITE").is_some() {
        std::fs::write(file, &scenario.said).expect("the scenario is written");
    }
    (text != scenario.said).then_some(scenario.said)
}

#[test]
fn scenarios() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios");
    let files = std::fs::read_dir(dir).expect("the directory exists");
    let mut files: Vec<_> = files.map(|file| file.expect("the directory is readable").path()).collect();
    files.sort();
    assert!(files.len() > 5, "{files:?}");
    let mismatches = files.iter().filter_map(|file| play(file));
    let mismatches: Vec<String> = mismatches.collect();
    assert!(
        mismatches.is_empty(),
        "these transcripts differ from their files:\n{}",
        mismatches.join("\n")
    );
}
