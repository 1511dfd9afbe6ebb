use std::path::PathBuf;

use corelog_base::LeaderEpoch;
use corelog_consensus::Spec;
use corelog_coordinator::groups::{
    Commit, CommitPartition, CommitTopic, Fetch, Membership, Reply, Request,
};
use corelog_coordinator::{Kind as Coordinates, Reply as Answer, Request as Asked};
use corelog_log::{Event, GroupConfig};
use corelog_sim::Simulated;

use super::*;
use crate::Broker;
use crate::api::PartitionKey;
use crate::core::testing::{Bench, check, grows};
use crate::metadata::Fresh;
use crate::repair::Driver;
use crate::shard::log_events;
use crate::shard::rescue::known;

const GROUPS: i64 = 300;

async fn ask(bench: &Bench, key: PartitionKey, request: Request) -> Reply {
    let broker = Broker(bench.here.clone());
    loop {
        let asked = Asked::Group(request.clone());
        let told = broker.coordinate_at(key, asked, Duration::from_secs(1));
        match told.await {
            Ok(Answer::Group(reply)) => return reply,
            // It loads.
            _ => bench.here.rt.sleep(POLL).await,
        }
    }
}

fn commit(group: i64) -> Request {
    let partition = CommitPartition {
        partition: 0,
        offset: Offset(group),
        leader_epoch: LeaderEpoch::UNKNOWN,
        metadata: "m".repeat(1_000),
    };
    Request::Commit(Commit {
        group: group.to_string(),
        membership: Membership {
            generation: -1,
            member: String::new(),
            instance: None,
        },
        retention_ms: None,
        topics: vec![CommitTopic {
            name: "t".into(),
            id: Default::default(),
            partitions: vec![partition],
        }],
    })
}

fn fetch(group: i64) -> Request {
    Request::Fetch(Fetch {
        group: group.to_string(),
        membership: None,
        topics: None,
        require_stable: true,
    })
}

/// A coordinator with so many groups, of which the first segment is corrupt. What clients are told of each.
async fn damaged(bench: &Bench) -> (PartitionKey, GroupId, Vec<Reply>) {
    let (key, spec) = bench.create_lone(Coordinates::Groups.topic());
    let here = &bench.here;
    let group = spec.group;
    let config = GroupConfig {
        segment_bytes_max: 64 << 10,
        ..GroupConfig::default()
    };
    here.log.configure(group, config);
    let mut expected = Vec::new();
    for id in 0..GROUPS {
        ask(bench, key, commit(id)).await;
        expected.push(ask(bench, key, fetch(id)).await);
    }
    here.rt.sleep(Duration::from_secs(1)).await;
    here.rt.host().disk(|disk| {
        let is_first = |path: &PathBuf| path.ends_with("00000000000000000000.log");
        let mut files = disk.files().into_iter().map(|(path, _)| path);
        let path = files.find(is_first).expect("it is settled");
        disk.flip(&path, 5_000, 1);
    });
    (key, group, expected)
}

fn tell(bench: &Bench, group: GroupId) {
    let range = Offset(0)..Offset(1);
    let events = vec![Event::Corrupt { group, range }];
    bench.here.run(|shard, fx| log_events(shard, events, fx));
}

/// The corruption lies in what the coordinator knows since it was written, or since it has loaded.
#[test]
fn groups_keep_their_offsets_where_a_log_is_damaged_after_it_was_read() {
    check(1, |bench| async move {
        let (key, group, expected) = damaged(&bench).await;
        tell(&bench, group);
        let serves = |shard: &mut Shard| shard.coordinators_mut().serves(group);
        assert!(!bench.here.shard.with(serves));
        for (id, expected) in (0..).zip(expected) {
            assert_eq!(ask(&bench, key, fetch(id)).await, expected, "group {id}");
        }
    });
}

/// They have no more than the corrupt replica has given them.
#[test]
fn a_damaged_log_is_written_anew_while_others_learn_from_it() {
    check(3, |bench| async move {
        let (key, group, expected) = damaged(&bench).await;
        bench.hear([Fresh::Records(vec![grows()])]);
        bench.here.rt.sleep(Duration::from_secs(2)).await;
        // By now its coordinator has loaded again, as far as it could.
        tell(&bench, group);
        let last = ask(&bench, key, fetch(GROUPS - 1)).await;
        assert_eq!(last, expected[expected.len() - 1]);
        let is_left = bench.here.repair(|cx| cx.state.is_repairing(group));
        assert!(!is_left, "nobody else has it");
    });
}

/// A new log could take nothing, and clients would have nobody until there is room.
#[test]
fn a_coordinator_serves_on_while_a_full_disk_forbids_a_new_log() {
    check(1, |bench| async move {
        let (key, group, expected) = damaged(&bench).await;
        let host = bench.here.rt.host();
        host.disk(|disk| disk.faults.capacity_bytes = Some(1));
        while bench.here.log.admit(group, 0).is_ok() {
            bench.here.rt.sleep(POLL).await;
        }
        tell(&bench, group);
        assert!(
            bench
                .here
                .shard
                .with(|shard| shard.coordinators_mut().serves(group))
        );
        assert_eq!(ask(&bench, key, fetch(7)).await, expected[7]);
    });
}

/// It is nowhere else, and the next start would have the sound records alone.
#[test]
fn a_stop_writes_down_what_a_coordinator_knew() {
    check(1, |bench| async move {
        let (_, group, _) = damaged(&bench).await;
        tell(&bench, group);
        Broker(bench.here.clone()).drain().await;
        let files = bench.here.rt.host().disk(|disk| disk.files());
        let is_rescued = |(path, _): &(PathBuf, u64)| path.starts_with("/data/rescued");
        assert!(files.iter().any(is_rescued), "{files:?}");
    });
}

/// A start finds a part of the rescued records in the new log, and their file. Meanwhile, others are members without a
/// vote. They get none before all is there.
#[test]
fn a_rescue_that_was_interrupted_ends_although_others_are_added() {
    check(3, |bench| async move {
        let (key, Spec { group, .. }) = bench.create_lone(Coordinates::Groups.topic());
        let here = &bench.here;
        ask(&bench, key, commit(7)).await;
        let expected = ask(&bench, key, fetch(7)).await;
        bench.hear([Fresh::Records(vec![grows()])]);
        here.rt.sleep(Duration::from_secs(2)).await;
        let members = |shard: &mut Shard| {
            let configuration = shard.view().consensus.configuration(group);
            configuration.map(|configuration| configuration.members().len())
        };
        assert_eq!(here.shard.with(members), Some(3));
        let batches = here
            .run(|shard, fx| known(shard, group, fx))
            .unwrap()
            .batches;
        let (path, term) = here.shard.with(|shard| place_of(shard, group)).unwrap();
        let batches = batches.concat();
        here.rt
            .create_dir_all(path.parent().unwrap())
            .await
            .unwrap();
        let saved = Saved { term, batches }.encode();
        here.rt.write_small(&path, saved).await.unwrap();
        here.shard
            .with(|shard| shard.coordinators_mut().rescues.expect_file(group));
        let job = LoadJob {
            group,
            instance: 0,
            from: Offset(0),
            until: Offset(1),
            is_again: false,
        };
        assert_eq!(restore(here, &job).await, Ok(false));
        for _ in 0..1_000 {
            let is_shared = here.shard.with(|shard| {
                let is_old = shard.coordinators_mut().rescues.is_under_way(group);
                !is_old && members(shard).is_some_and(|members| members > 1)
            });
            let has_file = here.rt.read_small(&path).await.is_ok();
            assert!(!is_shared || !has_file);
            here.rt.sleep(Duration::from_millis(1)).await;
        }
        assert!(here.rt.read_small(&path).await.is_err(), "it is not over");
        assert_eq!(here.shard.with(members), Some(3));
        assert_eq!(ask(&bench, key, fetch(7)).await, expected);
    });
}
