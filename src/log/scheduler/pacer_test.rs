//! Tests of the sizes and the start times of background I/O.

use super::*;

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
const START: Monotonic = Monotonic(1_000_000_000);

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// The demand after one second at 16 MiB/s.
fn steady_demand() -> PacingDemand {
    PacingDemand {
        has_producers: true,
        unsettled_bytes_max: 192 * MIB,
        journaled_bytes: 16 * MIB,
        ..PacingDemand::default()
    }
}

/// A pacer with one job of each kind.
fn pacer(budget: &Arc<DiskBudget>, demand: PacingDemand) -> Pacer {
    let mut pacer = Pacer::new(Arc::clone(budget));
    pacer.set_demand(demand, START);
    for kind in WorkKind::ALL {
        pacer.begin_job(kind, START);
    }
    pacer
}

/// Lets a pacer measure a disk on which each request takes `flush`, plus the time of its bytes.
/// Returns the resulting piece size.
fn measure(pacer: &Pacer, flush: Duration, megabytes_per_second: u64) -> u64 {
    let piece_bytes = || pacer.piece_bytes(WorkKind::Settling, DiskOperation::Write, START);
    for _ in 0..1_000 {
        pacer.budget.record_flush(START, START + flush);
        let elapsed = flush + transfer_time(piece_bytes(), megabytes_per_second * 1_000_000);
        pacer.record_piece(DiskOperation::Write, piece_bytes(), elapsed, START);
        pacer.budget.record_flush(START, START + flush);
    }
    piece_bytes()
}

#[test]
fn a_piece_has_about_the_bytes_that_the_disk_writes_during_a_flush() {
    let pacer = pacer(&Arc::default(), steady_demand());
    for (flush_us, rate) in [(20, 3_000), (1_000, 250), (10_000, 150), (10_000, 15)] {
        let bytes = measure(&pacer, Duration::from_micros(flush_us), rate);
        let flushes = bytes as f64 / (flush_us * rate) as f64;
        assert!((0.5..1.5).contains(&flushes), "{flush_us} µs: {bytes}");
    }
}

#[test]
fn a_write_counts_with_the_work_that_it_leaves_to_the_next_flush() {
    let pacer = pacer(&Arc::default(), steady_demand());
    let piece_bytes = || pacer.piece_bytes(WorkKind::Settling, DiskOperation::Write, START);
    for _ in 0..1_000 {
        pacer.budget.record_flush(START, START + ms(1));
        let write_back = transfer_time(piece_bytes(), 250_000_000);
        pacer.record_piece(DiskOperation::Write, piece_bytes(), write_back / 10, START);
        pacer.budget.record_flush(START, START + ms(1) + write_back);
    }
    assert!(
        (256..=448).contains(&(piece_bytes() / KIB)),
        "{}",
        piece_bytes()
    );
}

#[test]
fn cores_get_the_disk_one_after_the_other_and_a_hang_costs_them_little() {
    let budget = Arc::default();
    let cores = [(); 3].map(|()| pacer(&budget, steady_demand()));
    cores[0].record_piece(DiskOperation::Write, MIB, ms(10), START);
    cores[0].record_piece(DiskOperation::Write, MIB, ms(60_000), START);
    let starts =
        cores.map(|core| core.reserve(WorkKind::Settling, DiskOperation::Write, MIB, START));
    assert_eq!(
        starts.map(|start| start.since(START).as_millis()),
        [0, 10, 21]
    );
}

#[test]
fn frames_that_wait_for_pieces_do_not_make_the_pieces_larger() {
    let pacer = pacer(&Arc::default(), steady_demand());
    let before = measure(&pacer, ms(1), 250);
    pacer.reserve(WorkKind::ColdRead, DiskOperation::Write, before, START);
    (0..1_000).for_each(|_| pacer.budget.record_flush(START, START + ms(3)));
    let after = pacer.piece_bytes(WorkKind::Settling, DiskOperation::Write, START);
    assert_eq!(after, before);
}

#[test]
fn settling_is_spread_evenly_and_gets_faster_with_its_backlog() {
    let starts_ms = |kind, unsettled_mib: u64| {
        let demand = PacingDemand {
            unsettled_bytes: unsettled_mib * MIB,
            ..steady_demand()
        };
        let mut pacer = pacer(&Arc::default(), demand);
        [(); 3].map(|()| pacer.plan_piece(kind, MIB, START).since(START).as_millis())
    };
    assert_eq!(starts_ms(WorkKind::Settling, 40), [0, 40, 80]);
    assert_eq!(starts_ms(WorkKind::Settling, 120), [0, 14, 28]);
    assert_eq!(starts_ms(WorkKind::ColdRead, 32), [0, 0, 0]);
}

#[test]
fn a_kind_that_lags_gets_larger_pieces_until_it_was_idle() {
    let kind = WorkKind::Settling;
    let mut pacer = pacer(&Arc::default(), steady_demand());
    let piece_kib_and_jobs = |pacer: &Pacer, after_ms| {
        let now = START + ms(after_ms);
        let bytes = pacer.piece_bytes(kind, DiskOperation::Write, now);
        (bytes / KIB, pacer.jobs_max(kind, now))
    };
    assert_eq!(piece_kib_and_jobs(&pacer, 10), (64, 1));
    assert_eq!(piece_kib_and_jobs(&pacer, 260), (704, 11));
    pacer.end_job(kind, START + ms(260));
    pacer.begin_job(kind, START + ms(520));
    assert_eq!(piece_kib_and_jobs(&pacer, 520), (64, 1));
}

#[test]
fn work_is_not_paced_while_somebody_waits_for_it() {
    use WorkKind::*;
    let check = |change: fn(&mut PacingDemand), expected: &[WorkKind]| {
        let mut demand = steady_demand();
        change(&mut demand);
        let pacer = pacer(&Arc::default(), demand);
        let unpaced = WorkKind::ALL.into_iter().filter(|k| !pacer.is_paced(*k));
        assert_eq!(Vec::from_iter(unpaced), expected);
    };
    check(|_| {}, &[]);
    check(|d| d.has_producers = false, &WorkKind::ALL);
    check(|d| d.is_stopping = true, &WorkKind::ALL);
    check(|d| d.has_memory_pressure = true, &[Settling, Deletion]);
    check(|d| d.unsettled_bytes = 144 * MIB, &[Settling, Deletion]);
    check(|d| d.is_journal_blocked = true, &[JournalGrowth]);
    let frees_space = [Settling, JournalGrowth, Compaction, Deletion, Upload];
    check(|d| d.is_disk_full = true, &frees_space);
}

#[test]
fn evenly_spaced_uploads_outrun_the_inflow_and_do_not_pause_on_a_full_disk() {
    let time =
        |demand| pacer(&Arc::default(), demand).time_at_target_rate(WorkKind::Upload, 24 * MIB);
    let mut demand = steady_demand();
    assert_eq!(time(demand), ms(1000));
    demand.is_disk_full = true;
    assert_eq!(time(demand), Duration::ZERO);
}
