//! Tests the rescue of a coordinator's corrupt partition.

use std::path::PathBuf;

use corelog_base::LeaderEpoch;
use corelog_consensus::GroupSpec;
use corelog_coordinator::groups::{
    CommitPartition, CommitTopic, GroupReply, GroupRequest, MemberIdentity, OffsetCommitParams,
    OffsetFetchParams,
};
use corelog_coordinator::{CoordinatorKind, CoordinatorReply, CoordinatorRequest};
use corelog_log::{GroupConfig, LogEvent};
use corelog_sim::{ReadFault, Simulated};

use super::*;
use crate::Broker;
use crate::api::PartitionKey;
use crate::core::testing::{CoreFixture, check, grow_to_three_replicas};
use crate::metadata::UpdateContent;
use crate::repair::RepairDriver;
use crate::shard::Shard;

const GROUP_COUNT: i64 = 300;

/// Sends a request to the group coordinator in partition `key`, and retries until it succeeds.
async fn call_coordinator(
    bench: &CoreFixture,
    key: PartitionKey,
    request: GroupRequest,
) -> GroupReply {
    let broker = Broker(bench.core.clone());
    loop {
        let attempt = CoordinatorRequest::Group(request.clone());
        let call = broker.call_coordinator_at(key, attempt, Duration::from_secs(1));
        match call.await {
            Ok(CoordinatorReply::Group(reply)) => return reply,
            // The coordinator is still loading.
            _ => bench.core.rt.sleep(POLL_INTERVAL).await,
        }
    }
}

fn commit(group: i64) -> GroupRequest {
    let partition = CommitPartition {
        partition: 0,
        offset: Offset(group),
        leader_epoch: LeaderEpoch::UNKNOWN,
        metadata: "m".repeat(1_000),
    };
    GroupRequest::Commit(OffsetCommitParams {
        connection: None,
        group: group.to_string(),
        membership: MemberIdentity { generation: -1, member: String::new(), instance: None },
        retention_ms: None,
        topics: vec![CommitTopic {
            name: "t".into(),
            id: Default::default(),
            partitions: vec![partition],
        }],
    })
}

fn fetch(group: i64) -> GroupRequest {
    GroupRequest::Fetch(OffsetFetchParams {
        group: group.to_string(),
        membership: None,
        topics: None,
        require_stable: true,
    })
}

/// Commits offsets for [`GROUP_COUNT`] consumer groups, and corrupts the first segment. Returns the
/// partition, its Raft group, and each consumer group's OffsetFetch reply.
async fn set_up_corrupt_log(bench: &CoreFixture) -> (PartitionKey, GroupId, Vec<GroupReply>) {
    let (key, spec) = bench.create_single_replica(CoordinatorKind::Groups.topic());
    let core = &bench.core;
    let group = spec.group;
    let config = GroupConfig { segment_bytes_max: 64 << 10, ..GroupConfig::default() };
    core.log.configure(group, config);

    let mut expected = Vec::new();
    for id in 0..GROUP_COUNT {
        call_coordinator(bench, key, commit(id)).await;
        expected.push(call_coordinator(bench, key, fetch(id)).await);
    }
    core.rt.sleep(Duration::from_secs(1)).await;

    core.rt.host().disk(|disk| {
        let is_first = |path: &PathBuf| path.ends_with("00000000000000000000.log");
        let mut files = disk.files().into_iter().map(|(path, _)| path);
        let path = files.find(is_first).expect("it is settled");
        disk.flip_bits(&path, 5_000, 1);
    });
    (key, group, expected)
}

/// Reports to the shard that the first offset of `group` is corrupt.
fn report_corruption(bench: &CoreFixture, group: GroupId) {
    let range = Offset(0)..Offset(1);
    let events = vec![LogEvent::Corrupt { group, range }];
    bench.core.run(|shard, effects| shard.handle_log_events(events, effects));
}

/// The coordinator still has the corrupt records in memory, since it wrote or loaded them.
#[test]
fn groups_keep_their_offsets_where_a_log_is_corrupted_after_it_was_read() {
    check(1, |bench| async move {
        let (key, group, expected) = set_up_corrupt_log(&bench).await;

        report_corruption(&bench, group);
        let serves = |shard: &mut Shard| shard.coordinators_mut().is_loaded(group);
        assert!(!bench.core.shard.with(serves));

        for (id, expected) in (0..).zip(expected) {
            assert_eq!(call_coordinator(&bench, key, fetch(id)).await, expected, "group {id}");
        }
    });
}

/// Without a coordinator's state, the log is all that a rescue has.
#[test]
fn a_flipped_bit_costs_a_rescue_only_its_own_batch() {
    check(1, |bench| async move {
        let (_, group, _) = set_up_corrupt_log(&bench).await;

        let job = RescueJob { group, corrupt_ranges: Vec::new(), snapshot: None };
        let intact = collect_intact_records(&bench.core, &job).await.unwrap().unwrap();
        assert_eq!(intact.lost_ranges.len(), 1, "the read meets the corrupt chunk");

        let batches = intact.into_batches(bench.core.log.timestamp_now());
        let record_count = |batch: &BytesMut| BatchHeader::parse(batch).unwrap().next_offset().0;
        assert_eq!(batches.iter().map(record_count).sum::<i64>(), GROUP_COUNT - 1);
    });
}

/// A rescue retries after an error, so this one would keep the coordinator offline for good.
#[test]
fn a_segment_that_the_file_system_has_lost_has_no_intact_batches() {
    const EUCLEAN: i32 = 117;

    check(1, |bench| async move {
        let (_, group, _) = set_up_corrupt_log(&bench).await;
        let fault = ReadFault { suffix: "00000000000000000000.log", errno: EUCLEAN };
        bench.core.rt.host().disk(|disk| disk.faults.read_fault = Some(fault));

        let offsets = Offset(0)..Offset(1);
        let intact = bench.core.log.find_intact_batches(group, &offsets).await;
        assert!(intact.unwrap().is_empty());
    });
}

/// The learners have only the records that the corrupt replica has sent them.
#[test]
fn a_corrupt_log_is_rebuilt_while_others_learn_from_it() {
    check(3, |bench| async move {
        let (key, group, expected) = set_up_corrupt_log(&bench).await;
        bench.publish_metadata([UpdateContent::Records(vec![grow_to_three_replicas()])]);
        bench.core.rt.sleep(Duration::from_secs(2)).await;

        // By now its coordinator has loaded again, as far as it could.
        report_corruption(&bench, group);
        let last = call_coordinator(&bench, key, fetch(GROUP_COUNT - 1)).await;
        assert_eq!(last, expected[expected.len() - 1]);
        let is_repairing = bench.core.repair(|cx| cx.state.is_repairing(group));
        assert!(!is_repairing, "nobody else has it");
    });
}

/// A new log could accept no writes, so clients would have no coordinator until space is free.
#[test]
fn a_coordinator_serves_on_while_a_full_disk_forbids_a_new_log() {
    check(1, |bench| async move {
        let (key, group, expected) = set_up_corrupt_log(&bench).await;
        let host = bench.core.rt.host();
        host.disk(|disk| disk.faults.capacity_bytes = Some(1));
        while bench.core.log.admit(group, 0).is_ok() {
            bench.core.rt.sleep(POLL_INTERVAL).await;
        }

        report_corruption(&bench, group);
        assert!(bench.core.shard.with(|shard| shard.coordinators_mut().is_loaded(group)));
        assert_eq!(call_coordinator(&bench, key, fetch(7)).await, expected[7]);
    });
}

/// The coordinator's state is only in memory, and the next start would find just the intact
/// records.
#[test]
fn a_stop_writes_down_what_a_coordinator_knew() {
    check(1, |bench| async move {
        let (_, group, _) = set_up_corrupt_log(&bench).await;
        report_corruption(&bench, group);
        Broker(bench.core.clone()).drain().await;

        let files = bench.core.rt.host().disk(|disk| disk.files());
        let is_rescued = |(path, _): &(PathBuf, u64)| path.starts_with("/data/rescued");
        assert!(files.iter().any(is_rescued), "{files:?}");
    });
}

/// A start finds the rescue file, and a part of its records in the new log. Meanwhile other nodes
/// have become learners. They get no vote before the log is complete.
#[test]
fn a_rescue_that_was_interrupted_ends_although_others_are_added() {
    check(3, |bench| async move {
        let (key, GroupSpec { group, .. }) =
            bench.create_single_replica(CoordinatorKind::Groups.topic());
        let core = &bench.core;
        call_coordinator(&bench, key, commit(7)).await;
        let expected = call_coordinator(&bench, key, fetch(7)).await;

        bench.publish_metadata([UpdateContent::Records(vec![grow_to_three_replicas()])]);
        core.rt.sleep(Duration::from_secs(2)).await;
        let member_count = |shard: &mut Shard| {
            let configuration = shard.view().consensus.configuration(group);
            configuration.map(|configuration| configuration.members().len())
        };
        assert_eq!(core.shard.with(member_count), Some(3));

        let batches = core
            .run(|shard, effects| shard.export_coordinator_state(group, effects))
            .unwrap()
            .batches;
        let (path, term) = core.shard.with(|shard| shard.rescue_path_and_term(group)).unwrap();
        let batches = batches.concat();
        core.rt.create_dir_all(path.parent().unwrap()).await.unwrap();
        let saved = RescueFile { term, batches }.encode();
        core.rt.write_small(&path, saved).await.unwrap();
        core.shard.with(|shard| shard.coordinators_mut().rescues.expect_file(group));

        let job = LoadCoordinatorJob {
            group,
            instance: 0,
            from: Offset(0),
            until: Offset(1),
            is_retry: false,
        };
        assert!(!restore_rescued_records(core, &job).await.unwrap());

        for _ in 0..1_000 {
            let is_shared = core.shard.with(|shard| {
                let is_old = shard.coordinators_mut().rescues.is_in_progress(group);
                !is_old && member_count(shard).is_some_and(|count| count > 1)
            });
            let has_file = core.rt.read_small(&path).await.is_ok();
            assert!(!is_shared || !has_file);
            core.rt.sleep(Duration::from_millis(1)).await;
        }

        assert!(core.rt.read_small(&path).await.is_err(), "the rescue has not finished");
        assert_eq!(core.shard.with(member_count), Some(3));
        assert_eq!(call_coordinator(&bench, key, fetch(7)).await, expected);
    });
}
