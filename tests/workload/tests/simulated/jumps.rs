//! A recovery jumps only if it may have lost records, and its gap harms no other feature.

use corelog_base::{NodeId, Offset, OffsetNumbering, RecoveryConsent};
use corelog_broker::{Error, Isolation, OffsetQuery};
use corelog_simkafka::{
    DesiredNodeState, OfflinePartitionReport, OperatorCommand, RecoveryProspect,
};
use corelog_workload::cluster::Fault;
use corelog_workload::cluster::tiered::{TieredCluster, TieredOptions, TieredTopic, run_tiered};

const JUMP_END: Offset = Offset(1_000_000_000_000);

const UNTIERED: [(&str, &str); 2] =
    [("remote.storage.enable", "false"), ("local.retention.ms", "-2")];

/// Waits until `cluster recover` lists a partition that needs the command.
async fn wait_for_report(cluster: &TieredCluster) -> OfflinePartitionReport {
    cluster.sleep_ms(3000).await;
    let list = async || {
        let offline = cluster.terminal().offline_partitions().await?.pop();
        let needs_command = |report: &OfflinePartitionReport| {
            [RecoveryProspect::NeedsNodes, RecoveryProspect::NoReplica].contains(&report.prospect)
        };
        offline.filter(needs_command).ok_or("none".to_owned())
    };
    cluster.retry(list).await
}

/// Recovers the offline partition, and returns its preview.
async fn recover(cluster: &TieredCluster) -> OfflinePartitionReport {
    recover_with(cluster, OffsetNumbering::Jump).await
}

async fn recover_with(
    cluster: &TieredCluster,
    numbering: OffsetNumbering,
) -> OfflinePartitionReport {
    let report = wait_for_report(cluster).await;
    let elect = async || {
        let terminal = cluster.terminal();
        let is_done = terminal.force_election(report.clone(), numbering);
        is_done.await?.then_some(()).ok_or("not yet".to_owned())
    };
    cluster.retry(elect).await;
    report
}

/// Requests the election or the empty start that `report` offers, and returns the refusal.
async fn refusal(
    cluster: &TieredCluster,
    report: &OfflinePartitionReport,
    consent: RecoveryConsent,
) -> String {
    let report = report.clone();
    let request = cluster.terminal().execute(async move |client| match report.prospect {
        RecoveryProspect::NoReplica => {
            client.restart_partition_empty(&report.partition, &consent).await
        }
        _ => client.elect_unclean(&report.partition, &consent).await,
    });
    request.await.unwrap_err()
}

/// Creates a topic with 20 records, and recovers it from node 0 with a jump.
async fn jumped_topic(cluster: &TieredCluster, configs: &[(&str, &str)]) -> TieredTopic {
    let topic = cluster.create_topic_on("orders", &[0, 3, 4], configs).await;
    topic.produce(20).await;
    cluster.node(3).kill();
    cluster.node(4).kill();

    assert_eq!(recover(cluster).await.continues_at, Some(JUMP_END));
    topic.alter(&[("min.insync.replicas", "1")]).await;
    topic
}

/// Checks that the topic start reaches `start`, and stays there.
async fn check_start_stays(cluster: &TieredCluster, topic: &TieredTopic, start: Offset) {
    let has_arrived = async || {
        cluster.sleep_ms(200).await;
        let earliest = topic.list_offset(OffsetQuery::Earliest).await;
        (earliest >= start).then_some(()).ok_or(earliest)
    };
    cluster.retry(has_arrived).await;

    cluster.sleep_ms(15_000).await;
    assert_eq!(topic.list_offset(OffsetQuery::Earliest).await, start);
    topic.fetch(start, Isolation::Committed).await.unwrap();
}

/// Returns whether health names objects that the partition doesn't use.
async fn names_leftovers(cluster: &TieredCluster) -> bool {
    let health = cluster.retry(async || cluster.terminal().health().await).await;
    health.warnings.iter().any(|finding| finding.kind == "tier_leftover_objects")
}

#[test]
fn a_gap_expires_with_the_record_behind_it() {
    let one_segment = [UNTIERED[0], UNTIERED[1], ("segment.ms", "86400000")];

    for configs in [&UNTIERED[..], &one_segment, &[]] {
        let configs = configs.to_vec();
        run_tiered(1, TieredOptions::new(5), async move |cluster| {
            let topic = jumped_topic(cluster, &configs).await;
            cluster.sleep_ms(10_000).await;
            topic.alter(&[("retention.ms", "5000")]).await;
            check_start_stays(cluster, &topic, Offset(20)).await;

            // The next leader searches for the gap again.
            let leader = topic.wait_for_leader().await;
            cluster.stop(leader).await;
            cluster.start(leader);
            check_start_stays(cluster, &topic, Offset(20)).await;

            let end = topic.produce(1).await;
            assert_eq!(topic.read(Offset(20)..end).await.len(), 1);
            check_start_stays(cluster, &topic, JUMP_END.plus(1)).await;
        });
    }
}

#[test]
fn the_records_before_a_gap_leave_the_disk() {
    let configs = [UNTIERED[0], UNTIERED[1], ("segment.ms", "86400000")];
    run_tiered(2, TieredOptions::new(5), async move |cluster| {
        let topic = jumped_topic(cluster, &configs).await;
        let has_first_segment = || {
            let files = cluster.node(0).host.disk(|disk| disk.files());
            let mut paths = files.iter().map(|(path, _)| path.to_string_lossy());
            let topic_id = topic.prefix().topic_id.to_string();
            paths.any(|path| path.contains(&topic_id) && path.contains(&"0".repeat(20)))
        };
        cluster.wait_until("the records are settled", has_first_segment).await;

        topic.alter(&[("retention.ms", "5000")]).await;
        cluster.wait_until("the segment is deleted", || !has_first_segment()).await;
    });
}

#[test]
fn turning_tiering_off_keeps_a_gap() {
    run_tiered(3, TieredOptions::new(5), async |cluster| {
        let topic = jumped_topic(cluster, &[]).await;
        topic.wait_until_uploaded(JUMP_END).await;
        cluster.sleep_ms(10_000).await;

        topic.alter(&[UNTIERED[0], ("remote.log.delete.on.disable", "true")]).await;
        check_start_stays(cluster, &topic, Offset(20)).await;
    });
}

#[test]
fn one_of_two_replicas_goes_on_without_a_jump_unless_it_has_lost_entries() {
    for (durability, fault, jumps) in [
        ("disk", None, false),
        ("disk", Some(Fault::PowerLoss), false),
        ("written", None, false),
        ("written", Some(Fault::PowerLoss), true),
    ] {
        run_tiered(4, TieredOptions::new(5), async move |cluster| {
            let configs = [UNTIERED[0], UNTIERED[1], ("durability", durability)];
            let topic = cluster.create_topic_on("orders", &[3, 0], &configs).await;
            topic.produce(20).await;
            cluster.node(3).kill();
            if let Some(fault) = fault {
                cluster.inject(0, fault);
                cluster.start(0);
            }

            let report = recover(cluster).await;
            assert_eq!(report.loses_nothing, !jumps, "{durability}, {fault:?}");
            assert_eq!(report.continues_at, jumps.then_some(JUMP_END));

            topic.alter(&[("min.insync.replicas", "1")]).await;
            let first_offset = if jumps { JUMP_END } else { Offset(20) };
            assert_eq!(topic.produce(1).await, first_offset.plus(1));
        });
    }
}

#[test]
fn an_election_gives_up_only_the_nodes_that_its_request_names() {
    run_tiered(5, TieredOptions::new(5), async |cluster| {
        let topic = cluster.create_topic_on("orders", &[0, 3, 4], &UNTIERED).await;
        topic.produce(5).await;
        cluster.node(3).kill();
        cluster.node(4).kill();

        let consent = RecoveryConsent { lost_nodes: Some(vec![3]), ..RecoveryConsent::default() };
        let refusal = refusal(cluster, &wait_for_report(cluster).await, consent).await;
        assert!(refusal.contains("records of node 4"), "{refusal}");
    });
}

#[test]
fn a_voter_that_has_missed_all_records_is_not_elected() {
    run_tiered(6, TieredOptions::new(5), async |cluster| {
        let topic = cluster.create_topic_on("orders", &[3, 4, 2], &UNTIERED).await;
        cluster.sleep_ms(2000).await;
        cluster.stop(2).await;
        topic.produce(5).await;
        cluster.sleep_ms(3000).await;
        cluster.node(3).kill();
        cluster.node(4).kill();
        cluster.start(2);

        // Kafka's tools name no lost nodes.
        let report = wait_for_report(cluster).await;
        let refusal = refusal(cluster, &report, RecoveryConsent::default()).await;
        assert!(refusal.contains("would start empty"), "{refusal}");

        recover(cluster).await;
    });
}

/// Returns how many of these objects the bucket still has.
fn kept_count(topic: &TieredTopic, old_keys: &[String]) -> usize {
    let keys = topic.object_keys();
    old_keys.iter().filter(|key| keys.contains(key)).count()
}

/// Checks that health names a recovered partition's old objects, and that a trim leaves them.
async fn check_objects_outlast_a_trim(
    cluster: &TieredCluster,
    topic: &TieredTopic,
    old_keys: &[String],
) {
    let end = topic.produce(40).await;
    topic.wait_until_uploaded(end).await;
    // A node that has just started audits again once it may count as the owner.
    cluster.sleep_ms(8000).await;
    assert!(names_leftovers(cluster).await);

    topic.trim(end).await;
    cluster.sleep_ms(200_000).await;
    assert!(names_leftovers(cluster).await);
    assert_eq!(kept_count(topic, old_keys), old_keys.len());
}

#[test]
fn a_tiered_partition_starts_empty_only_with_consent() {
    run_tiered(7, TieredOptions::new(5), async |cluster| {
        let configs = [("retention.ms", "3600000")];
        let topic = cluster.create_topic_on("orders", &[4], &configs).await;
        topic.wait_until_uploaded(topic.produce(40).await).await;
        let old_keys = topic.object_keys();
        cluster.node(4).kill();

        let report = wait_for_report(cluster).await;
        assert!(report.starts_empty_despite_bucket);
        let refusal = refusal(cluster, &report, RecoveryConsent::default()).await;
        assert!(refusal.contains("corelog tier restore"), "{refusal}");

        recover(cluster).await;
        check_objects_outlast_a_trim(cluster, &topic, &old_keys).await;
    });
}

#[test]
fn the_objects_that_a_survivor_lacks_stay_until_they_expire() {
    run_tiered(8, TieredOptions::new(5), async |cluster| {
        let configs = [("retention.ms", "3600000")];
        let topic = cluster.create_topic_on("orders", &[3, 4, 0], &configs).await;
        topic.wait_until_uploaded(topic.produce(10).await).await;
        cluster.stop(0).await;
        topic.wait_until_uploaded(topic.produce(30).await).await;
        let old_keys = topic.object_keys();
        cluster.node(3).kill();
        cluster.node(4).kill();
        cluster.start(0);

        recover(cluster).await;
        topic.alter(&[("min.insync.replicas", "1")]).await;
        check_objects_outlast_a_trim(cluster, &topic, &old_keys).await;

        topic.alter(&[("retention.ms", "5000")]).await;
        topic.produce(1).await;
        cluster.wait_until("the objects expire", || kept_count(&topic, &old_keys) == 0).await;
    });
}

#[test]
fn a_tiered_replica_without_records_needs_consent_too() {
    run_tiered(9, TieredOptions::new(5), async |cluster| {
        let topic = cluster.create_topic_on("orders", &[3, 4, 2], &[]).await;
        cluster.sleep_ms(2000).await;
        cluster.stop(2).await;
        topic.wait_until_uploaded(topic.produce(5).await).await;
        cluster.node(3).kill();
        cluster.node(4).kill();
        cluster.start(2);

        let consent =
            RecoveryConsent { lost_nodes: Some(vec![3, 4]), ..RecoveryConsent::default() };
        let refusal = refusal(cluster, &wait_for_report(cluster).await, consent).await;
        assert!(refusal.contains("--start-empty"), "{refusal}");
    });
}

#[test]
fn old_objects_are_named_although_new_records_have_taken_their_offsets() {
    run_tiered(10, TieredOptions::new(5), async |cluster| {
        let configs = [("retention.ms", "3600000")];
        let topic = cluster.create_topic_on("orders", &[4], &configs).await;
        topic.wait_until_uploaded(topic.produce(20).await).await;
        let old_keys = topic.object_keys();
        cluster.node(4).kill();

        // The leader can't audit before its log has grown past the old objects.
        cluster.bucket.faults(|faults| faults.is_away = true);
        recover_with(cluster, OffsetNumbering::Keep).await;
        topic.produce(30).await;
        cluster.bucket.heal();
        check_objects_outlast_a_trim(cluster, &topic, &old_keys).await;
    });
}

#[test]
fn archived_objects_do_not_keep_retention_from_passing_an_old_gap() {
    run_tiered(11, TieredOptions::new(5), async |cluster| {
        let topic = jumped_topic(cluster, &[]).await;
        let end = topic.produce(10).await;
        topic.produce_until_dropped(end).await;
        topic.wait_until_uploaded(topic.produce(1).await).await;
        cluster.sleep_ms(10_000).await;
        for key in topic.object_keys() {
            cluster.bucket.limit_reads(&key, 0);
        }

        topic.alter(&[("retention.ms", "5000")]).await;
        let has_passed = || topic.state().is_some_and(|state| state.topic_start() >= end);
        cluster.wait_until("the records expire", has_passed).await;
    });
}

/// Recovers a partition of three replicas with `min.insync.replicas=2` from node 0, and checks that
/// its one disk acknowledges nothing.
async fn recovered_below_min_isr(cluster: &TieredCluster) -> TieredTopic {
    let configs = [UNTIERED[0], UNTIERED[1], ("min.insync.replicas", "2")];
    let topic = cluster.create_topic_on("orders", &[0, 3, 4], &configs).await;
    topic.produce(20).await;

    // The other nodes take no replicas, so the partition waits for the lost ones.
    for node in [1, 2] {
        cluster.run(OperatorCommand::SetNode(NodeId(node), DesiredNodeState::Drained)).await;
    }
    cluster.node(3).kill();
    cluster.node(4).kill();
    recover(cluster).await;

    for _ in 0..20 {
        cluster.sleep_ms(500).await;
        assert!(topic.try_produce(0).await.is_err());
    }
    assert_eq!(topic.try_produce(0).await, Err(Error::NotEnoughReplicas));
    assert!(warns_of_min_isr(cluster).await);
    topic
}

/// Returns whether health reports that a recovered partition refuses writes.
async fn warns_of_min_isr(cluster: &TieredCluster) -> bool {
    let health = cluster.retry(async || cluster.terminal().health().await).await;
    health.warnings.iter().any(|finding| finding.kind == "recovered_below_min_isr")
}

#[test]
fn a_recovered_partition_takes_acks_all_once_its_min_isr_is_back() {
    run_tiered(1, TieredOptions::new(5), async |cluster| {
        let topic = recovered_below_min_isr(cluster).await;

        cluster.start(3);
        assert_eq!(topic.produce(1).await, Offset(JUMP_END.0 + 1));

        cluster.sleep_ms(10_000).await;
        assert!(!warns_of_min_isr(cluster).await);
    });
}

#[test]
fn the_min_isr_of_a_recovered_partition_is_capped_at_its_replication_factor() {
    run_tiered(1, TieredOptions::new(5), async |cluster| {
        let topic = recovered_below_min_isr(cluster).await;

        cluster.run(OperatorCommand::SetReplicas(vec!["orders".into()], 1)).await;
        assert_eq!(topic.produce(1).await, Offset(JUMP_END.0 + 1));
    });
}

#[test]
fn a_higher_replication_factor_stops_no_producer() {
    run_tiered(1, TieredOptions::new(3), async |cluster| {
        let configs = [UNTIERED[0], UNTIERED[1], ("min.insync.replicas", "2")];
        let topic = cluster.create_topic_on("orders", &[0], &configs).await;
        topic.produce(200).await;

        cluster.run(OperatorCommand::SetReplicas(vec!["orders".into()], 3)).await;
        for _ in 0..200 {
            assert_ne!(topic.try_produce(0).await, Err(Error::NotEnoughReplicas));
        }
    });
}
