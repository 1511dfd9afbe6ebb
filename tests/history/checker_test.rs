//! Tests the checker on small scripted histories: each anomaly alone, and valid histories that
//! resemble one.

use corelog_base::Monotonic;

use crate::history::{Action, History, Key, Outcome, Process, Transaction, Value, View};
use crate::{Kind, check};

const KEY: Key = Key(1);

/// Builds a history of sequential operations on one partition.
#[derive(Default)]
struct Script/*>HistoryBuilder*/ {
    history: History,
    now: u64,
}

impl Script {
    /// Advances the clock, and returns the new time.
    fn tick(&mut self) -> Monotonic {
        self.now += 1;
        Monotonic(self.now)
    }

    /// Appends an operation that completes before the next one begins.
    fn op/*>operation*/(mut self, process: u32, action: Action, outcome: Outcome) -> Self {
        let now = self.tick();
        let id = self.history.invoke(now, Process(process), action);
        let now = self.tick();
        self.history.complete(now, id, outcome);
        self
    }

    fn send(self, process: u32, values: &[u64], outcome: Outcome) -> Self {
        self.send_within(process, None, values, outcome)
    }

    fn send_within/*>send_in_transaction*/(
        self,
        process: u32,
        transaction: Option<u64>,
        values: &[u64],
        outcome: Outcome,
    ) -> Self {
        let send = Action::Send {
            key: KEY,
            values: values.iter().map(|v| Value(*v)).collect(),
            within: transaction.map(Transaction),
        };
        self.op(process, send, outcome)
    }

    /// Appends a send that is acknowledged at the offset `base`.
    fn sent(self, process: u32, values: &[u64], base: i64) -> Self {
        self.send(process, values, Outcome::Sent { base })
    }

    /// Appends a poll that returns these pairs of offset and value.
    fn poll(self, process: u32, records: &[(i64, u64)]) -> Self {
        self.poll_as(View::All, process, records)
    }

    fn poll_as(self, view: View, process: u32, records: &[(i64, u64)]) -> Self {
        self.op(process, Action::Poll { key: KEY, view }, read(records))
    }

    fn end/*>end_transaction*/(self, transaction: u64, committed: bool, outcome: Outcome) -> Self {
        let transaction = Transaction(transaction);
        let end = Action::End {
            transaction,
            committed,
        };
        self.op(0, end, outcome)
    }

    /// Appends an event after which the tail of the log may be lost.
    fn lose/*>allow_loss*/(self) -> Self {
        self.op(0, Action::Loss { key: KEY }, Outcome::Done)
    }

    fn last_as/*>final_read_as*/(self, view: View, records: &[(i64, u64)]) -> Self {
        self.op(0, Action::FinalRead { key: KEY, view }, read(records))
    }

    fn seek(self, process: u32, offset: i64) -> Self {
        self.op(process, Action::Seek { key: KEY, offset }, Outcome::Done)
    }

    fn last/*>final_read*/(self, records: &[(i64, u64)]) -> Self {
        self.last_as(View::All, records)
    }

    fn trim(self, before: i64, outcome: Outcome) -> Self {
        self.op(0, Action::Trim { key: KEY, before }, outcome)
    }

    /// Asserts that the checker finds exactly these kinds of anomalies.
    #[track_caller]
    fn finds/*>assert_anomalies*/(self, expected: &[Kind]) {
        let mut kinds: Vec<Kind> = check(&self.history).iter().map(|a| a.kind).collect();
        kinds.dedup();
        assert_eq!(kinds, expected, "{}", self.history);
    }
}

fn read/*>read_outcome*/(records: &[(i64, u64)]) -> Outcome {
    let records = records.iter().map(|(o, v)| (*o, Value(*v))).collect();
    Outcome::Read { records }
}

fn script() -> Script {
    Script::default()
}

#[test]
fn a_sound_history_is_sound/*>a_valid_history_has_no_anomalies*/() {
    script()
        .sent(1, &[10, 11], 0)
        .send(2, &[12], Outcome::Unknown)
        .send(2, &[13], Outcome::Unknown)
        .send(2, &[14], Outcome::Failed)
        .sent(1, &[15], 3)
        .poll(3, &[(0, 10), (1, 11)])
        .poll(3, &[(2, 12)])
        .seek(3, 0)
        .poll(3, &[(0, 10)])
        .last(&[(0, 10), (1, 11), (2, 12), (3, 15)])
        .finds(&[]);
}

#[test]
fn lost_write() {
    let script = || script().sent(1, &[10, 11], 0).sent(1, &[12], 2);
    script()
        .last(&[(0, 10), (2, 12)])
        .finds(&[Kind::LostWrite, Kind::PollSkip]);
    // A record that was read must persist, even if it was never acknowledged.
    script()
        .send(2, &[13], Outcome::Unknown)
        .sent(1, &[14], 4)
        .poll(3, &[(3, 13)])
        .last(&[(0, 10), (1, 11), (2, 12), (4, 14)])
        .finds(&[Kind::LostWrite, Kind::PollSkip]);
}

#[test]
fn unseen() {
    script()
        .sent(1, &[10, 11], 0)
        .sent(1, &[12], 2)
        .last(&[(0, 10), (1, 11)])
        .finds(&[Kind::Unseen]);
    script().sent(1, &[10], 0).last(&[]).finds(&[Kind::Unseen]);
}

#[test]
fn duplicate() {
    script()
        .send(1, &[10], Outcome::Unknown)
        .last(&[(0, 10), (1, 10)])
        .finds(&[Kind::Duplicate]);
}

#[test]
fn inconsistent_offsets() {
    script()
        .send(1, &[10], Outcome::Unknown)
        .send(1, &[11], Outcome::Unknown)
        .poll(2, &[(0, 10)])
        .last(&[(0, 11), (1, 10)])
        .finds(&[Kind::Duplicate, Kind::InconsistentOffsets]);
    // The value is read at another offset than the acknowledged one.
    script()
        .sent(1, &[10], 5)
        .last(&[(6, 10)])
        .finds(&[Kind::InconsistentOffsets]);
    // Two values are acknowledged at the same offset.
    script()
        .sent(1, &[10], 0)
        .sent(2, &[11], 0)
        .last(&[(0, 10)])
        .finds(&[Kind::Unseen, Kind::InconsistentOffsets]);
}

#[test]
fn g1a() {
    script()
        .send(1, &[10], Outcome::Failed)
        .last(&[(0, 10)])
        .finds(&[Kind::G1a]);
}

#[test]
fn nonmonotonic_send() {
    script()
        .sent(1, &[10], 1)
        .sent(1, &[11], 0)
        .last(&[(0, 11), (1, 10)])
        .finds(&[Kind::NonmonotonicSend]);
    // The sends of different processes may be written in any order.
    script()
        .sent(1, &[10], 1)
        .sent(2, &[11], 0)
        .last(&[(0, 11), (1, 10)])
        .finds(&[]);
}

#[test]
fn nonmonotonic_poll() {
    script()
        .sent(1, &[10, 11], 0)
        .poll(2, &[(0, 10), (1, 11)])
        .poll(2, &[(1, 11)])
        .last(&[(0, 10), (1, 11)])
        .finds(&[Kind::NonmonotonicPoll]);
}

#[test]
fn poll_skip() {
    script()
        .sent(1, &[10, 11, 12], 0)
        .poll(2, &[(0, 10)])
        .poll(2, &[(2, 12)])
        .last(&[(0, 10), (1, 11), (2, 12)])
        .finds(&[Kind::PollSkip]);
    // Skipping an offset is valid if no record was ever observed there.
    script()
        .sent(1, &[10], 0)
        .sent(1, &[12], 2)
        .poll(2, &[(0, 10)])
        .poll(2, &[(2, 12)])
        .last(&[(0, 10), (2, 12)])
        .finds(&[]);
}

#[test]
fn never_sent() {
    script().last(&[(0, 10)]).finds(&[Kind::Altered]);
    script()
        .poll(2, &[(0, 10)])
        .sent(1, &[10], 0)
        .last(&[(0, 10)])
        .finds(&[Kind::Altered]);
}

#[test]
fn what_is_trimmed_may_be_missing() {
    let script = |outcome| {
        script()
            .sent(1, &[10, 11], 0)
            .sent(1, &[12], 2)
            .trim(2, outcome)
            .last(&[(2, 12)])
    };
    script(Outcome::Done).finds(&[]);
    script(Outcome::Unknown).finds(&[]);
    script(Outcome::Failed).finds(&[Kind::LostWrite]);
}

#[test]
fn a_forgotten_final_read_is_an_anomaly() {
    script().sent(1, &[10], 0).finds(&[Kind::NoFinalRead]);
}

#[test]
fn a_loss_takes_the_end/*>a_loss_removes_only_the_tail*/() {
    let script = || {
        script()
            .sent(1, &[10], 0)
            .sent(1, &[11, 12], 1)
            .poll(2, &[(0, 10), (1, 11), (2, 12)])
            .lose()
            .sent(1, &[13, 14], 1)
            .poll(2, &[(1, 13), (2, 14)])
    };
    script().last(&[(0, 10), (1, 13), (2, 14)]).finds(&[]);
    script().last(&[(0, 10), (1, 13)]).finds(&[Kind::Unseen]);
    script()
        .sent(1, &[15], 3)
        .last(&[(1, 13), (2, 14), (3, 15)])
        .finds(&[]);
    // All records before a surviving record must have survived too.
    script()
        .sent(1, &[15], 3)
        .last(&[(1, 11), (2, 14), (3, 15)])
        .finds(&[Kind::LostWrite, Kind::InconsistentOffsets]);
}

#[test]
fn a_partition_is_compacted() {
    let script = |last: &[(i64, u64)]| {
        let mut script = script().sent(1, &[7, 8, 14], 0);
        script.history.compact(KEY);
        script.poll(2, &[(1, 8), (2, 14)]).last(last)
    };
    assert_eq!(Value(7).record_key(), Value(14).record_key());
    script(&[(1, 8), (2, 14)]).finds(&[]);
    script(&[(0, 7), (2, 14)]).finds(&[Kind::LostWrite, Kind::PollSkip]);
}

/// A producer resends a lost record, and a marker has taken its old offset.
#[test]
fn what_was_lost_may_come_back_elsewhere() {
    script()
        .send(1, &[10, 11], Outcome::Unknown)
        .poll(2, &[(0, 10), (1, 11)])
        .lose()
        .poll(3, &[(0, 10), (2, 11)])
        .last(&[(0, 10), (2, 11)])
        .finds(&[]);
}

/// The process has several batches in flight at once.
#[test]
fn an_idempotent_process_writes_in_order() {
    let script = |script: Script, bases: [i64; 2]| {
        let mut script = script;
        script.history.order(Process(1));
        let sends = [10, 11].map(|value| Action::Send {
            key: KEY,
            values: vec![Value(value)],
            within: None,
        });
        let ids = sends.map(|send| {
            let now = script.tick();
            script.history.invoke(now, Process(1), send)
        });
        for (id, base) in ids.into_iter().zip(bases) {
            let now = script.tick();
            script.history.complete(now, id, Outcome::Sent { base });
        }
        let mut records = [(bases[0], 10), (bases[1], 11)];
        records.sort_unstable();
        script.last(&records)
    };
    script(Script::default(), [0, 1]).finds(&[]);
    script(Script::default(), [1, 0]).finds(&[Kind::NonmonotonicSend]);
    let state_loss = Action::Doubt { key: KEY };
    let after_state_loss = Script::default().op(0, state_loss, Outcome::Done);
    script(after_state_loss, [1, 0]).finds(&[]);
}

#[test]
fn after_a_doubt_a_batch_may_have_been_written_before/*>a_batch_may_be_written_twice_without_producer_state*/() {
    let script = |has_lost_state: bool, read| {
        let script = if has_lost_state {
            Script::default().op(0, Action::Doubt { key: KEY }, Outcome::Done)
        } else {
            Script::default()
        };
        script
            .sent(1, &[10], 3)
            .poll(2, &[(read, 10)])
            .last(&[(read, 10)])
    };
    script(true, 1).finds(&[]);
    script(true, 5).finds(&[Kind::InconsistentOffsets]);
    script(false, 1).finds(&[Kind::InconsistentOffsets]);
}

#[test]
fn a_batch_that_was_split_may_have_been_written_whole() {
    script()
        .send(1, &[10, 11], Outcome::Split)
        .poll(2, &[(0, 10), (1, 11)])
        .sent(1, &[10], 0)
        .send(1, &[11], Outcome::Written)
        .last(&[(0, 10), (1, 11)])
        .finds(&[]);
    script()
        .send(1, &[10], Outcome::Written)
        .last(&[])
        .finds(&[Kind::LostWrite]);
}

#[test]
fn readers_of_committed_transactions() {
    let sent = |base| Outcome::Sent { base };
    let script = |committed, outcome| {
        script()
            .send_within(1, Some(1), &[10], sent(0))
            .sent(2, &[11], 1)
            .end(1, committed, outcome)
    };
        let both: &[_] = &[(0, 10), (1, 11)];
        let plain_only: &[_] = &[(1, 11)];
    for (committed, outcome, last, expected) in [
        (true, Outcome::Done, both, &[][..]),
        (true, Outcome::Done, plain_only, &[Kind::LostWrite]),
        (true, Outcome::Unknown, both, &[]),
        (true, Outcome::Unknown, plain_only, &[]),
        (true, Outcome::Failed, both, &[Kind::G1a]),
        (false, Outcome::Unknown, both, &[Kind::G1a]),
        (false, Outcome::Done, plain_only, &[]),
    ] {
        let script = script(committed, outcome);
        let script = script.last(both).last_as(View::Committed, last);
        script.finds(expected);
    }
    script(true, Outcome::Done)
        .last(both)
        .poll_as(View::Committed, 3, both)
        .last_as(View::Committed, both)
        .finds(&[]);
}

#[test]
fn precommitted_read() {
    script()
        .send_within(1, Some(1), &[10], Outcome::Sent { base: 0 })
        .poll_as(View::Committed, 2, &[(0, 10)])
        .end(1, true, Outcome::Done)
        .last(&[(0, 10)])
        .last_as(View::Committed, &[(0, 10)])
        .finds(&[Kind::PrecommittedRead]);
}

#[test]
fn torn_transaction() {
    let script = |outcome| {
        script()
            .send_within(1, Some(1), &[10], Outcome::Sent { base: 0 })
            .send_within(1, Some(1), &[11], Outcome::Sent { base: 1 })
            .end(1, true, outcome)
            .last(&[(0, 10), (1, 11)])
            .last_as(View::Committed, &[(0, 10)])
    };
    script(Outcome::Unknown).finds(&[Kind::TornTransaction]);
    script(Outcome::Done).finds(&[Kind::TornTransaction]);
}

#[test]
fn a_poll_starts_where_its_process_went/*>a_poll_starts_at_the_offset_of_the_last_seek*/() {
    let records = [(0, 10), (1, 11), (2, 12)];
    let script = |read| {
        script()
            .sent(1, &[10, 11, 12], 0)
            .seek(2, 1)
            .poll(2, &[read])
            .last(&records)
    };
    script((0, 10)).finds(&[Kind::NonmonotonicPoll]);
    script((1, 11)).finds(&[]);
    script((2, 12)).finds(&[Kind::PollSkip]);
}

#[test]
fn a_whole_read_owes_what_was_known_before_it/*>a_full_read_must_contain_what_was_observed_before_it*/() {
    let script = |records| {
        let full_read = Action::WholeRead {
            key: KEY,
            view: View::All,
        };
        let script = script().sent(1, &[10], 0).op(2, full_read, read(records));
        script.sent(1, &[11], 1).last(&[(0, 10), (1, 11)])
    };
    script(&[(0, 10)]).finds(&[]);
    // This is an anomaly although the final read contains the record.
    script(&[]).finds(&[Kind::Unseen]);
}

#[test]
fn history_prints_as_json_lines() {
    let script = script()
        .sent(1, &[10, 11], 0)
        .poll(2, &[(0, 10)])
        .trim(1, Outcome::Unknown);
    let expected = r#"{"process":1,"invoked":1,"f":"send","key":1,"values":[10,11],"completed":2,"type":"ok","base":0}
{"process":2,"invoked":3,"f":"poll","key":1,"completed":4,"type":"ok","records":[[0,10]]}
{"process":0,"invoked":5,"f":"trim","key":1,"before":1,"completed":6,"type":"info"}
"#;
    assert_eq!(script.history.to_string(), expected);
}
