//! The logs of former replicas, after local retention has passed their end.

use corelog_base::{NodeId, Offset, OffsetNumbering};
use corelog_simkafka::OperatorCommand;
use corelog_workload::cluster::tiered::{TieredCluster, TieredOptions, run_tiered};

/// Longer than the longest pause between two attempts to confirm a kept log.
const SWEEP_MS: u64 = 20_000;

fn has_kept_log(cluster: &TieredCluster, index: usize) -> bool {
    let files = cluster.node(index).host.disk(|disk| disk.files());
    files
        .iter()
        .any(|(path, _)| path.to_string_lossy().contains(".kept/"))
}

#[test]
fn a_log_that_a_recovery_has_passed_over_stays_until_the_topic_start_passes_it() {
    run_tiered(1, TieredOptions::new(5), async |cluster| {
        let topic = cluster
            .create_topic_on("orders", &[3, 4, 0], &[("local.retention.ms", "-2")])
            .await;
        let shared_end = topic.produce(5).await;
        cluster.sleep_ms(500).await;
        cluster.stop(0).await;
        let lost_end = topic.produce(5).await;
        cluster.node(3).kill();
        cluster.node(4).kill();
        cluster.start(0);
        let recover = async || {
            let offline = cluster.terminal().offline_partitions().await?.pop();
            let elected = cluster
                .terminal()
                .force_election(offline.ok_or("not offline")?, OffsetNumbering::Keep)
                .await?;
            elected.then_some(()).ok_or("not elected".to_owned())
        };
        cluster.sleep_ms(3000).await;
        cluster.retry(recover).await;
        topic.forget_from(shared_end);
        topic
            .alter(&[("local.retention.ms", "500"), ("min.insync.replicas", "1")])
            .await;
        assert_eq!(topic.produce(5).await, lost_end);
        topic.produce_until_dropped(topic.produce(5).await).await;

        cluster.start(3);
        cluster.start(4);
        cluster.wait_until_healthy().await;
        cluster.sleep_ms(SWEEP_MS).await;
        assert!(has_kept_log(cluster, 3) && has_kept_log(cluster, 4));
        topic.verify_from(Offset(0)).await;

        topic.trim(lost_end).await;
        let are_deleted = || !has_kept_log(cluster, 3) && !has_kept_log(cluster, 4);
        cluster
            .wait_until("the kept logs are deleted", are_deleted)
            .await;
    });
}

#[test]
fn a_log_whose_records_are_in_the_bucket_goes_once_the_leader_has_read_their_footer() {
    run_tiered(2, TieredOptions::new(3), async |cluster| {
        let topic = cluster.create_topic("orders", &[]).await;
        topic.produce(5).await;
        cluster.sleep_ms(200).await;
        cluster.stop(2).await;
        let remaining = vec![NodeId(0), NodeId(1)];
        cluster
            .run(OperatorCommand::Reassign(topic.name, 0, Some(remaining)))
            .await;
        topic.produce_until_dropped(topic.produce(10).await).await;

        cluster.bucket.faults(|faults| faults.is_away = true);
        cluster.start(2);
        cluster.sleep_ms(SWEEP_MS).await;
        assert!(has_kept_log(cluster, 2));
        cluster.bucket.heal();
        cluster
            .wait_until("the kept log is deleted", || !has_kept_log(cluster, 2))
            .await;
    });
}

#[test]
fn a_move_to_one_replica_keeps_the_other_logs_only_if_that_one_is_corrupt() {
    for is_corrupt in [false, true] {
        run_tiered(3, TieredOptions::new(3), async move |cluster| {
            let settings = [("local.retention.ms", "-2"), ("segment.ms", "300")];
            let topic = cluster.create_topic("orders", &settings).await;
            for _ in 0..3 {
                topic.wait_until_uploaded(topic.produce(10).await).await;
                cluster.sleep_ms(1000).await;
            }
            cluster.stop(0).await;
            cluster.start(0);
            cluster.wait_until_healthy().await;

            if is_corrupt {
                let dir = topic.key.topic.to_string();
                cluster.node(0).host.disk(|disk| {
                    let segment = disk.files().into_iter().find(|(path, _)| {
                        let path = path.to_string_lossy();
                        path.contains(&dir) && path.ends_with(".log")
                    });
                    disk.flip_bits(&segment.unwrap().0, 70, 1);
                });
            }
            cluster
                .run(OperatorCommand::Reassign(
                    topic.name,
                    0,
                    Some(vec![NodeId(0)]),
                ))
                .await;

            cluster.sleep_ms(SWEEP_MS).await;
            assert_eq!(has_kept_log(cluster, 1), is_corrupt);
        });
    }
}
