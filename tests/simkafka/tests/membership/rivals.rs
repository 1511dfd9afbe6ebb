//! Clusters whose nodes have the names of another cluster's members.

use std::time::Duration;

use corelog_base::{CoreId, Offset, OffsetNumbering};
use corelog_client::TopicFilter;
use corelog_simkafka::{DATA_DIR, Partition, run_on_core};

use crate::waits::finding;
use crate::world::{Node, World};

/// Two founders, their `--join`, and three nodes that have joined them.
fn five(world: &World) -> ([Node; 2], String, [Node; 3]) {
    let (founders, join) = world.cluster();
    let (later, _) = world.nodes();
    for node in &later {
        node.join(&join);
        node.is_ready();
    }

    for node in &later {
        node.until(|| node.read_json("member.json")?["voters"].get(4).cloned());
    }
    world.sim.run_for(Duration::from_secs(2));
    (founders, join, later)
}

fn start_blank(nodes: &[Node], join: &str) {
    for node in nodes {
        node.lose_data();
        node.join(join);
    }
    nodes.iter().for_each(Node::is_ready);
}

fn gives_usual_id(node: &Node) -> bool {
    let asked = node.connect().unwrap();
    let answer = node.wait_for(asked.init_producer_id()).flatten().unwrap();
    answer.body.unwrap().0 < 1 << 62
}

fn dismiss(node: &Node, cluster: &str) -> Result<(), String> {
    let rt = node.host.runtime(CoreId(0));
    let cluster = cluster.trim_matches('"').to_owned();
    let running = run_on_core(&rt.clone(), async move {
        let dismissed =
            corelog_membership::split_brain::dismiss(&rt, DATA_DIR.as_ref(), &cluster).await;
        dismissed.map_err(|error| error.to_string())
    });
    node.wait_for(running).unwrap().unwrap()
}

#[test]
fn founders_without_their_disks_take_their_places_again() {
    let world = World::new();
    let (founders, join, _later) = five(&world);
    let identities = founders.each_ref().map(Node::identity);
    start_blank(&founders, &join);
    assert_eq!(founders.each_ref().map(Node::identity), identities);
}

#[test]
fn a_founder_without_its_disk_and_without_join_forms_no_cluster_beside_running_members() {
    let world = World::new();
    let [first, b, _c] = world.grown();
    world.sim.run_for(Duration::from_secs(2));
    let identity = first.identity();

    first.lose_data();
    first.start_alone();
    world.sim.run_for(Duration::from_secs(20));
    assert_eq!(first.identity(), None);
    first.is_unready("name that node in --join");

    first.kill();
    first.join(&b.name());
    first.is_ready();
    assert_eq!(first.identity(), identity);
}

#[test]
fn a_member_that_starts_beside_a_second_cluster_keeps_running_and_stops_its_writes() {
    let world = World::new();
    let [first, b] = world.grown();
    b.stop();
    let disk = first.lose_data();
    first.start_alone();
    first.create("t", 1, 1);
    first.produce("t", 0, 1);

    b.join(&first.name());
    b.is_unready("start each node from its own data directory");
    finding(&first, "takes_no_writes");
    assert!(!first.send("t", 0, 1));

    first.put_data(&disk);
    first.start_alone();
    b.is_ready();
}

#[test]
fn a_second_cluster_takes_no_writes_until_the_first_is_dismissed() {
    let world = World::new();
    let (founders, join, later) = five(&world);
    later.iter().for_each(|node| node.kill());
    start_blank(&founders, &join);

    let a = &founders[0];
    a.create("t", 2, 2);
    a.produce("t", 0, 1);
    assert!(gives_usual_id(a));

    let partition = Partition {
        name: "t",
        topic: a.run(async |client| client.metadata(TopicFilter::All).await).topics["t"].id,
        index: 0,
    };
    let commits = |node: &Node| {
        let asked = node.connect().unwrap();
        node.wait_for(asked.commit_offset("g", partition, Offset(1)))
            .flatten()
            .unwrap()
            .body
            .is_ok()
    };
    a.until(|| founders.iter().any(commits).then_some(()));

    later[0].join(&join);
    founders.iter().for_each(|node| node.is_unready("takes no writes"));

    let restart = || {
        for node in &founders {
            node.kill();
            node.join(&join);
        }
    };
    // Neither time nor a restart ends it.
    later[0].kill();
    restart();
    world.sim.run_for(Duration::from_secs(40));
    assert!(!a.send("t", 0, 1) && !a.send("t", 1, 1));
    assert!(!founders.iter().any(|node| gives_usual_id(node) || commits(node)));
    assert_eq!(a.consume("t", 0), 1);

    let command = finding(a, "takes_no_writes").command.unwrap();
    let rival = command.strip_prefix("corelog log dismiss /data --cluster ").unwrap();
    assert!(dismiss(a, "../x").is_err() && dismiss(a, &a.identity().unwrap().0).is_err());
    founders.iter().for_each(|node| dismiss(node, rival).unwrap());
    a.produce("t", 0, 1);

    later[0].join(&join);
    restart();
    world.sim.run_for(Duration::from_secs(5));
    a.is_healthy();
    a.produce("t", 1, 1);
}

/// A blank node that hears of both clusters joins neither, although one may have admitted it.
#[test]
fn a_second_cluster_takes_no_writes_although_it_has_admitted_a_new_name() {
    let world = World::new();
    let [first, b, c] = world.grown();
    let absent = world.node();
    world.sim.run_for(Duration::from_secs(2));
    b.kill();
    c.kill();
    first.lose_data();
    first.start_alone();
    first.is_ready();
    first.create("t", 1, 1);
    first.produce("t", 0, 1);
    absent.join(&first.name());
    let admitted = || first.brokers()[0].image(|image| image.admitted().count());
    first.until(|| (admitted() == 1).then_some(()));
    absent.kill();
    world.sim.run_for(Duration::from_secs(2));
    assert_eq!(admitted(), 1);

    c.join(&first.name());
    finding(&first, "takes_no_writes");
    assert!(!first.send("t", 0, 1));
}

#[test]
fn a_cluster_that_shares_only_some_names_warns() {
    let world = World::new();
    let ([a, b, c], old) = world.cluster();
    let d = world.node();
    a.kill();
    b.kill();

    let join = format!("{},{}", c.name(), d.name());
    let new = [c, d];
    start_blank(&new, &join);

    a.join(&old);
    let command = finding(&new[1], "name_in_other_cluster").command.unwrap();
    assert!(command.starts_with("corelog log dismiss"), "{command}");
    new[0].is_healthy();
}

#[test]
fn a_recovered_cluster_goes_on_after_the_recovered_node_has_left() {
    let world = World::new();
    let ([a, b, c], join) = world.cluster();
    for node in [&a, &b, &c] {
        node.kill();
    }

    a.wait_for(a.recover(Some(vec![2, 3]), OffsetNumbering::Jump)).unwrap().unwrap();
    a.join(&join);
    a.is_ready();

    start_blank(std::slice::from_ref(&b), &a.name());
    a.remove(1);
    a.exits(0, "was removed");

    c.join(&join);
    finding(&b, "name_in_other_cluster");
    b.create("t", 1, 1);
    b.produce("t", 0, 1);
}
