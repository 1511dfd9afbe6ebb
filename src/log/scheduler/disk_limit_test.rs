use super::*;

const MB: u64 = 1_000_000;

/// A disk that stores at most these rates, in MB/s, by the journal and by runs.
#[derive(Clone, Copy)]
struct Capacity {
    journal: u64,
    runs: u64,
}

const SHORT_OF_BYTES: Capacity = Capacity { journal: 30, runs: 55 };
const SHORT_OF_OPERATIONS: Capacity = Capacity { journal: 100, runs: 25 };
const STALLED: Capacity = Capacity { journal: 0, runs: 0 };

#[derive(Default)]
struct Node {
    detector: LimitDetector,
    now: Monotonic,
    limit: DiskLimit,
    run_rate_min: u64,
    /// Whether each write seems to queue, whatever the load is.
    has_slow_flushes: bool,
}

impl Node {
    /// Offers `load` MB/s for some seconds. Returns the seconds at which the node changed its way.
    fn offer(&mut self, seconds: u64, load: u64, disk: Capacity) -> Vec<u64> {
        let elapsed = Duration::from_millis(100);
        let mut changes = Vec::new();
        for tick in 0..seconds * 10 {
            let capacity = if self.limit.writes_once { disk.runs } else { disk.journal };
            let queued =
                if load > capacity || self.has_slow_flushes { elapsed } else { Duration::ZERO };
            let stored_bytes = load.min(capacity) * MB / 10;
            let written_bytes = stored_bytes * if self.limit.writes_once { 1 } else { 2 };
            let sample = WriteSample { elapsed, queued, stored_bytes, written_bytes };

            self.now = self.now + elapsed;
            let limit = self.detector.report(0, sample, self.run_rate_min, self.now);
            if limit.writes_once != self.limit.writes_once {
                changes.push(tick / 10);
            }
            self.limit = limit;
        }
        changes
    }
}

#[test]
fn a_disk_with_room_keeps_the_journal_through_stalls() {
    let mut node = Node::default();
    for stall_seconds in [1, 10] {
        assert_eq!(node.offer(10, 29, SHORT_OF_BYTES), []);
        assert_eq!(node.offer(stall_seconds, 29, STALLED), []);
    }
}

#[test]
fn runs_last_until_the_journal_has_room() {
    let mut node = Node::default();
    assert_eq!(node.offer(1000, 100, SHORT_OF_BYTES), [1]);
    assert_eq!(node.limit, DiskLimit { is_saturated: true, writes_once: true });

    for (seconds, load) in [(60, 50), (60, 25), (3, 0), (60, 31)] {
        assert_eq!(node.offer(seconds, load, SHORT_OF_BYTES), []);
    }
    assert_eq!(node.offer(20, 31, STALLED), []);
    assert_eq!(node.offer(60, 10, SHORT_OF_BYTES), [7]);
    assert_eq!(node.limit, DiskLimit::default());
}

#[test]
fn trials_get_rarer_on_a_disk_that_is_short_of_operations() {
    let changes = Node::default().offer(1000, 200, SHORT_OF_OPERATIONS);
    assert_eq!(changes, [1, 3, 123, 124, 364, 366, 846, 847]);
}

#[test]
fn a_limit_that_has_ended_is_noticed_and_one_that_lasts_is_probed_ever_less() {
    let mut node = Node::default();
    assert_eq!(node.offer(1800, 50, SHORT_OF_BYTES), [1, 301, 303, 1503, 1505]);
    assert_eq!(node.offer(5000, 50, Capacity { journal: 300, runs: 550 }), [4505]);
}

#[test]
fn a_disk_that_slows_down_is_measured_again() {
    let mut node = Node::default();
    node.offer(60, 100, SHORT_OF_BYTES);
    assert_eq!(node.offer(60, 100, Capacity { journal: 10, runs: 18 }), [6, 8]);
}

#[test]
fn the_end_of_a_burst_rate_does_not_count_as_the_journals_rate() {
    let mut node = Node::default();
    let burst = Capacity { journal: 300, runs: 550 };
    node.offer(1, 100, burst);
    node.offer(1, 1000, burst);
    assert_eq!(node.offer(60, 1000, SHORT_OF_BYTES), [1]);
}

#[test]
fn an_operator_who_forbids_runs_still_learns_of_the_limit() {
    let mut node = Node { run_rate_min: 1000 * MB, ..Node::default() };
    assert_eq!(node.offer(60, 100, SHORT_OF_BYTES), []);
    assert!(node.limit.is_saturated);
}

#[test]
fn slow_flushes_alone_keep_the_journal_and_are_no_limit() {
    let mut node = Node { has_slow_flushes: true, ..Node::default() };
    let changes = node.offer(100, 10, SHORT_OF_BYTES);
    assert!(matches!(changes[..], [1, 11..=12]), "{changes:?}");
    assert_eq!(node.limit, DiskLimit::default());
}

#[test]
fn a_load_that_outgrows_a_disk_with_slow_flushes_gets_a_trial_at_once() {
    let mut node = Node { has_slow_flushes: true, ..Node::default() };
    node.offer(20, 10, SHORT_OF_BYTES);

    assert_eq!(node.offer(20, 100, SHORT_OF_BYTES), [1]);
    assert_eq!(node.limit, DiskLimit { is_saturated: true, writes_once: true });
}

#[test]
fn overlapping_writes_count_once_and_fast_ones_not_at_all() {
    let at = |ms: u64| Monotonic(ms * 1_000_000);
    let mut clock = QueueClock::default();
    clock.record_flush(Duration::from_millis(2));
    clock.count_wait(at(10), at(15));
    assert_eq!(clock.take(), Duration::ZERO);

    clock.count_wait(at(20), at(30));
    clock.count_wait(at(20), at(40));
    clock.count_wait(at(22), at(45));
    assert_eq!(clock.take(), Duration::from_millis(20));
}
