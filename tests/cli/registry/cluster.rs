//! The registry's topic in a cluster: its replicas, and a change of its leader.

use super::super::failover::until_healthy;
use super::super::formation::nodes;
use super::super::until::until_json;
use super::*;

#[test]
fn the_topic_grows_to_three_replicas() {
    let client = RegistryClient::new();
    let (mut nodes, join) = nodes(3);
    nodes[0].join_with(&join, &["-s", &client.setting()]);
    nodes[1..].iter_mut().for_each(|node| node.join(&join));
    nodes.iter().for_each(|node| node.is_ready());

    let address = nodes[0].kafka();
    until::until_success(
        &address,
        &words("topic create _schemas -p 1 -r 1 -c cleanup.policy=compact"),
    );
    client.register("s", &record("R", &[]));
    until_json(&address, &words("topic list"), |topics| {
        topics.as_array().unwrap().iter().any(|t| t["name"] == "_schemas" && t["replicas"] == 3)
    });
}

#[test]
fn a_leader_without_its_lease_denies_no_id() {
    let clients = [(); 3].map(|()| RegistryClient::new());
    let (mut nodes, join) = nodes(3);
    for (node, client) in nodes.iter_mut().zip(&clients) {
        node.join_with(&join, &["-s", &client.setting()]);
    }
    nodes.iter().for_each(|node| node.is_ready());
    clients[0].register("first", &record("First", &[]));

    // One of the nodes leads the topic when it is paused.
    for (index, paused) in nodes.iter().enumerate() {
        until_healthy(&paused.kafka());
        clients[index].get("/subjects");
        paused.signal("STOP");
        let name = format!("New{index}");
        let (id, _) = clients[(index + 1) % 3].register(&name, &record(&name, &[]));

        // The request waits in the socket, so it is served before the node learns of its successor.
        let request = clients[index].start_request(&format!("GET /schemas/ids/{id}"), &Value::Null);
        paused.signal("CONT");
        let (status, response) = read_response(request);
        assert!(status == 200 || response["error_code"] == 50001, "{response}");
    }
}
