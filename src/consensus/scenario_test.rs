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

use corelog_base::{EntryKind, Monotonic, NodeId, RaftMember, Random, Term};
use raft::prelude::MessageType;

use crate::machine_test::{batch, describe_output};
use crate::simulated_node_test::{GROUP, SimulatedNode, member, node_index_of};
use crate::{
    CommitPolicy, ConsensusInput, ConsensusLimits, ConsensusOutput, PeerMessage, StateLoss,
    TargetConfiguration,
};

const TICK: Duration = Duration::from_millis(50);
const LAG_MAX: Duration = Duration::from_secs(1);

/// The nodes, network and clock of one scenario, and the transcript that it produces.
struct Scenario {
    /// The time that the transcript shows as 0.
    start: Monotonic,
    now: Monotonic,
    nodes: Vec<SimulatedNode>,
    /// The number of nodes that are voters from the start.
    initial_voters: u64,
    /// The epoch of the latest target configuration.
    target_epoch: u32,
    /// The messages in flight, each with the index of its sender.
    network: VecDeque<(usize, PeerMessage)>,
    /// The pairs of nodes between which all messages are lost.
    cut_links: Vec<[usize; 2]>,
    /// The nodes whose disks do not flush.
    stuck: Vec<usize>,
    /// The nodes whose disks are always one append behind.
    slow: Vec<usize>,
    /// The nodes that report in each message that they await commits.
    awaiting_commits: Vec<usize>,
    /// Whether the transcript shows each message as it arrives.
    shows_messages: bool,
    /// How many were sent.
    messages_sent: usize,
    /// The commands so far and their output, in the format of a scenario file.
    transcript: String,
}

impl Scenario {
    fn new() -> Self {
        let now = Monotonic(1_000_000_000);
        Self {
            start: now,
            now,
            nodes: Vec::new(),
            initial_voters: 0,
            target_epoch: 0,
            network: VecDeque::new(),
            cut_links: Vec::new(),
            stuck: Vec::new(),
            slow: Vec::new(),
            awaiting_commits: Vec::new(),
            shows_messages: true,
            messages_sent: 0,
            transcript: String::new(),
        }
    }

    /// Adds a line of output to the transcript.
    fn print(&mut self, line: &str) {
        let elapsed_ms = self.now.since(self.start).as_millis();
        match elapsed_ms {
            0 => writeln!(self.transcript, "> {line}"),
            _ => writeln!(self.transcript, "> {elapsed_ms:3} ms  {line}"),
        }
        .expect("writing to a String cannot fail");
    }

    /// Runs one turn of a node, unless it is down.
    fn step(&mut self, node_index: usize, inputs: Vec<ConsensusInput>) {
        if !self.nodes[node_index].is_up {
            return;
        }
        let out = self.nodes[node_index].step(self.now, inputs);
        self.handle_outputs(node_index, out);
    }

    /// Queues a node's messages, and prints its other outputs.
    fn handle_outputs(&mut self, node_index: usize, out: Vec<ConsensusOutput>) {
        for output in out {
            if let ConsensusOutput::Leadership { log_end, role, .. } = &output {
                self.nodes[node_index].next_offset = *log_end;
                self.nodes[node_index].role = *role;
            }
            if let ConsensusOutput::Committed { entries, .. } = &output
                && let Some(last) = entries.last()
            {
                self.nodes[node_index].applied = last.index;
            }

            match output {
                ConsensusOutput::Send { mut message, .. } => {
                    message.set_awaits_commits(|| self.awaiting_commits.contains(&node_index));
                    self.messages_sent += 1;
                    self.network.push_back((node_index, message));
                }
                other => self.print(&format!("{}: {}", node_index + 1, describe_output(&other))),
            }
        }
    }

    /// Completes all messages, reads and flushes, without advancing the time.
    fn run_until_idle(&mut self) {
        for _ in 0..10_000 {
            let Some((from, message)) = self.network.pop_front() else {
                if (0..self.nodes.len()).any(|node_index| self.complete_read(node_index)) {
                    continue;
                }

                let ready = |node_index: usize| {
                    let node = &self.nodes[node_index];
                    let slow = self.slow.contains(&node_index);
                    let flushed = node.pending_writes().saturating_sub(usize::from(slow));
                    (node.is_up && !self.stuck.contains(&node_index) && flushed > 0)
                        .then_some((node_index, flushed))
                };
                let Some((node_index, flushed)) = (0..self.nodes.len()).find_map(ready) else {
                    return;
                };

                let events = self.nodes[node_index].flush(flushed);
                self.step(node_index, events);
                continue;
            };

            let to = node_index_of(message.to());
            if self.cut_links.contains(&[from.min(to), from.max(to)]) {
                continue;
            }

            if self.shows_messages {
                let lost = if self.nodes[to].is_up { "" } else { "  (lost)" };
                self.print(&format!(
                    "{}→{} {}{lost}",
                    from + 1,
                    to + 1,
                    describe_message(&message)
                ));
            }

            let message = message.with_sender(NodeId(from as i32 + 1));
            self.step(to, vec![ConsensusInput::Peer(message)]);
        }
        panic!("the members never stop sending messages");
    }

    /// Completes one of a node's catch-up reads. Returns false if there is none.
    fn complete_read(&mut self, node_index: usize) -> bool {
        let Some(from) = self.nodes[node_index].reads.pop() else {
            return false;
        };

        let entries =
            self.nodes[node_index].disk.entries.iter().filter(|entry| entry.index >= from);
        let fetched =
            ConsensusInput::EntriesRead { group: GROUP, from, entries: entries.cloned().collect() };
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
            let is_tick = self.now.since(self.start).as_millis().is_multiple_of(TICK.as_millis());
            for node_index in 0..self.nodes.len() {
                self.step(
                    node_index,
                    if is_tick { vec![ConsensusInput::Tick] } else { Vec::new() },
                );
            }

            if let Some(node_index) = proposer {
                self.propose(node_index, 1);
            }
            self.run_until_idle();
        }

        self.shows_messages = shown;
    }

    fn start(&mut self, node_index: usize) {
        let voters: Vec<RaftMember> = (1..=self.initial_voters).map(member).collect();
        let out = self.nodes[node_index].start(&voters, &mut Random::new(node_index as u64));
        self.nodes[node_index].consensus.set_limits(ConsensusLimits::default());
        self.handle_outputs(node_index, out);
    }

    fn propose(&mut self, node_index: usize, count: usize) {
        let mut inputs = Vec::new();
        for _ in 0..count {
            let base_offset = self.nodes[node_index].next_offset;
            self.nodes[node_index].next_offset = base_offset.plus(1);
            inputs.push(ConsensusInput::Propose {
                group: GROUP,
                kind: EntryKind::Batch,
                base_offset,
                data: batch(base_offset.0, 1),
            });
        }

        self.step(node_index, inputs);
    }

    fn propose_without_offset(&mut self, node_index: usize, kind: EntryKind) {
        let base_offset = self.nodes[node_index].next_offset;
        let data = base_offset.0.to_le_bytes().to_vec().into();
        let input = ConsensusInput::Propose { group: GROUP, kind, base_offset, data };
        self.step(node_index, vec![input]);
    }

    fn defer_commits(&mut self) {
        for node in &mut self.nodes {
            node.consensus.set_commit_policy(CommitPolicy::Deferred);
        }
    }

    fn add_reader(&mut self, node_index: usize) {
        self.awaiting_commits.push(node_index);
        self.step(node_index, vec![ConsensusInput::RequestCommit { group: GROUP }]);
    }

    /// Runs one line of a scenario. The first argument is a node number, unless the command
    /// concerns all nodes.
    fn run_command(&mut self, line: &str) {
        let words: Vec<&str> = line.split_whitespace().collect();
        let number =
            |position: usize| words.get(position).map_or(1, |word| word.parse().expect("a number"));
        let node = |position: usize| NodeId(number(position) as i32);
        let node_index = number(1) as usize - 1;
        let group = GROUP;
        let transcript_len = self.transcript.len();
        let mut step = |input| self.step(node_index, vec![input]);

        match words[0] {
            "members" => {
                self.initial_voters = number(1);
                self.nodes = (1..=number(1)).map(SimulatedNode::new).collect();
            }
            // Forms a group of this many voters, with the first as leader.
            "bootstrap" => self.bootstrap(number(1)),
            "start" => self.start(node_index),
            // Starts one more node, which is not a member yet.
            "add-node" => self.add_node(),
            // Sets the voters that the group should have.
            "target" => self.set_target(&words[1..]),
            "settle" => self.run_until_idle(),
            "run" => self.run(Duration::from_millis(number(1)), None),
            // Runs for this many milliseconds, and prints the number of messages.
            "count" => self.count_messages(Duration::from_millis(number(1))),
            "load" => {
                // Omit the output, which would have one line per commit.
                self.run(Duration::from_millis(number(2)), Some(node_index));
                self.transcript.truncate(transcript_len);
            }
            "cut" => self.cut_links.push([node_index, number(2) as usize - 1]),
            "heal" => self.cut_links.retain(|cut| *cut != [node_index, number(2) as usize - 1]),
            "slow" => self.slow.push(node_index),
            "lose-messages" => self.network.clear(),
            "stuck" => self.stuck.push(node_index),
            "unstuck" => self.stuck.retain(|stuck| *stuck != node_index),
            "kill" => self.nodes[node_index].is_up = false,
            "force" => self.force_configuration(node_index, number(2)),
            // Advances the member's log start to its last settled entry.
            "compact" => self.compact_log(node_index),
            "replace" | "lost" | "wipe" | "power-loss" | "loses" => {
                self.inject_disk_fault(words[0], node_index, number(2))
            }
            // The member's log cannot be repaired.
            "discard-log" => self.discard_log(node_index),
            "corrupt" => self.mark_corrupt(node_index),
            "campaign" => step(ConsensusInput::Campaign { group }),
            // Raises all running nodes to feature level 10.
            "defer-commits" => self.defer_commits(),
            // The member gets a reader, or loses its last one.
            "reader" => self.add_reader(node_index),
            "no-reader" => self.awaiting_commits.retain(|awaiting| *awaiting != node_index),
            // Proposes an entry as tiering and mirrors do, or as retention does.
            "control" => self.propose_without_offset(node_index, EntryKind::Control),
            "log-start" => self.propose_without_offset(node_index, EntryKind::LogStart),
            "propose" => self.propose(node_index, number(2) as usize),
            "transfer" => step(ConsensusInput::TransferLeadership { group, to: number(2) }),
            "resign" => step(ConsensusInput::ResignAll),
            "unreachable" => step(ConsensusInput::Unreachable { node: node(2) }),
            "reachable" => step(ConsensusInput::Reachable { node: node(2) }),
            "sees-replaced" => step(ConsensusInput::DirectoryReplaced { node: node(2) }),
            "log" => self.print_log(node_index),
            "status" => self.print_voter_statuses(node_index),
            // Prints whether a quorum has recently confirmed this leader.
            "followed" => self.print_lease(node_index),
            other => panic!("unknown command: {other}"),
        }
    }

    /// Applies the named fault to the disk of a stopped node.
    fn inject_disk_fault(&mut self, fault: &str, node_index: usize, count: u64) {
        match fault {
            // The node gets an empty disk, and detects that.
            "replace" => self.replace_disk(node_index),
            // The next start finds a valid log that is marked as having lost its state.
            "lost" => self.nodes[node_index].disk.state_loss = StateLoss::Votes,
            // The node gets an empty disk, and does not detect that.
            "wipe" => self.nodes[node_index].disk = Default::default(),
            // The last entries are lost, and the next start detects that.
            "power-loss" => {
                self.nodes[node_index].disk.lose_last_entries(count);
                self.nodes[node_index].disk.state_loss = StateLoss::Records;
            }
            // The last entries are lost undetected.
            "loses" => self.nodes[node_index].disk.lose_last_entries(count),
            other => panic!("unknown disk fault: {other}"),
        }
    }

    fn count_messages(&mut self, time: Duration) {
        self.messages_sent = 0;
        self.run(time, None);
        self.print(&format!("{} messages", self.messages_sent));
    }

    fn add_node(&mut self) {
        self.nodes.push(SimulatedNode::new(self.nodes.len() as u64 + 1));
        self.start(self.nodes.len() - 1);
    }

    /// Makes a node the group's only member, under the new replica `id`.
    fn force_configuration(&mut self, node_index: usize, id: u64) {
        let node = &mut self.nodes[node_index];
        node.id = id;
        node.forced = Some((member(id), Term(1_000)));
        let input = node.force_input().into_iter().collect();
        self.step(node_index, input);
    }

    fn replace_disk(&mut self, node_index: usize) {
        self.nodes[node_index].is_up = false;
        self.nodes[node_index].disk.replace();
    }

    fn mark_corrupt(&mut self, node_index: usize) {
        let group = GROUP;
        let is_corrupt = true;
        self.step(node_index, vec![ConsensusInput::Corrupt { group, is_corrupt }]);
    }

    fn discard_log(&mut self, node_index: usize) {
        let group = GROUP;
        let reason = "its log is corrupt".to_owned();
        self.step(node_index, vec![ConsensusInput::DiscardLog { group, reason }]);
    }

    /// Forms a new group of `count` voters and elects the first, without any output.
    fn bootstrap(&mut self, count: u64) {
        let transcript_len = self.transcript.len();

        self.cut_links.clear();
        self.initial_voters = count;
        self.nodes = (1..=count).map(SimulatedNode::new).collect();

        (0..self.nodes.len()).for_each(|node_index| self.start(node_index));
        self.step(0, vec![ConsensusInput::Campaign { group: GROUP }]);
        self.run(Duration::from_millis(100), None);

        self.start = self.now;
        self.transcript.truncate(transcript_len);
    }

    /// Gives all nodes a new target with these voters.
    fn set_target(&mut self, ids: &[&str]) {
        let ids = ids.iter().map(|id| id.parse().expect("a number"));
        self.target_epoch += 1;
        let target = TargetConfiguration {
            voters: ids.map(member).collect(),
            learners: Vec::new(),
            epoch: self.target_epoch,
        };

        for node_index in 0..self.nodes.len() {
            self.nodes[node_index].target = Some(target.clone());
            let group = GROUP;
            let target = target.clone();
            self.step(node_index, vec![ConsensusInput::TargetConfiguration { group, target }]);
        }
    }

    /// Advances a node's log start to its last settled entry.
    fn compact_log(&mut self, node_index: usize) {
        let node = &mut self.nodes[node_index];
        node.settle();
        let index = node.disk.settled;
        let start = node.disk.compact(index).expect("the log has it");
        let group = GROUP;
        self.step(node_index, vec![ConsensusInput::Compact { group, start }]);
    }

    /// Prints whether a quorum has recently confirmed the node as leader.
    fn print_lease(&mut self, node_index: usize) {
        let lease = Duration::from_millis(400);
        let lease_start = self.nodes[node_index].consensus.lease_start(GROUP, self.now);
        if lease_start.is_some_and(|start| self.now.since(start) <= lease) {
            self.print("followed by a quorum")
        } else {
            self.print("not followed")
        }
    }

    /// Prints the index and term of each entry on a node's disk.
    fn print_log(&mut self, node_index: usize) {
        let entries: Vec<String> = self.nodes[node_index]
            .disk
            .entries
            .iter()
            .map(|e| format!("{}@{}", e.index, e.term))
            .collect();
        self.print(&entries.join(" "));
    }

    fn print_voter_statuses(&mut self, node_index: usize) {
        let consensus = &self.nodes[node_index].consensus;
        let log_start_max = consensus.log_start_max_for_all(GROUP);
        let statuses = consensus.voter_statuses(GROUP, self.now, LAG_MAX);

        for status in statuses {
            let state = match status.out_of_sync_since {
                None => "in sync".to_owned(),
                Some(since) => format!("behind since {} ms", since.since(self.start).as_millis()),
            };
            let loss = if status.is_recovering { ", has lost entries" } else { "" };
            self.print(&format!("{}: {state}{loss}", status.member.id));
        }

        self.print(&format!("the log may begin at {log_start_max}"));
    }
}

/// Returns the description of a message for the transcript.
fn describe_message(message: &PeerMessage) -> String {
    let raft = &message.raft;
    let log = format!("{}@{}", raft.index, raft.log_term);
    let mut text = match raft.get_msg_type() {
        MessageType::MsgAppend => {
            let entries: String =
                raft.entries.iter().map(|e| format!(" {}@{}", e.index, e.term)).collect();
            format!("append after {log}:{entries}, commit {}", raft.commit)
        }
        MessageType::MsgAppendResponse if raft.reject => {
            format!("no: {} is not there, but {}@{}", raft.index, raft.reject_hint, raft.log_term)
        }
        MessageType::MsgAppendResponse => format!("holds {log}"),
        MessageType::MsgRequestVote => format!("vote for term {}? has {log}", raft.term),
        MessageType::MsgRequestPreVote => {
            format!("would you vote for term {}? has {log}", raft.term)
        }
        MessageType::MsgHeartbeat => format!("heartbeat, commit {}", raft.commit),
        MessageType::MsgHeartbeatResponse => "alive".to_owned(),
        MessageType::MsgTimeoutNow => "take over".to_owned(),
        MessageType::MsgSnapshot => format!("snapshot through {log}"),
        MessageType::MsgRequestVoteResponse | MessageType::MsgRequestPreVoteResponse => {
            if raft.reject { "no" } else { "yes" }.to_owned()
        }
        other => format!("{other:?}"),
    };

    let is_from_leader =
        matches!(raft.get_msg_type(), MessageType::MsgAppend | MessageType::MsgHeartbeat);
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
    if message.member_piggyback().is_some_and(|member| member.status.awaits_commits) {
        text += ", awaits commits";
    }
    text
}

/// Plays a scenario file, and returns its transcript if that differs from the file.
fn play(file: &Path) -> Option<String> {
    let text = std::fs::read_to_string(file).expect("the scenario is read");
    let mut scenario = Scenario::new();

    for line in text.lines().filter(|line| !line.starts_with('>')) {
        writeln!(scenario.transcript, "{line}").expect("writing to a String cannot fail");
        if !line.is_empty() && !line.starts_with('#') {
            scenario.run_command(line);
        }
    }

    if std::env::var_os("CORELOG_REWRITE").is_some() {
        std::fs::write(file, &scenario.transcript).expect("the scenario is written");
    }
    (text != scenario.transcript).then_some(scenario.transcript)
}

#[test]
fn scenarios() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios");
    let files = std::fs::read_dir(dir).expect("the directory exists");
    let mut files: Vec<_> =
        files.map(|file| file.expect("the directory is readable").path()).collect();
    files.sort();
    assert!(files.len() > 5, "{files:?}");

    let mismatches: Vec<String> = files.iter().filter_map(|file| play(file)).collect();
    assert!(
        mismatches.is_empty(),
        "these transcripts differ from their files:\n{}",
        mismatches.join("\n")
    );
}
