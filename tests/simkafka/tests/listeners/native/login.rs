//! Logins in the native protocol.

use corelog_auth::{ClientCredentials, ClientLogin, ClientStep, ExposeSecret, ScramHash};
use corelog_rt::timeout;
use corelog_wire::native::v1::{CreateTopicRequest, HelloRequest, HelloResponse};
use corelog_wire::native::v2::{LoginRequest, LoginResponse, READ_UNCOMMITTED, SubscribeRequest};
use corelog_wire::native::{Api, HEADER_BYTES, Outbound};

use crate::fixtures::logins::{SECOND, bearer, check, check_with, plain, scram, set_password};
use crate::fixtures::native::{Client, part};
use crate::fixtures::node::TestNode;

fn hello() -> HelloRequest {
    HelloRequest { client: "test".into(), software: "test".into(), ranges: Vec::new() }
}

/// The session's lifetime, or the error.
async fn login(client: &mut Client, credentials: &ClientCredentials) -> Result<u64, i16> {
    let (mut login, mut token) = ClientLogin::start(credentials);
    loop {
        let request = LoginRequest {
            mechanism: credentials.mechanism().name().into(),
            token: token.expose_secret().to_vec(),
        };
        let answer = client.call(&request).await;
        let view = answer.view();
        let response = view.read::<LoginResponse>().unwrap();

        if response.error != 0 {
            return Err(response.error.to_native());
        }
        match login.step(&response.token).unwrap() {
            ClientStep::Send(next) => token = next,
            ClientStep::Done => return Ok(response.lifetime_ms.to_native()),
        }
    }
}

/// A client that has subscribed to the topic `t`, which has no records.
async fn subscriber(node: &TestNode, credentials: &ClientCredentials) -> Client {
    let mut client = Client::connect(node, 0).await;
    login(&mut client, credentials).await.unwrap();

    let create = CreateTopicRequest {
        name: "t".into(),
        partitions: 1,
        replicas: 1,
        configs: Vec::new(),
        dry: false,
    };
    client.call(&create).await;
    let answer = client.call(&hello()).await;
    let id = answer.view().read::<HelloResponse>().unwrap().topics[0].id;

    node.runtime().sleep(SECOND / 10).await;
    let request = SubscribeRequest {
        credit_bytes: 1 << 20,
        bytes_max: 1 << 20,
        isolation: READ_UNCOMMITTED,
        parts: vec![part(id, 0, 0)],
    };
    client.send(&request, Vec::new()).await;
    client
}

async fn closes_within(client: &mut Client, seconds: u32) -> bool {
    let rt = client.runtime().clone();
    let closed = async { while client.read_frame().await.is_some() {} };
    timeout(&rt, seconds * SECOND, closed).await.is_ok()
}

#[test]
fn before_the_login_every_api_gets_a_refusal_that_old_clients_can_read() {
    check(|node| async move {
        subscriber(&node, &plain("alice", "secret")).await.close();

        for api in Api::ALL {
            for version in
                (1..=api.range().max).filter(|version| (api, *version) != (Api::Hello, 2))
            {
                let mut frame = hello().frame(7, 0, Vec::new()).unwrap().concat();
                frame[4..6].copy_from_slice(&api.number().to_le_bytes());
                frame[6..8].copy_from_slice(&version.to_le_bytes());

                let mut client = Client::connect(&node, 1).await;
                client.send_raw(vec![frame.into()]).await;
                let answer = client.read_frame().await.unwrap();
                assert_eq!(
                    (answer.header.api, answer.header.version, answer.header.correlation),
                    (1, 1, 7)
                );

                let view = answer.view();
                let told = view.read::<HelloResponse>().unwrap();
                assert!(told.error == 58 && told.message.contains("requires a login"));
                assert!(told.topics.is_empty() && told.host.is_empty() && told.cluster == [0; 16]);
                assert!(closes_within(&mut client, 1).await, "{api:?} {version}");
            }
        }

        let large = LoginRequest { mechanism: "PLAIN".into(), token: vec![0; 64 << 10] };
        let head = large.frame(1, 0, Vec::new()).unwrap().concat()[..HEADER_BYTES].to_vec();
        let mut client = Client::connect(&node, 0).await;
        client.send_raw(vec![head.into()]).await;
        assert!(closes_within(&mut client, 1).await);
    });
}

#[test]
fn a_refusal_has_its_code_and_closes() {
    check_with("-s sasl.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512", |node| async move {
        for (credentials, expected) in [
            (scram(ScramHash::Sha256, "alice", "secret"), Ok(0)),
            (scram(ScramHash::Sha512, "alice", "wrong"), Err(58)),
            (plain("alice", "secret"), Err(33)),
        ] {
            let mut client = Client::connect(&node, 0).await;
            assert_eq!(login(&mut client, &credentials).await, expected);
            assert_eq!(closes_within(&mut client, 2).await, expected.is_err());
        }
    });

    crate::fixtures::node::check(|node| async move {
        let mut client = Client::connect(&node, 0).await;
        assert_eq!(login(&mut client, &plain("alice", "secret")).await, Err(34));
        let answer = client.call(&hello()).await;
        assert_eq!(answer.view().read::<HelloResponse>().unwrap().error, 0);
    });
}

#[test]
fn a_subscription_ends_with_its_token_unless_the_client_logs_in_again() {
    check(|node| async move {
        let mut silent = subscriber(&node, &bearer(&node, "dave", 5)).await;
        let mut renewing = subscriber(&node, &bearer(&node, "dave", 5)).await;
        assert!(login(&mut renewing, &bearer(&node, "dave", 20)).await.unwrap() > 18_000);

        assert!(closes_within(&mut silent, 8).await);
        assert!(!closes_within(&mut renewing, 8).await);
        node.runtime().sleep(10 * SECOND).await;
        assert_eq!(node.native_listener(0).counters().connections_open, 0);
    });
}

#[test]
fn a_subscription_ends_with_its_user() {
    check(|node| async move {
        let mut client = subscriber(&node, &scram(ScramHash::Sha256, "alice", "secret")).await;
        set_password(&node, "alice", None).await;
        assert!(closes_within(&mut client, 3).await);
    });
}
