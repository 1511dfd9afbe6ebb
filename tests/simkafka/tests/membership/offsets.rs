//! Committed offsets stay, whatever a coordinator has heard and whoever has created its topic.

use std::time::Duration;

use corelog_base::{NodeId, Offset, TopicId};
use corelog_broker::AdminRequest;
use corelog_client::{DesiredNodeState, NewTopic, TopicFilter};
use corelog_simkafka::{OperatorCommand, Partition, assigned_topic};

use crate::world::{Node, World};

const OFFSETS: &str = "__consumer_offsets";

/// The requests name it.
const ORDERS: Partition = Partition { name: "orders", topic: TopicId::ZERO, index: 0 };

fn commit(node: &Node, group: &str, offset: i64) {
    node.until(|| {
        let connection = node.connect()?;
        let call = connection.commit_offset(group, ORDERS, Offset(offset));
        node.wait_for(call)??.body.ok()
    });
}

fn committed(node: &Node, group: &str) -> Offset {
    node.until(|| node.wait_for(node.connect()?.committed_offset(group, ORDERS))??.body.ok())
}

/// The controller, a node that has just committed an offset, and the group of that offset.
fn cluster(world: &World) -> (Node, Node, String) {
    let (mut nodes, _) = world.cluster::<3>();
    nodes[0].create("orders", 1, 3);
    nodes[0].create("__consumer_offsets", 3, 3);
    nodes[0].is_healthy();

    let controller_id = nodes[0].controller_id();
    nodes.sort_by_key(|node| node.id() != controller_id);
    let [controller, node, _] = nodes;

    let mut groups = (0..).map(|number| format!("g{number}"));
    let group = node.until(|| {
        let group = groups.next()?;
        let found = node.wait_for(node.connect()?.find_coordinator(&group))??;
        (found.body == Ok(node.address())).then_some(group)
    });
    commit(&node, &group, 1);
    (controller, node, group)
}

#[test]
fn a_coordinator_that_lags_commits_for_the_topic_that_has_the_name_now() {
    let world = World::new();
    let (controller, node, group) = cluster(&world);

    let from = controller.host.index();
    let to = node.host.index();
    world.sim.links(|links| links.set_extra_latency(from, to, Duration::from_millis(600)));

    let broker = controller.brokers().remove(0);
    let renewed = corelog_simkafka::run_on_core(&broker.runtime().clone(), async move {
        let old = broker.image(|image| image.topic_named("orders").unwrap().id);
        let topic = assigned_topic("orders", [vec![broker.node()]], &[]);
        let create = AdminRequest::CreateTopics { topics: vec![topic], validate_only: false };
        for request in [AdminRequest::DeleteTopics(vec![old]), create] {
            broker.admin(request, Duration::from_secs(5)).await.unwrap();
        }
    });
    controller.wait_for(renewed).flatten().unwrap();

    commit(&node, &group, 7);
    world.sim.links(|links| links.heal());
    world.sim.run_for(Duration::from_secs(3));
    assert_eq!(committed(&node, &group), Offset(7));
}

#[test]
fn commits_need_no_controller_during_a_lease_and_go_on_after_its_election() {
    let world = World::new();
    let (controller, node, group) = cluster(&world);

    controller.kill();
    for (offset, ms_max) in [(2, 100), (3, 3000)] {
        let asked = world.sim.now();
        commit(&node, &group, offset);
        assert!(world.sim.now().since(asked) < Duration::from_millis(ms_max));
        world.sim.run_for(Duration::from_millis(500));
    }
    assert_eq!(committed(&node, &group), Offset(3));
}

#[test]
fn an_internal_topic_is_the_same_whoever_causes_its_creation() {
    let world = World::new();
    let node = world.node();
    node.start("-s broker.auto.create.topics.enable=true");
    node.is_ready();

    node.run(async |client| {
        client.metadata(TopicFilter::NamedOrCreate(&["__consumer_offsets"])).await
    });
    let topic = NewTopic {
        name: "__transaction_state".into(),
        partitions: None,
        replicas: None,
        configs: vec![("cleanup.policy".into(), "delete".into())],
    };
    node.run(async |client| client.create_topics(&[topic], false).await?.remove(0).1);

    node.brokers()[0].image(|image| {
        for name in ["__consumer_offsets", "__transaction_state"] {
            let topic = image.topic_named(name).unwrap();
            assert_eq!(topic.partition_count(), 50);
            assert_eq!(topic.configs()["cleanup.policy"], "compact");
        }
    });
}

/// A single node grows to three, and loses its offsets' maps before the new replicas have a vote.
/// Returns that node, a stopped learner that has all records, and a learner that has none.
fn corrupt_voter_with_learners(world: &World) -> [Node; 3] {
    let [voter, learner] = world.grown();
    voter.create("orders", 1, 1);
    voter.create(OFFSETS, 1, 1);
    voter.command(|| OperatorCommand::AlterTopic(OFFSETS, vec![("segment.ms", "1000".into())]));
    voter.command(|| OperatorCommand::Reassign(OFFSETS, 0, Some(vec![NodeId(voter.id())])));
    world.sim.run_for(Duration::from_secs(3));
    commit(&voter, "billing", 7);

    let broker = voter.brokers().remove(0);
    let folder = broker.image(|image| image.topic_named(OFFSETS).unwrap().id.to_string());
    let maps = || {
        let paths = voter.host.disk(|disk| disk.files()).into_iter();
        let names = paths.map(|(path, _)| path.display().to_string());
        Vec::from_iter(names.filter(|name| name.contains(&folder) && name.ends_with(".map")))
    };
    voter.until(|| maps().pop());

    let empty = world.node();
    empty.join(&voter.name());
    while !broker.image(|image| image.moves().any(|(topic, ..)| topic.name == OFFSETS)) {
        world.sim.step();
    }
    empty.kill();

    // The first learner waits 5 s for the second one before it gets its vote.
    world.sim.run_for(Duration::from_secs(2));
    learner.kill();
    voter.kill();
    for map in maps() {
        voter.host.disk(|disk| disk.delete(map.as_ref())).unwrap();
    }

    voter.start_alone();
    empty.join(&voter.name());
    [voter, learner, empty]
}

#[test]
fn a_corrupt_only_voter_gets_its_offsets_back_from_a_learner() {
    let world = World::new();
    let [voter, learner, _empty] = corrupt_voter_with_learners(&world);
    voter.says("partition is read only");
    world.sim.run_for(Duration::from_secs(30));
    learner.join(&voter.name());
    voter.is_healthy();
    assert_eq!(committed(&voter, "billing"), Offset(7));
}

#[test]
fn a_corrupt_only_voter_waits_for_a_learner_until_that_is_drained() {
    let world = World::new();
    let [voter, learner, _empty] = corrupt_voter_with_learners(&world);
    voter.says(&format!("`corelog cluster drain {}`", learner.id()));
    voter.command(|| OperatorCommand::SetNode(NodeId(learner.id()), DesiredNodeState::Drained));
    voter.says("have corrupt batches");
    assert_eq!(committed(&voter, "billing"), Offset(-1));
}
