//! Retention by age against the same rule, said record by record.

use corelog_base::{
    Entry, EntryKind, LeaderEpoch, LogIndex, PartitionIndex, Random, Term, TopicId,
};
use corelog_record::{BatchBuilder, Codec};

use super::*;
use crate::GroupConfig;
use crate::segment::files::Found;
use crate::segment::meta::{SegmentEnd, SegmentMeta};

const GROUP: GroupId = GroupId(4);
const DAY: i64 = 86_400_000;
const NOW: i64 = 1000 * DAY;
const KEPT: i64 = 7 * DAY;

/// The times that records name, one a batch, and when each segment was begun.
#[derive(Debug, Default)]
struct Records {
    segments: Vec<(i64, Vec<i64>)>,
    tail: Vec<i64>,
}

fn position(next: i64) -> Position {
    Position {
        index: LogIndex(next as u64),
        term: Term(1),
        next_offset: Offset(next),
    }
}

fn batch(at: i64, time: i64) -> Entry {
    let mut builder = BatchBuilder::new(Codec::None);
    builder.stamp(Offset(at), LeaderEpoch(1));
    let pushed = builder.push(TimestampMs(time), None, Some(b"value"), &[]);
    pushed.unwrap();
    Entry {
        index: LogIndex(at as u64 + 1),
        term: Term(1),
        kind: EntryKind::Batch,
        base_offset: Offset(at),
        next_offset: Offset(at + 1),
        data: builder.finish().freeze(),
    }
}

impl Records {
    fn group(&self) -> Group {
        let mut group = Group::new(
            "".as_ref(),
            TopicId([1; 16]),
            PartitionIndex(0),
            GroupConfig::default(),
        );
        let mut next = 0;
        let mut list = Vec::new();
        for (begun, times) in &self.segments {
            let base_offset = Offset(next);
            next += times.len() as i64;
            list.push(SegmentMeta {
                base_offset,
                generation: 0,
                bytes: 80 * times.len() as u64,
                end: Some(SegmentEnd {
                    base_index: position(base_offset.0).index.next(),
                    last: position(next),
                    max_timestamp: TimestampMs(times.iter().copied().max().unwrap_or(-1)),
                    begun: TimestampMs(*begun),
                }),
            });
        }
        group.segments = group.segments.replaced_by(Found {
            list,
            ..Found::default()
        });
        group.settled = position(next);
        group.committed = group.settled.index;
        for (at, time) in (next..).zip(&self.tail) {
            let _ = group.push(batch(at, *time));
        }
        let last = group.last().index;
        group.commit(GROUP, last);
        group
    }

    fn start(&self, fresh: i64, quiet: i64) -> i64 {
        let ages = Ages {
            now: TimestampMs(NOW),
            fresh: Offset(fresh),
            quiet: TimestampMs(quiet),
        };
        let start = RetentionPolicy::new(&self.group()).next_start(GROUP, &ages);
        start.map_or(0, |start| start.offset.0)
    }

    /// The longest row of segments, and then the tail, in which every record is old.
    fn expected(&self, fresh: i64, quiet: i64) -> i64 {
        let old = |time: i64| time < NOW - KEPT;
        let mut end = 0;
        for (at, (_, times)) in self.segments.iter().enumerate() {
            let next = self.segments.get(at + 1).map_or(quiet, |next| next.0);
            let named = times.iter().any(|time| *time != -1);
            let upto = end + times.len() as i64;
            let goes = if named {
                times.iter().all(|time| old(*time))
            } else {
                old(next)
            };
            if !(times.is_empty() || goes && upto <= fresh) {
                return end;
            }
            end = upto;
        }
        let time = |time: &i64| if *time == -1 { quiet } else { *time };
        let upto = end + self.tail.len() as i64;
        let goes = upto <= fresh && self.tail.iter().all(|t| old(time(t)));
        if goes { upto } else { end }
    }
}

#[test]
fn whole_segments_go_when_every_record_in_them_is_old() {
    let mut moved = 0;
    for seed in 0..3000 {
        let mut random = Random::new(seed);
        let mut begun = NOW - 40 * DAY;
        // Most logs are old at the front.
        let mut times = |count: u64, begun: i64| -> Vec<i64> {
            let time = |random: &mut Random| match random.below(4) {
                0 => -1,
                1 => begun - 90 * DAY,
                _ => begun,
            };
            (0..count).map(|_| time(&mut random)).collect()
        };
        let mut counts = Random::new(seed + 1_000_000);
        let mut records = Records::default();
        for _ in 0..counts.below(5) {
            begun += counts.below(20) as i64 * DAY;
            let times = times(counts.below(4), begun);
            records.segments.push((begun, times));
        }
        begun += counts.below(20) as i64 * DAY;
        records.tail = times(counts.below(4), begun);
        let all = records.segments.iter().map(|(_, times)| times.len());
        let end = all.sum::<usize>() + records.tail.len();
        let fresh = match counts.below(2) {
            0 => end as i64,
            _ => counts.below(end as u64 + 1) as i64,
        };
        let quiet = begun + counts.below(9) as i64 * DAY;
        let start = records.start(fresh, quiet);
        assert_eq!(start, records.expected(fresh, quiet), "{seed}: {records:?}");
        assert!(start <= fresh, "{seed}");
        moved += u32::from(start > 0);
    }
    assert!(moved > 500, "{moved}");
}

#[test]
fn a_log_that_was_emptied_is_emptied_again() {
    let records = Records {
        segments: vec![(NOW - DAY, vec![])],
        tail: vec![NOW - 8 * DAY],
    };
    assert_eq!(records.start(1, NOW), 1);
}

#[test]
fn records_without_a_time_are_as_old_as_the_last_of_their_segment() {
    let records = Records {
        segments: vec![(NOW - 20 * DAY, vec![-1]), (NOW - 8 * DAY, vec![-1])],
        tail: vec![],
    };
    assert_eq!(records.start(2, NOW - DAY), 1);
    assert_eq!(records.start(2, NOW - 8 * DAY), 2);
}

#[test]
fn history_that_was_just_written_stays() {
    let records = Records {
        segments: vec![(NOW, vec![NOW - 9 * DAY; 4])],
        tail: vec![NOW - 8 * DAY; 4],
    };
    assert_eq!(records.start(0, NOW), 0);
    assert_eq!(records.start(7, NOW), 4);
    assert_eq!(records.start(8, NOW), 8);
}

/// A consumer may stand in it, and would be sent elsewhere.
#[test]
fn a_segment_without_records_stays_as_long_as_one_with_records_would() {
    for (next_begun, expected) in [(NOW - 6 * DAY, 0), (NOW - 8 * DAY, 4)] {
        let records = Records {
            segments: vec![(NOW - 9 * DAY, vec![NOW; 4]), (next_begun, vec![NOW; 4])],
            tail: vec![],
        };
        let mut group = records.group();
        let mut list = group.segments.list().to_vec();
        let first = &mut list[0];
        (first.generation, first.bytes) = (1, 0);
        first.end.as_mut().unwrap().max_timestamp = TimestampMs::NONE;
        group.segments = group.segments.replaced_by(Found {
            list,
            ..Found::default()
        });
        let ages = Ages {
            now: TimestampMs(NOW),
            fresh: Offset(8),
            quiet: TimestampMs(NOW),
        };
        let start = RetentionPolicy::new(&group).next_start(GROUP, &ages);
        assert_eq!(start.map_or(0, |start| start.offset.0), expected);
    }
}
