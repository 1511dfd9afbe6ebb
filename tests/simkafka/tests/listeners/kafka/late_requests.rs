//! Requests that reach the node after their client has given them up, and has gone on.

use std::fmt::Debug;
use std::time::Duration;

use bytes::Bytes;
use corelog_admin::KAFKA_APIS;
use corelog_base::TopicId;
use corelog_wire::kafka::{self as wire, ApiKey, Message, Request};

use super::groups::{commit_request, committed, protocols};
use super::rights_cases::{Case, Topics, all, of, one};
use crate::fixtures::guarded::check_with_acls;
use crate::fixtures::late::{Fate, ScriptRun, check_script};
use crate::fixtures::node::{Client, batch, check, produce_request, transactional_batch};

type Run = ScriptRun<Client>;

/// Returns what becomes of a late request. A new API must have a row. If its requests run, it also
/// needs a script, which shows that they undo nothing.
fn fate(api: ApiKey) -> Fate {
    use ApiKey::*;
    match api {
        ApiVersions | SaslHandshake | SaslAuthenticate => Fate::Harmless,
        Fetch | ListOffsets | OffsetFetch | OffsetForLeaderEpoch | FindCoordinator => {
            Fate::Harmless
        }
        DescribeAcls | DescribeClientQuotas | DescribeUserScramCredentials => Fate::Harmless,
        DescribeCluster | DescribeQuorum | DescribeLogDirs | DescribeTier => Fate::Harmless,
        DescribeConfigs | ListConfigResources | DescribeTopicPartitions => Fate::Harmless,
        DescribeGroups | ListGroups | ConsumerGroupDescribe => Fate::Harmless,
        ShareGroupDescribe | DescribeShareGroupOffsets | StreamsGroupDescribe => Fate::Harmless,
        DescribeProducers | DescribeTransactions | ListTransactions => Fate::Harmless,
        ListPartitionReassignments => Fate::Harmless,
        CreateDelegationToken | RenewDelegationToken => Fate::Harmless,
        ExpireDelegationToken | DescribeDelegationToken => Fate::Harmless,
        // A script shows that it creates no topic.
        Metadata => Fate::Harmless,

        Produce | MirrorAppend => Fate::Runs,
        OffsetCommit | Heartbeat | SyncGroup | LeaveGroup => Fate::Runs,
        ShareFetch | ShareAcknowledge => Fate::Runs,

        // Unless the member leaves.
        ConsumerGroupHeartbeat | ShareGroupHeartbeat | StreamsGroupHeartbeat => Fate::Dropped,
        JoinGroup | StreamsGroupTopologyDescriptionUpdate => Fate::Dropped,
        InitProducerId | AddPartitionsToTxn | AddOffsetsToTxn => Fate::Dropped,
        TxnOffsetCommit | EndTxn | WriteTxnMarkers => Fate::Dropped,
        CreateTopics | DeleteTopics | CreatePartitions | DeleteRecords => Fate::Dropped,
        AlterConfigs | IncrementalAlterConfigs | AlterClientQuotas => Fate::Dropped,
        CreateAcls | DeleteAcls | AlterUserScramCredentials => Fate::Dropped,
        DeleteGroups | OffsetDelete => Fate::Dropped,
        AlterShareGroupOffsets | DeleteShareGroupOffsets => Fate::Dropped,
        AlterReplicaLogDirs | AlterPartitionReassignments | ElectLeaders => Fate::Dropped,
        UpdateFeatures | UnregisterBroker | AlterTier | CheckTier => Fate::Dropped,
        AlterMirror | MirrorOffsets | MirrorPair => Fate::Dropped,
    }
}

#[test]
fn each_api_runs_or_is_dropped() {
    check_with_acls(|node| async move {
        let id = node.create_topic("secret", &[]).await;
        let cases = all(Topics { name: "secret", id, doomed: id });
        node.allow_only(&[]).await;

        for api in KAFKA_APIS.rows() {
            let case = cases.iter().find(|case| case.key == api.key).unwrap();
            let version = api.versions.clone().rfind(|version| (case.is_for)(*version));
            let request = (case.encode)(version.unwrap());
            fate(api.key).check::<Client>(&node, &format!("{:?}", api.key), request).await;
        }

        for leave in [
            Case::of(of! { ConsumerGroupHeartbeatRequest group_id: "g", member_epoch: -1 }),
            Case::of(of! { ShareGroupHeartbeatRequest group_id: "g", member_epoch: -1 }),
            Case::of(of! { StreamsGroupHeartbeatRequest group_id: "g", member_epoch: -2 }),
        ] {
            Fate::Runs.check::<Client>(&node, &format!("{:?}", leave.key), (leave.encode)(1)).await;
        }
    });
}

/// A wait would also hold up the produces behind the request.
#[test]
fn metadata_that_creates_nothing_does_not_wait_for_a_close() {
    check(|node| async move {
        node.create_topic("t", &[]).await;
        let rt = node.runtime();
        let mut client = node.client(0).await;
        let metadata =
            of! { MetadataRequest topics: Some(one! { MetadataRequestTopic name: Some("t") }) };

        let mut fastest = Duration::MAX;
        for _ in 0..5 {
            rt.sleep(Duration::from_secs(1)).await;
            let began = rt.now();
            client.call(12, &metadata).await;
            fastest = fastest.min(rt.now().since(began));
        }
        assert!(fastest < Duration::from_millis(2), "{fastest:?}");
    });
}

/// Sends a request as the next step of a script, and returns its response, which has no error.
async fn step<'m, R: Request<'m>>(run: &mut Run, version: i16, request: R) -> Bytes
where
    for<'r> R::Response<'r>: Debug,
{
    let frame = run.client.encode(version, &request);
    run.begin_step(vec![frame.into()]).await;

    let body = run.client.call(version, &request).await;
    let response = format!("{:?}", <R::Response<'_> as Message>::decode(version, &body).unwrap());
    let mut codes = response.split("error_code: ").skip(1);
    assert!(codes.all(|code| code.starts_with("NONE")), "{response}");

    run.end_step().await;
    body
}

/// Returns the offsets of the run's group in the partitions 0 and 1 of `t`.
async fn offsets(run: &mut Run) -> Vec<i64> {
    let rows = committed(&mut run.client, &run.name).await;
    rows.into_iter().map(|(_, offset, _)| offset).collect()
}

/// The two protocols of transactions.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Transactions {
    Classic,
    EpochPerTransaction,
}

/// Aborts a transaction with a record and an offset, and commits one with another of each.
async fn abort_and_commit(run: &mut Run, protocol: Transactions) {
    let name = &run.name.clone()[..];
    run.node.create_topic_with_partitions(name, 1, &[]).await;
    let is_classic = protocol == Transactions::Classic;
    let (produce_version, version) = if is_classic { (11, 4) } else { (12, 5) };

    let init =
        of! { InitProducerIdRequest transactional_id: Some(name), transaction_timeout_ms: 60_000 };
    let given = wire::InitProducerIdResponse::decode(4, &step(run, 4, init).await).unwrap();
    let (id, mut epoch) = (given.producer_id, given.producer_epoch);

    for (index, value, committed) in [(0, "aborted", false), (1, "committed", true)] {
        if is_classic {
            let add = of! { AddPartitionsToTxnRequest v3_and_below_transactional_id: name,
                v3_and_below_producer_id: id, v3_and_below_producer_epoch: epoch,
                v3_and_below_topics: one! { AddPartitionsToTxnTopic name: name, partitions: vec![0].into() }
            };
            step(run, 3, add).await;
            let add = of! { AddOffsetsToTxnRequest transactional_id: name, producer_id: id, producer_epoch: epoch, group_id: name };
            step(run, 3, add).await;
        }

        let sequence = if is_classic { index } else { 0 };
        let records = transactional_batch((id, epoch), sequence, value);
        let mut produce = produce_request(name, TopicId::ZERO, 0, &records);
        produce.transactional_id = Some(name);
        step(run, produce_version, produce).await;

        let commit = of! { TxnOffsetCommitRequest transactional_id: name, group_id: name, producer_id: id, producer_epoch: epoch,
            topics: one! { TxnOffsetCommitRequestTopic name: "t",
                partitions: one! { TxnOffsetCommitRequestPartition partition_index: index, committed_offset: 5 } }
        };
        step(run, version, commit).await;

        let end = of! { EndTxnRequest transactional_id: name, producer_id: id, producer_epoch: epoch, committed: committed };
        step(run, version, end).await;
        epoch += i16::from(!is_classic);
    }

    // The markers follow the response.
    run.node.runtime().sleep(Duration::from_millis(100)).await;
    assert_eq!(offsets(run).await, [-1, 5]);
    assert_eq!(run.client.fetch_committed(name, 0).await.unwrap(), ["committed"]);

    let describe = of! { DescribeTransactionsRequest transactional_ids: vec![name].into() };
    let body = run.client.call(0, &describe).await;
    let states = wire::DescribeTransactionsResponse::decode(0, &body).unwrap().transaction_states;
    let state = states.first().unwrap();
    assert_eq!((state.transaction_state, state.producer_epoch), ("CompleteCommit", epoch));
}

#[test]
fn classic_transactions_stay_apart() {
    check_script(async |run: &mut Run| abort_and_commit(run, Transactions::Classic).await);
}

#[test]
fn transactions_with_their_own_epochs_stay_apart() {
    check_script(async |run: &mut Run| {
        abort_and_commit(run, Transactions::EpochPerTransaction).await;
    });
}

#[test]
fn a_topic_that_is_created_again_keeps_its_records_and_its_retention() {
    check_script(async |run: &mut Run| {
        let name = &run.name.clone()[..];
        let retain = |milliseconds| {
            of! { IncrementalAlterConfigsRequest resources: one! { IncrementalAlterConfigsResource resource_type: 2,
                resource_name: name, configs: one! { IncrementalAlterableConfig name: "retention.ms", value: Some(milliseconds) } }
            }
        };
        let create = of! { CreateTopicsRequest timeout_ms: 5000,
            topics: one! { CreatableTopic name: name, num_partitions: 1, replication_factor: 1 }
        };
        let delete = of! { DeleteTopicsRequest timeout_ms: 5000, topic_names: vec![name].into() };
        let trim = of! { DeleteRecordsRequest timeout_ms: 5000,
            topics: one! { DeleteRecordsTopic name: name, partitions: one! { DeleteRecordsPartition offset: -1 } }
        };

        // This creates the topic for the first time.
        let metadata =
            of! { MetadataRequest topics: Some(one! { MetadataRequestTopic name: Some(name) }) };
        step(run, 12, metadata).await;
        step(run, 1, retain("77777")).await;
        step(run, 2, trim).await;
        step(run, 5, delete.clone()).await;

        step(run, 7, create).await;
        run.client.produce(name, 0, &batch(&["kept"])).await;
        step(run, 1, retain("-1")).await;

        assert_eq!(run.client.fetch_all(name, 0).await, [(0, "kept".to_owned())]);
        let broker = run.node.broker(0);
        let configs =
            broker.image(|image| format!("{:?}", image.topic_named(name).unwrap().configs()));
        assert!(configs.contains("retention.ms") && !configs.contains("77777"), "{configs}");

        step(run, 5, delete).await;
        assert!(broker.image(|image| image.topic_named(name).is_none()));
    });
}

/// Returns the description of the run's group as text, which `request` asks for.
async fn describe<'m, R: Request<'m>>(run: &mut Run, request: R) -> String
where
    for<'r> R::Response<'r>: Debug,
{
    let body = run.client.call(1, &request).await;
    format!("{:?}", <R::Response<'_> as Message>::decode(1, &body).unwrap())
}

#[test]
fn a_classic_member_keeps_its_last_commit_and_stays_away() {
    check_script(async |run: &mut Run| {
        let name = &run.name.clone()[..];
        let join = of! { JoinGroupRequest group_id: name, session_timeout_ms: 10_000, rebalance_timeout_ms: 10_000,
            protocol_type: "consumer", protocols: protocols()
        };
        let body = step(run, 3, join).await;
        let member = wire::JoinGroupResponse::decode(3, &body).unwrap().member_id;

        step(run, 3, of! { SyncGroupRequest group_id: name, generation_id: 1, member_id: member })
            .await;
        step(run, 3, of! { HeartbeatRequest group_id: name, generation_id: 1, member_id: member })
            .await;
        for offset in [10, 20, 15] {
            step(run, 9, commit_request(name, 1, member, &[(0, offset)])).await;
        }
        step(run, 2, of! { LeaveGroupRequest group_id: name, member_id: member }).await;

        assert_eq!(offsets(run).await, [15, -1]);
        let group = describe(run, of! { DescribeGroupsRequest groups: vec![name].into() }).await;
        assert!(group.contains("Empty"), "{group}");
    });
}

#[test]
fn a_consumer_keeps_its_last_subscription_and_stays_away() {
    check_script(async |run: &mut Run| {
        let name = &run.name.clone()[..];
        let heartbeat = |epoch, topic: &'static str| {
            of! { ConsumerGroupHeartbeatRequest group_id: name, member_id: "m", member_epoch: epoch, rebalance_timeout_ms: 10_000,
                subscribed_topic_names: Some(vec![topic].into()), topic_partitions: Some(Default::default())
            }
        };
        let description = || of! { ConsumerGroupDescribeRequest group_ids: vec![name].into() };

        let mut epoch = 0;
        for topic in ["first", "second", "third"] {
            let body = step(run, 1, heartbeat(epoch, topic)).await;
            epoch = wire::ConsumerGroupHeartbeatResponse::decode(1, &body).unwrap().member_epoch;
            let group = describe(run, description()).await;
            assert!(group.contains(topic), "{group}");
        }
        for offset in [20, 15] {
            step(run, 9, commit_request(name, epoch, "m", &[(0, offset)])).await;
        }
        step(run, 1, heartbeat(-1, "third")).await;

        assert_eq!(offsets(run).await, [15, -1]);
        let group = describe(run, description()).await;
        assert!(group.contains("Empty"), "{group}");
    });
}
