//! Groups that are not there, and those that share their records.

use std::time::Duration;

use corelog_client::{Client, ClientOptions};
use corelog_wire::kafka::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};

use super::Broker;

/// Joins a share group, and is gone without a word.
fn join(broker: &Broker, group: &str, topic: &str) {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build();

    runtime.unwrap().block_on(async {
        let options = ClientOptions::default();
        let client = Client::connect(&[&broker.address], options).await.unwrap();
        let request = ShareGroupHeartbeatRequest {
            group_id: group,
            member_id: "member",
            subscribed_topic_names: Some(vec![topic].into()),
            ..Default::default()
        };
        let node = client.group_coordinator(group).await.unwrap();

        loop {
            let asked = client.call_node(node, 1..=1, &request, Duration::ZERO);
            let reply = asked.await.unwrap();
            let joined: ShareGroupHeartbeatResponse<'_> = reply.decode().unwrap();

            // The coordinator may have to load first.
            if joined.error_code.is_none() {
                return;
            }
            assert!(joined.error_code.is_retriable(), "{}", joined.error_code);
            corelog_faults::poll_pause();
        }
    });
}

#[test]
fn a_group_is_described_as_what_it_is() {
    let broker = Broker::start();
    assert_eq!(broker.run(&["topic", "create", "t"], "").0, 0);

    let (code, out, error) = broker.run(&["group", "describe", "nobody"], "");
    assert_eq!((code, out.trim()), (1, ""));
    assert!(error.contains("no such group: nobody"), "{error}");

    join(&broker, "workers", "t");
    let described = &broker.json(&["group", "describe", "workers"])[0];
    assert_eq!(described["type"], "share", "{described}");
    assert_eq!(described["members"][0]["id"], "member");

    let both = ["group", "describe", "workers", "nobody"];
    assert_eq!(broker.run(&both, "").0, 4);
}
