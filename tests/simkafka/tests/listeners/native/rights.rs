//! Every call in every version: without the operation that it needs, and with exactly that.

use std::time::Duration;

use corelog_cluster::AclOperation::*;
use corelog_wire::native::{Api, FLAG_MORE, v1, v2};

use crate::fixtures::guarded::{AclNode, ResourceAccess, check_with_acls, cluster, topic};
use crate::fixtures::native::{Client, ReceivedFrame, part};
use crate::fixtures::node::{batch, transactional_batch};

const FORBIDDEN: i16 = 29;

/// The operation that a call needs, and its code without that. Hello has no code, and leaves the
/// topic out.
fn needs(api: Api) -> Option<(ResourceAccess, i16)> {
    let operation = match api {
        Api::Hello | Api::Metadata | Api::ListOffsets => Describe,
        Api::CreateTopic => Create,
        Api::DeleteTopic => Delete,
        Api::DescribeTopic => DescribeConfigs,
        Api::Produce => Write,
        Api::Fetch | Api::Subscribe => Read,
        Api::InitProducer => return Some((cluster(IdempotentWrite), 31)),
        Api::Credit | Api::Unsubscribe => return None,
        // These need several operations: see `coordinators.rs`.
        Api::FindCoordinator
        | Api::GroupHeartbeat
        | Api::OffsetCommit
        | Api::OffsetFetch
        | Api::InitTransactions
        | Api::TxnOffsetCommit
        | Api::EndTransaction => return None,
    };

    Some((topic(operation, "secret"), FORBIDDEN))
}

/// Reads a field of an answer.
macro_rules! read {
    ($answer:expr, $type:ty, |$response:ident| $field:expr) => {{
        let answer: ReceivedFrame = $answer;
        let view = answer.view();
        let $response = view.read::<$type>().unwrap();
        ($field, answer.payload().len())
    }};
}

/// The code of a call about the topic `secret`, and the bytes of records that came.
async fn ask(client: &mut Client, api: Api, version: u16, id: [u8; 16]) -> (i16, usize) {
    let name = || "secret".to_owned();
    match (api, version) {
        (Api::Hello, 1) => send_hello(client).await,
        (Api::Metadata, 1) => {
            let request = |topics| v1::MetadataRequest { topics, create: true };
            let all = request(None);
            let named = request(Some(vec![name()]));

            let (count, _) =
                read!(client.call(&all).await, v1::MetadataResponse, |r| r.topics.len());
            let ((code, told), _) = read!(client.call(&named).await, v1::MetadataResponse, |r| (
                r.topics[0].error.to_native(),
                r.topics[0].id
            ));
            assert_eq!((count == 1, told == id), (code == 0, code == 0));
            (code, 0)
        }
        (Api::Metadata, 2) => ask_routes(client, id).await,
        (Api::CreateTopic, 1) => {
            let request = v1::CreateTopicRequest {
                name: name(),
                partitions: 1,
                replicas: 1,
                configs: Vec::new(),
                dry: false,
            };
            let (code, _) = read!(client.call(&request).await, v1::CreateTopicResponse, |r| r
                .error
                .to_native());
            // Code 36, `TOPIC_ALREADY_EXISTS`, shows that the request was authorized.
            (if code == 36 { 0 } else { code }, 0)
        }
        (Api::DeleteTopic, 1) => {
            let request = v1::DeleteTopicRequest { name: name() };
            read!(client.call(&request).await, v1::DeleteTopicResponse, |r| r.error.to_native())
        }
        (Api::DescribeTopic, 1) => {
            let request = v1::DescribeTopicRequest { name: name() };
            read!(client.call(&request).await, v1::DescribeTopicResponse, |r| (
                r.error.to_native(),
                r.configs.len()
            ))
            .0
        }
        (Api::InitProducer, 1) => {
            let request = v1::InitProducerRequest { flags: 0 };
            read!(client.call(&request).await, v1::InitProducerResponse, |r| r.error.to_native())
        }
        _ => ask_partition(client, api, version, id).await,
    }
}

/// Sends a hello. Returns `FORBIDDEN` if the response lists no topic and otherwise 0, with the
/// bytes of its payload.
async fn send_hello(client: &mut Client) -> (i16, usize) {
    let client_id = "tool".into();
    let software = "test".into();
    let ranges = Vec::new();
    let hello = v1::HelloRequest { client: client_id, software, ranges };

    let code = |is_hidden| if is_hidden { FORBIDDEN } else { 0 };
    read!(client.call(&hello).await, v1::HelloResponse, |r| code(r.topics.is_empty()))
}

/// All topics, one by name, and a watch of that one tell the same.
async fn ask_routes(client: &mut Client, id: [u8; 16]) -> (i16, usize) {
    let request = |topics, watch: bool| v2::MetadataRequest { topics, create: !watch, watch };
    let named = || Some(vec!["secret".to_owned()]);

    let all = client.call(&request(None, false)).await;
    let (count, _) = read!(all, v2::MetadataResponse, |r| r.topics.len());

    let asked = client.call(&request(named(), false)).await;
    client.send(&request(named(), true), Vec::new()).await;
    let [asked, pushed] = [asked, client.read_frame().await.unwrap()].map(|answer| {
        let each = |topic: &v2::ArchivedTopic| {
            let facts = [
                topic.id == id,
                topic.generation > 0,
                topic.partition_count > 0,
                !topic.partitions.is_empty(),
            ];
            (topic.error.to_native(), facts)
        };
        read!(answer, v2::MetadataResponse, |r| each(&r.topics[0])).0
    });

    let (code, facts) = asked;
    assert_eq!((pushed, facts), (asked, [code == 0; 4]));
    assert_eq!(count == 1, code == 0);
    (code, 0)
}

async fn ask_partition(client: &mut Client, api: Api, version: u16, id: [u8; 16]) -> (i16, usize) {
    let parts = vec![part(id, 0, 0)];
    let records = batch(&["v"]).freeze();
    let listed = vec![v1::ListOffsetsPart { topic: id, partition: 0, epoch: -1, time: -1 }];
    let credit_bytes = 1 << 20;
    let bytes_max = 1 << 20;
    let isolation = 0;

    match (api, version) {
        (Api::Produce, 2) => (client.produce(id, 0, &records).await.0, 0),
        (Api::Fetch, 2) => {
            let request =
                v2::FetchRequest { wait_max_ms: 0, bytes_min: 1, bytes_max, isolation, parts };
            read!(client.call(&request).await, v2::FetchResponse, |r| r.parts[0].error.to_native())
        }
        _ => {
            ask_offsets_or_subscribe(
                client,
                (api, version),
                listed,
                v2::SubscribeRequest { credit_bytes, bytes_max, isolation, parts },
            )
            .await
        }
    }
}

async fn ask_offsets_or_subscribe(
    client: &mut Client,
    call: (Api, u16),
    parts: Vec<v1::ListOffsetsPart>,
    subscribe: v2::SubscribeRequest,
) -> (i16, usize) {
    match call {
        (Api::ListOffsets, 2) => {
            let request = v2::ListOffsetsRequest { isolation: 0, parts };
            read!(client.call(&request).await, v2::ListOffsetsResponse, |r| r.parts[0]
                .error
                .to_native())
        }
        (Api::Subscribe, 1) => {
            let request = v1::SubscribeRequest {
                credit_bytes: 1 << 20,
                bytes_max: 1 << 20,
                parts: subscribe.parts,
            };
            client.send(&request, Vec::new()).await;
            read!(client.read_frame().await.unwrap(), v1::SubscribeResponse, |r| r.parts[0]
                .fetched
                .error
                .to_native())
        }
        (Api::Subscribe, 2) => {
            client.send(&subscribe, Vec::new()).await;
            read!(client.read_frame().await.unwrap(), v2::SubscribeResponse, |r| r.parts[0]
                .fetched
                .error
                .to_native())
        }
        _ => panic!("{call:?}: add it to this test"),
    }
}

/// On a connection of its own.
async fn ask_once(node: &AclNode, api: Api, version: u16, id: [u8; 16]) -> (i16, usize) {
    let mut client = Client::connect(node, version % 2).await;
    let told = ask(&mut client, api, version, id).await;
    client.close();
    told
}

#[test]
fn every_call_needs_what_its_twin_in_kafkas_protocol_does() {
    check_with_acls(|node| async move {
        let id = node.create_topic("secret", &[]).await.0;
        node.client(0).await.produce("secret", 0, &batch(&["v"])).await;

        // The deletion comes last, because the other calls need the topic.
        let mut all = Api::ALL;
        all.sort_by_key(|api| *api == Api::DeleteTopic);
        for (api, (right, code)) in all.into_iter().filter_map(|api| Some((api, needs(api)?))) {
            let last = match api {
                // Version 2 is the login.
                Api::Hello => 1,
                // Version 3 needs a coordinator.
                Api::Produce => 2,
                _ => api.range().max,
            };

            for version in api.range().min..=last {
                let others = [topic(Write, "*"), cluster(right.0)];
                let instead = if api == Api::InitProducer { others[0] } else { others[1] };
                node.allow_all_but(&[right, instead]).await;
                let before = node.dump_state().await;
                assert_eq!(
                    ask_once(&node, api, version, id).await,
                    (code, 0),
                    "{api:?} v{version}"
                );
                assert_eq!(node.dump_state().await, before, "{api:?} v{version}");

                node.allow_only(&[]).await;
                assert_eq!(
                    ask_once(&node, api, version, id).await,
                    (code, 0),
                    "{api:?} v{version}"
                );

                node.allow_only(&[right]).await;
                assert_eq!(ask_once(&node, api, version, id).await.0, 0, "{api:?} v{version}");
            }
        }

        // The topic is gone now, and the answers don't say so.
        node.allow_only(&[]).await;
        for api in [Api::Metadata, Api::DescribeTopic, Api::DeleteTopic] {
            assert_eq!(ask_once(&node, api, 1, id).await, (FORBIDDEN, 0), "{api:?}");
        }

        node.allow_only(&[topic(Describe, "secret")]).await;
        let mut client = Client::connect(&node, 0).await;
        let topics = Some(vec!["secret".into()]);
        let creates = v1::MetadataRequest { topics, create: true };
        let (code, _) = read!(client.call(&creates).await, v1::MetadataResponse, |r| r.topics[0]
            .error
            .to_native());
        assert_eq!((code, node.broker(0).image(|image| image.topics().count())), (FORBIDDEN, 0));
    });
}

#[test]
fn a_batch_enters_no_transaction_and_the_audit_log_knows_the_client() {
    check_with_acls(|node| async move {
        let id = node.create_topic("secret", &[]).await.0;
        let mut client = Client::connect(&node, 0).await;
        ask(&mut client, Api::Hello, 1, id).await;
        // Code 53 is `TRANSACTIONAL_ID_AUTHORIZATION_FAILED`.
        assert_eq!(client.produce(id, 0, &transactional_batch((7, 0), 0, "v")).await.0, 53);

        let line = node.take_audit_lines().pop().unwrap();
        let keys = ["listener", "client_id", "api", "resource_type", "verdict"];
        let expected = ["native", "tool", "Produce", "TransactionalId", "refused"];
        assert_eq!(keys.map(|key| line[key].as_str().unwrap()), expected);
    });
}

/// Of the next frame that has parts or is the last: each part's place and code, and the bytes of
/// records.
async fn news(client: &mut Client) -> (Vec<(u32, i16)>, usize) {
    loop {
        let answer = client.read_frame().await.unwrap();
        let is_last = answer.header.flags & FLAG_MORE == 0;
        let each =
            |sent: &v2::ArchivedPushedPart| (sent.part.to_native(), sent.fetched.error.to_native());
        let told: (Vec<_>, _) =
            read!(answer, v2::SubscribeResponse, |r| r.parts.iter().map(each).collect());
        if is_last || !told.0.is_empty() {
            return told;
        }
    }
}

#[test]
fn a_subscription_loses_the_topics_that_are_taken_away() {
    check_with_acls(|node| async move {
        let a = node.create_topic("a", &[]).await.0;
        let b = node.create_topic("b", &[]).await.0;
        let mut reader = Client::connect(&node, 1).await;
        let mut writer = Client::connect(&node, 0).await;
        let rt = node.runtime();
        let records = batch(&["v"]);

        // The credit is spent by one batch.
        let parts = vec![part(a, 0, 0), part(b, 0, 0)];
        reader
            .send(
                &v2::SubscribeRequest { credit_bytes: 1, bytes_max: 1 << 20, isolation: 0, parts },
                Vec::new(),
            )
            .await;
        rt.sleep(Duration::from_millis(2500)).await;

        node.allow_all_but(&[topic(Read, "a")]).await;
        writer.produce(a, 0, &records).await;
        assert_eq!(news(&mut reader).await, (vec![(0, FORBIDDEN)], 0));

        writer.produce(b, 0, &records).await;
        assert_eq!(news(&mut reader).await, (vec![(1, 0)], records.len()));

        node.allow_only(&[]).await;
        let revoked = rt.now();
        assert_eq!(news(&mut reader).await, (vec![(1, FORBIDDEN)], 0));
        assert_eq!(news(&mut reader).await, (Vec::new(), 0), "it has ended");
        assert!(rt.now().since(revoked) <= Duration::from_secs(1));
    });
}
