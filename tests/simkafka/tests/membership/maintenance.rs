//! A node in maintenance leads nothing that another node can lead.

use std::time::Duration;

use corelog_base::NodeId;
use corelog_broker::admin_requests::AlterConfigs;
use corelog_cluster::{ConfigChange, ConfigOperation, ConfigResource};

use crate::world::{Node, World};

const PARTITION_COUNT: i32 = 24;
const SECOND: Duration = Duration::from_secs(1);

fn set_maintenance(through: &Node, id: i32, is_on: bool) {
    let change = ConfigChange {
        name: "corelog.maintenance.enable".into(),
        operation: ConfigOperation::Set,
        value: Some(is_on.to_string()),
    };
    let resources = vec![(ConfigResource::Broker(NodeId(id)), vec![change])];
    let request = AlterConfigs { resources, replace: false, validate_only: false };

    let broker = through.brokers().remove(0);
    let rt = broker.runtime().clone();
    let changed =
        corelog_simkafka::run_on_core(&rt, async move { broker.admin(request, 10 * SECOND).await });
    assert_eq!(through.wait_for(changed), Some(Some(Ok(vec![Ok(())]))));
}

fn leaders(through: &Node, topic: &str) -> Vec<Option<i32>> {
    (0..PARTITION_COUNT).map(|index| through.leader(topic, index)).collect()
}

#[test]
fn leaderships_stay_off_across_restarts_and_return_each_time() {
    let world = World::new();
    let (nodes, join) = world.cluster::<3>();
    nodes[0].create("orders", PARTITION_COUNT, 3);
    nodes[0].is_healthy();
    world.sim.run_for(10 * SECOND);
    let preferred = leaders(&nodes[0], "orders");

    for round in 0..4 {
        let controller = nodes[0].controller_id();
        let position = nodes.iter().position(|node| node.id() == controller).unwrap();
        let (serviced, other) = (&nodes[position], &nodes[(position + 1) % 3]);
        let leads = |topic| leaders(other, topic).contains(&Some(controller));

        set_maintenance(other, controller, true);
        world.sim.run_for(8 * SECOND);
        assert!(!leads("orders") && other.controller_id() != controller, "round {round}");

        serviced.stop();
        serviced.join(&join);
        serviced.is_ready();
        for _ in 0..100 {
            world.sim.run_for(SECOND / 5);
            assert!(!leads("orders"), "round {round}");
        }

        let topic = format!("new-{round}");
        other.create(&topic, PARTITION_COUNT, 3);
        world.sim.run_for(SECOND);
        assert!(
            leaders(other, &topic).iter().all(|leader| leader.is_some_and(|id| id != controller))
        );

        set_maintenance(other, controller, false);
        world.sim.run_for(8 * SECOND);
        assert_eq!(leaders(other, "orders"), preferred, "round {round}");
    }
}

#[test]
fn it_votes_at_once_but_campaigns_last() {
    let world = World::new();
    let ([survivor, serviced, killed], _) = world.cluster();
    survivor.create("orders", PARTITION_COUNT, 3);
    survivor.is_healthy();
    set_maintenance(&survivor, serviced.id(), true);
    world.sim.run_for(10 * SECOND);
    assert!(leaders(&survivor, "orders").contains(&Some(killed.id())));

    // That is too short for a handover, and for an election timeout.
    killed.kill();
    world.sim.run_for(SECOND / 4);
    assert_eq!(leaders(&survivor, "orders"), [Some(survivor.id()); PARTITION_COUNT as usize]);
}

#[test]
fn it_campaigns_last_when_a_busy_leader_hangs() {
    (0..4).for_each(hang_a_busy_leader);
}

fn hang_a_busy_leader(seed: u64) {
    let world = World::with_seed(seed);
    let ([survivor, serviced, frozen], _) = world.cluster();
    survivor.create("orders", PARTITION_COUNT, 3);
    survivor.is_healthy();
    set_maintenance(&survivor, serviced.id(), true);
    world.sim.run_for(10 * SECOND);
    assert!(leaders(&survivor, "orders").contains(&Some(frozen.id())));

    // A group that is not quiesced elects after a timeout.
    (0..PARTITION_COUNT).for_each(|index| survivor.produce("orders", index, 1));
    world.sim.run_for(SECOND / 10);
    frozen.host.pause(10 * SECOND);
    for _ in 0..40 {
        world.sim.run_for(SECOND / 10);
        assert!(!leaders(&survivor, "orders").contains(&Some(serviced.id())), "seed {seed}");
    }
    assert_eq!(leaders(&survivor, "orders"), [Some(survivor.id()); PARTITION_COUNT as usize]);
}

#[test]
fn it_leads_while_only_it_has_the_records() {
    let world = World::new();
    let ([lagging, serviced, killed], join) = world.cluster();
    serviced.create("orders", 1, 3);
    serviced.is_healthy();
    set_maintenance(&serviced, serviced.id(), true);

    lagging.kill();
    world.sim.run_for(10 * SECOND);
    killed.produce("orders", 0, 100);
    killed.kill();
    lagging.join(&join);

    serviced.until(|| (serviced.leader("orders", 0) == Some(serviced.id())).then_some(()));
    serviced.until(|| (serviced.leader("orders", 0) == Some(lagging.id())).then_some(()));
    assert_eq!(lagging.consume("orders", 0), 100);
}
