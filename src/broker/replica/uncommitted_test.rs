use corelog_base::Offset;

use super::super::testing::{Bench, batch};
use super::super::{Appender, News};
use super::*;
use crate::step::visits::ItemId;

fn item(place: u32) -> Appender {
    Appender::Item(ItemId::new(1, place))
}

fn told(news: Vec<News>) -> Vec<(Appender, Result<Offset>)> {
    let answers = news.into_iter().filter_map(|news| match news {
        News::Appended(appender, outcome) => Some((appender, outcome.map(|done| done.base))),
        News::Blocked => panic!("it would hold up the partitions behind it"),
        _ => None,
    });
    answers.collect()
}

/// A leader that is given four batches of one size, while five such batches would fill the budget.
fn given_four(copies: u32) -> Bench {
    let mut bench = Bench::new(copies);
    bench.lead();
    let bytes = batch(0, 5, 0).batch.len() as u64;
    bench.core.free_bytes.set(Some(5 * bytes));
    for place in 0..4 {
        assert_eq!(told(bench.append(batch(place, 5, place as i32))), []);
    }
    bench
}

#[test]
fn batches_beyond_a_share_of_the_budget_wait_for_the_next_commit() {
    let mut bench = given_four(3);
    assert_eq!(bench.proposed().len(), 3);
    assert_eq!(told(bench.commit()).len(), 3);
    assert_eq!(told(bench.commit()), [(item(3), Ok(Offset(3)))]);
}

#[test]
fn an_only_replica_has_no_share() {
    assert_eq!(given_four(1).proposed().len(), 4);
}

#[test]
fn one_batch_is_taken_however_little_is_free() {
    let mut bench = Bench::new(3);
    bench.lead();
    bench.core.free_bytes.set(Some(0));
    bench.append(batch(0, 5, 0));
    assert_eq!(told(bench.commit()), [(item(0), Ok(Offset(0)))]);
}

#[test]
fn a_partition_refuses_batches_while_its_commit_is_overdue() {
    let mut bench = given_four(3);
    bench.core.elapsed.set(COMMIT_WAIT_MAX);
    let refused = |place| [(item(place), Err(Error::NotEnoughReplicas))];
    let news = bench.step(|replica, cx| crate::replica::end_waits(replica, &|_| false, cx));
    assert_eq!(told(news), refused(3));
    assert_eq!(told(bench.append(batch(4, 5, 3))), refused(4));
    assert_eq!(told(bench.commit()).len(), 3);
    bench.append(batch(5, 5, 3));
    assert_eq!(told(bench.commit()), [(item(5), Ok(Offset(3)))]);
}

#[test]
fn a_batch_that_was_not_proposed_leaves_with_its_request() {
    let mut bench = given_four(3);
    let is_over = |id| [ItemId::new(1, 0), ItemId::new(1, 3)].contains(&id);
    let answers = told(bench.step(|replica, cx| crate::replica::end_waits(replica, &is_over, cx)));
    let timed_out = |place| (item(place), Err(Error::TimedOut));
    assert_eq!(answers, [timed_out(0), timed_out(3)]);
    let answers = [(item(1), Ok(Offset(1))), (item(2), Ok(Offset(2)))];
    assert_eq!(told(bench.commit()), answers);
    assert!(bench.proposed().is_empty(), "the last one is never written");
}

/// Each retry of a batch that is out of sequence would wait for one more barrier.
#[test]
fn batches_that_wait_for_a_barrier_have_the_same_bounds() {
    let mut bench = Bench::new(3);
    bench.lead();
    assert_eq!(told(bench.append(batch(0, 5, 7))), []);
    bench.core.elapsed.set(COMMIT_WAIT_MAX);
    let refused = [(item(1), Err(Error::NotEnoughReplicas))];
    assert_eq!(told(bench.append(batch(1, 5, 7))), refused);
    assert_eq!(told(bench.commit()), [(item(0), Err(Error::SequenceGap))]);
    bench.append(batch(2, 5, 0));
    assert_eq!(told(bench.commit()), [(item(2), Ok(Offset(0)))]);
}

#[test]
fn deletions_do_not_pile_up_while_nothing_commits() {
    let mut bench = given_four(3);
    bench.commit();
    let mut trim = || bench.step(|replica, cx| replica.trim(ItemId::new(2, 0), None, cx));
    for _ in 0..super::super::commit::TRIMS_MAX {
        assert!(trim().is_empty());
    }
    let refused = trim();
    assert!(matches!(
        refused[..],
        [News::Trimmed(_, Err(Error::NotEnoughReplicas))]
    ));
}
