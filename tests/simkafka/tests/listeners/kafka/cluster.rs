//! Elections, reassignments, the metadata's quorum, and what there is to configure.

use corelog_base::NodeId;
use corelog_cluster::{FEATURE_LEVEL_MAX, LEVEL_FEATURE, NodeState};
use corelog_wire::kafka::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ApiVersionsRequest,
    ApiVersionsResponse, DescribeClientQuotasRequest, DescribeClientQuotasResponse,
    DescribeDelegationTokenRequest, DescribeDelegationTokenResponse, DescribeLogDirsRequest,
    DescribeLogDirsResponse, DescribeQuorumPartition, DescribeQuorumRequest,
    DescribeQuorumResponse, DescribeQuorumTopic, DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse, ElectLeadersRequest, ElectLeadersResponse,
    ElectLeadersTopicPartitions, ErrorCode, FeatureUpdateKey, ListConfigResourcesRequest,
    ListConfigResourcesResponse, ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsResponse, ReassignablePartition, ReassignableTopic, ScramUser,
    StreamsGroupTopologyDescriptionUpdateRequest, StreamsGroupTopologyDescriptionUpdateResponse,
    UnregisterBrokerRequest, UnregisterBrokerResponse, UpdateFeaturesRequest,
    UpdateFeaturesResponse,
};

use super::shares::set;
use crate::fixtures::kafka::{BROKER, BROKER_LOGGER, TOPIC};
use crate::fixtures::node::{check, check_with};

const NONE: ErrorCode = ErrorCode::NONE;
const UNKNOWN: ErrorCode = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;

#[test]
fn leaders_need_no_election() {
    check(|node| async move {
        node.create_topic("t", &[]).await;
        let mut client = node.client(1).await;
        let topic = |topic, partitions: Vec<i32>| ElectLeadersTopicPartitions {
            topic,
            partitions: partitions.into(),
        };

        for (version, election_type) in [(0, 0), (1, 0), (2, 0), (1, 1), (2, 1)] {
            let topics = vec![topic("t", vec![0, 9]), topic("none", vec![0])];
            let request = ElectLeadersRequest {
                election_type,
                topic_partitions: Some(topics.into()),
                timeout_ms: 1000,
                ..Default::default()
            };
            let body = client.call(version, &request).await;
            let response = ElectLeadersResponse::decode(version, &body).unwrap();

            let results = response.replica_election_results.iter();
            let codes: Vec<ErrorCode> = results
                .flat_map(|topic| topic.partition_result.iter().collect::<Vec<_>>())
                .map(|partition| partition.error_code)
                .collect();
            assert_eq!(codes, [ErrorCode::ELECTION_NOT_NEEDED, UNKNOWN, UNKNOWN]);
            assert_eq!(response.error_code, NONE);
        }

        // Of all, those are told that need one.
        let body = client.call(2, &ElectLeadersRequest::default()).await;
        let response = ElectLeadersResponse::decode(2, &body).unwrap();
        assert!(response.replica_election_results.is_empty());

        let request = ElectLeadersRequest { election_type: 7, ..Default::default() };
        let body = client.call(2, &request).await;
        let response = ElectLeadersResponse::decode(2, &body).unwrap();
        assert_eq!(response.error_code, ErrorCode::INVALID_REQUEST);
    });
}

#[test]
fn only_the_present_assignment_is_accepted() {
    check(|node| async move {
        node.create_topic("t", &[]).await;
        let mut client = node.client(0).await;
        let partition = |partition_index, replicas: Option<Vec<i32>>| ReassignablePartition {
            partition_index,
            replicas: replicas.map(Into::into),
        };

        for version in 0..=1 {
            let partitions = vec![
                partition(0, Some(vec![0])),
                partition(1, None),
                partition(2, Some(vec![7])),
                partition(3, Some(vec![0, 0])),
                partition(9, Some(vec![0])),
            ];
            let topic = |name, partitions: Vec<_>| ReassignableTopic {
                name,
                partitions: partitions.into(),
                ..Default::default()
            };
            let none = topic("none", vec![partition(0, None)]);
            let request = AlterPartitionReassignmentsRequest {
                topics: vec![topic("t", partitions), none].into(),
                ..Default::default()
            };

            let body = client.call(version, &request).await;
            let response = AlterPartitionReassignmentsResponse::decode(version, &body).unwrap();
            let codes: Vec<ErrorCode> = response
                .responses
                .iter()
                .flat_map(|topic| topic.partitions.iter().collect::<Vec<_>>())
                .map(|partition| partition.error_code)
                .collect();
            let expected = [
                NONE,
                ErrorCode::NO_REASSIGNMENT_IN_PROGRESS,
                ErrorCode::INVALID_REPLICA_ASSIGNMENT,
                ErrorCode::INVALID_REPLICA_ASSIGNMENT,
                UNKNOWN,
                UNKNOWN,
            ];
            assert_eq!(codes, expected);
        }

        let request = ListPartitionReassignmentsRequest::default();
        let body = client.call(0, &request).await;
        let response = ListPartitionReassignmentsResponse::decode(0, &body).unwrap();
        assert_eq!((response.error_code, response.topics.len()), (NONE, 0));
    });
}

#[test]
fn the_quorum_of_the_metadata() {
    let named = "-s kafka.listen=INSIDE://0.0.0.0:9092 -s kafka.advertise=INSIDE://broker.test:9092 \
                 -s kafka.protocol=INSIDE:PLAINTEXT";
    check_with(named, |node| async move {
        let mut client = node.client(1).await;
        let mut before = 0;

        for version in 0..=2 {
            node.create_topic(["a", "b", "c"][version as usize], &[]).await;
            let topic = |topic_name| DescribeQuorumTopic {
                topic_name,
                partitions: vec![DescribeQuorumPartition { partition_index: 0 }].into(),
            };
            let request = DescribeQuorumRequest {
                topics: vec![topic("__cluster_metadata"), topic("a")].into(),
            };

            let body = client.call(version, &request).await;
            let response = DescribeQuorumResponse::decode(version, &body).unwrap();
            let topics = response.topics.iter();
            let found: Vec<_> = topics.map(|t| t.partitions.first().unwrap()).collect();
            assert_eq!((found[0].error_code, found[1].error_code), (NONE, UNKNOWN));

            let quorum = &found[0];
            assert_eq!(quorum.leader_id, 0);
            assert!(quorum.leader_epoch > 0 && quorum.high_watermark > before);
            before = quorum.high_watermark;

            let voter = quorum.current_voters.first().unwrap();
            assert_eq!((quorum.current_voters.len(), voter.replica_id), (1, 0));
            assert!(voter.log_end_offset >= quorum.high_watermark);
            if version == 2 {
                let listener = response.nodes.first().unwrap().listeners.first().unwrap();
                assert_eq!((listener.host, listener.port), ("broker.test", 9092));
                assert_eq!(listener.name, "INSIDE");
            }
        }
    });
}

#[test]
fn what_can_be_configured() {
    check(|node| async move {
        node.create_topic("t", &[]).await;
        let mut client = node.client(0).await;

        for (version, kinds, expected) in [
            (0, vec![], Some(vec![])),
            (1, vec![], Some(vec![("t", TOPIC), ("0", BROKER), ("0", BROKER_LOGGER)])),
            (1, vec![BROKER], Some(vec![("0", BROKER)])),
            (1, vec![BROKER_LOGGER, 16, 32], Some(vec![("0", BROKER_LOGGER)])),
            (1, vec![TOPIC, 99], None),
        ] {
            let request = ListConfigResourcesRequest { resource_types: kinds.into() };
            let body = client.call(version, &request).await;
            let response = ListConfigResourcesResponse::decode(version, &body).unwrap();

            let found: Vec<_> = response
                .config_resources
                .iter()
                .map(|r| (r.resource_name, r.resource_type))
                .collect();
            match expected {
                Some(expected) => assert_eq!((response.error_code, found), (NONE, expected)),
                None => assert_eq!(response.error_code, ErrorCode::UNSUPPORTED_VERSION),
            }
        }
    });
}

#[test]
fn neither_quotas_nor_users() {
    check(|node| async move {
        let mut client = node.client(0).await;
        for version in 0..=1 {
            let request = DescribeClientQuotasRequest::default();
            let body = client.call(version, &request).await;
            let response = DescribeClientQuotasResponse::decode(version, &body).unwrap();
            assert_eq!(response.error_code, NONE);
            assert!(response.entries.is_some_and(|entries| entries.is_empty()));
        }

        for (users, expected) in [(None, 0), (Some(vec![ScramUser { name: "u" }]), 1)] {
            let request = DescribeUserScramCredentialsRequest { users: users.map(Into::into) };
            let body = client.call(0, &request).await;
            let response = DescribeUserScramCredentialsResponse::decode(0, &body).unwrap();
            assert_eq!((response.error_code, response.results.len()), (NONE, expected));
            let found = response.results.first().map(|result| result.error_code);
            assert!(found.is_none_or(|code| code == ErrorCode::RESOURCE_NOT_FOUND));
        }
    });
}

#[test]
fn a_single_node_has_the_highest_level_and_never_a_lower_one() {
    check(|node| async move {
        let mut client = node.client(0).await;
        let request = ApiVersionsRequest {
            client_software_name: "test",
            client_software_version: "1",
            ..Default::default()
        };
        let body = client.call(4, &request).await;
        let response = ApiVersionsResponse::decode(4, &body).unwrap();

        let mut finalized = response.finalized_features.iter();
        let level = finalized.find(|feature| feature.name == LEVEL_FEATURE);
        let highest = i16::try_from(FEATURE_LEVEL_MAX).unwrap();
        assert_eq!(level.unwrap().max_version_level, highest);

        let wrong = ErrorCode::INVALID_UPDATE_VERSION;
        let cases = [
            (LEVEL_FEATURE, highest, NONE),
            (LEVEL_FEATURE, highest - 1, wrong),
            (LEVEL_FEATURE, highest + 1, wrong),
            (LEVEL_FEATURE, 0, wrong),
            ("transaction.version", 1, wrong),
            ("transaction.version", 2, NONE),
            ("no.such", 1, wrong),
        ];
        for (feature, max_version_level, expected) in cases {
            for version in 0..=2 {
                let update = FeatureUpdateKey { feature, max_version_level, ..Default::default() };
                let request = UpdateFeaturesRequest {
                    feature_updates: vec![update].into(),
                    ..Default::default()
                };

                let body = client.call(version, &request).await;
                let response = UpdateFeaturesResponse::decode(version, &body).unwrap();
                let code = response.error_code;
                assert_eq!(code, expected, "{feature} {max_version_level} {version}");
            }
        }
    });
}

#[test]
fn unregistering_a_broker_removes_it() {
    check(|node| async move {
        let mut client = node.client(0).await;
        let me = node.broker(0).node().0;
        let other = NodeId(me + 1);
        let mut unregister = async |broker_id| {
            let body = client.call(0, &UnregisterBrokerRequest { broker_id }).await;
            UnregisterBrokerResponse::decode(0, &body).unwrap().error_code
        };

        assert_eq!(unregister(other.0).await, ErrorCode::BROKER_ID_NOT_REGISTERED);
        // No other node could take its partitions.
        assert_eq!(unregister(me).await, ErrorCode::INVALID_REQUEST);

        node.register_absent_node(other).await;
        assert_eq!(unregister(other.0).await, NONE);
        let state = node.broker(0).image(|image| image.node(other).map(|n| n.state));
        assert!(matches!(state, None | Some(NodeState::Leaving)), "{state:?}");
    });
}

/// franz-go guesses the version from these APIs.
#[test]
fn delegation_tokens_are_listed_and_refused() {
    check(|node| async move {
        let body = node.client(0).await.call(3, &DescribeDelegationTokenRequest::default()).await;
        let response = DescribeDelegationTokenResponse::decode(3, &body).unwrap();
        assert_eq!(response.error_code, ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED);
    });
}

#[test]
fn a_topology_description_is_refused_as_by_kafka_without_a_plugin() {
    check(|node| async move {
        let request = StreamsGroupTopologyDescriptionUpdateRequest {
            group_id: "g",
            member_id: "m",
            ..Default::default()
        };
        let body = node.client(0).await.call(0, &request).await;
        let response = StreamsGroupTopologyDescriptionUpdateResponse::decode(0, &body).unwrap();
        assert_eq!(response.error_code, ErrorCode::UNSUPPORTED_VERSION);
    });
}

#[test]
fn the_data_directory_is_cordoned_by_its_name_or_a_star() {
    check(|node| async move {
        let mut client = node.client(0).await;
        let invalid = ErrorCode::INVALID_REQUEST;

        for (broker, value, code, is_cordoned) in [
            ("", "*", invalid, false),
            ("0", "/nowhere", invalid, false),
            ("0", "*,/data", invalid, false),
            ("0", "/data", NONE, true),
            ("0", "", NONE, false),
            ("0", "*", NONE, true),
        ] {
            let told = set(&mut client, (BROKER, broker), "cordoned.log.dirs", value).await;
            let body = client.call(5, &DescribeLogDirsRequest::default()).await;
            let response = DescribeLogDirsResponse::decode(5, &body).unwrap();
            let found = response.results.first().unwrap().is_cordoned;
            assert_eq!((told, found), (code, is_cordoned), "{broker} {value}");
        }
    });
}
