//! Tests that the health report names each state that needs an operator, with the command that ends
//! it.

use std::time::Duration;

use corelog_base::{GroupId, LogIndex, Offset, PartitionIndex, Term};
use corelog_cluster::{MoveReason, Moving, Record};
use corelog_log::{CorruptRange, Event};

use super::testing::{Bench, TOPIC, check, grows, lone_topic, member};
use crate::api::PartitionKey;
use crate::api::admin::AdminRequest;
use crate::metadata::{Fresh, empty_log};
use crate::replica::Permit;
use crate::replication::Driver;
use crate::shard::log_events;
use crate::shard::timers::{end_quorum_read, start_quorum_read};
use crate::status::findings::{Reported, Severity};

const SECOND: Duration = Duration::from_secs(1);

/// Returns the core's first finding of this kind.
fn finding/*>find_finding*/(bench: &Bench, kind: &str) -> Option<Reported> {
    let findings = bench.here.shard.with(|shard| shard.report());
    findings.into_iter().find(|reported| reported.kind == kind)
}

#[test]
fn minutes_without_a_permit_to_delete_are_named_until_one_comes() {
    check(3, |bench| async move {
        bench.create_lone("t");
        let core = &bench.here;
        core.rt.sleep(110 * SECOND).await;
        assert_eq!(finding(&bench, "no_permit_to_delete"), None);
        core.rt.sleep(20 * SECOND).await;
        let reported = finding(&bench, "no_permit_to_delete").expect("no other node answers");
        assert!(reported.why.contains("no controller quorum"), "{reported:?}");
        assert_eq!(reported.severity, Severity::Warning);
        core.run(|shard, effects| {
            start_quorum_read(shard, 1);
            let time = shard.clock();
            end_quorum_read(shard, Some(Permit { time }), Vec::new(), effects);
        });
        core.rt.sleep(2 * SECOND).await;
        assert_eq!(finding(&bench, "no_permit_to_delete"), None);
    });
}

#[test]
fn a_node_that_is_alone_needs_no_other_for_a_permit() {
    check(1, |bench| async move {
        bench.create_lone("t");
        bench.here.rt.sleep(130 * SECOND).await;
        assert_eq!(finding(&bench, "no_permit_to_delete"), None);
    });
}

const GROUP: GroupId = GroupId(100);
const KEY: PartitionKey = PartitionKey {
    topic: TOPIC,
    partition: PartitionIndex(0),
};
const CANCEL: Option<&str> = Some("corelog cluster moves --cancel t:0");

/// Starts the node with the only voter of a partition that is gaining two replicas on unreachable
/// nodes. The log is settled through index 5, and corrupt from index 2 through `last`.
fn start_corrupt(bench: &Bench, last: LogIndex) {
    let mut restored = empty_log(GROUP, KEY, Term(1));
    (restored.settled.index, restored.settled.next_offset) = (LogIndex(5), Offset(4));
    restored.corruption.push(CorruptRange {
        first: LogIndex(2),
        last,
        base_offset: Offset(0),
        next_offset: Offset(1),
    });
    let core = &bench.here;
    core.log
        .create_corrupt_group(GROUP, TOPIC, KEY.partition)
        .unwrap();
    core.shard.with(|shard| shard.boot_mut().stash(vec![restored]));
    bench.hear([
        Fresh::Records(vec![lone_topic("t"), grows()]),
        Fresh::Complete,
    ]);
}

#[test]
fn the_move_of_a_read_only_replica_is_named_and_can_be_cancelled() {
    check(3, |bench| async move {
        start_corrupt(&bench, LogIndex(2));
        let core = &bench.here;
        assert!(
            core.view(|view| view.leads(GROUP)),
            "the intact records are served"
        );
        let reported = finding(&bench, "reassignment_stuck").expect("it never ends by itself");
        assert_eq!(reported.command.as_deref(), CANCEL);
        let reports = || core.replicate(|cx| cx.state.reassignment_reports(&cx.view));
        assert!(reports().is_empty());
        let cancelled = Record::Moving {
            topic: TOPIC,
            partition: KEY.partition,
            moving: Moving {
                target: vec![member(1)],
                others: vec![member(2), member(3)],
                reason: MoveReason::Asked,
                epoch: 0,
            },
        };
        bench.hear([Fresh::Records(vec![cancelled])]);
        let [
            AdminRequest::Moved {
                replicas, epoch, ..
            },
        ] = &reports()[..]
        else {
            panic!("the end of the move must be reported to the controller");
        };
        let plan =
            |image| corelog_cluster::plan_moved(image, TOPIC, KEY.partition, replicas, *epoch);
        let image = core.shard.with(|shard| shard.image().clone());
        bench.hear([Fresh::Records(plan(&image))]);
        assert_eq!(core.view(|view| view.image.moves().count()), 0);
        assert_eq!(finding(&bench, "reassignment_stuck"), None);
        assert!(core.view(|view| view.leads(GROUP)));
        assert!(finding(&bench, "corrupt_only_replica").is_some());
    });
}

/// The lost entries may have made the other replicas voters, so this replica must not lead alone.
#[test]
fn a_voter_whose_end_is_corrupt_waits_for_a_recovery_that_health_names() {
    check(3, |bench| async move {
        start_corrupt(&bench, LogIndex(u64::MAX));
        let core = &bench.here;
        core.rt.sleep(5 * SECOND).await;
        assert!(!core.view(|view| view.leads(GROUP)));
        let reported = finding(&bench, "lost_state").expect("no leader repairs it");
        assert_eq!(reported.command.as_deref(), Some("corelog cluster recover"));
    });
}

#[test]
fn a_move_that_meets_corrupt_records_of_the_only_voter_is_named() {
    check(3, |bench| async move {
        bench.create_lone("t");
        bench.hear([Fresh::Records(vec![grows()])]);
        bench.here.rt.sleep(2 * SECOND).await;
        assert_eq!(finding(&bench, "reassignment_stuck"), None);
        let group = GROUP;
        let range = Offset(0)..Offset(1);
        bench
            .here
            .run(|shard, effects| log_events(shard, vec![Event::Unreadable { group, range }], effects));
        let reported = finding(&bench, "reassignment_stuck").expect("no learner gets past it");
        assert_eq!(reported.command.as_deref(), CANCEL);
    });
}
