//! A response returns on the connection that brings its receiver's bulk frames.

use corelog_base::{CoreId, NodeId};
use corelog_peers::{DropReason, RelayMailboxes, SendOutcome, TrafficClass};

use crate::world::{SECOND, TestCore, World, frame_number, local_node, location_of, payload, send};

fn respond(from: &TestCore, to_core: u16, number: u64, bytes: usize) -> SendOutcome {
    from.peers.send_response(NodeId(0), CoreId(to_core), payload(number, bytes))
}

fn numbers(core: &TestCore) -> Vec<u64> {
    core.take_frames().iter().map(frame_number).collect()
}

/// Returns core 0 of two nodes, of which the first has sent a bulk frame to the second.
fn leader_and_follower(world: &World) -> (TestCore, TestCore) {
    let (leader, follower) = (world.start(local_node(0, 0)), world.start(local_node(1, 0)));
    assert_eq!(send(&leader, (1, 0), TrafficClass::Bulk, 1, 5000), SendOutcome::Queued);
    world.sim.run_for(SECOND);
    assert_eq!(numbers(&follower), [1]);
    (leader, follower)
}

#[test]
fn responses_arrive_in_order_and_prepare_a_connection_for_votes() {
    let world = World::new(1, 2);
    let (leader, follower) = leader_and_follower(&world);

    for number in 0..100 {
        assert_eq!(respond(&follower, 0, number, 40 * number as usize), SendOutcome::Queued);
    }
    world.sim.run_for(SECOND);

    assert_eq!(numbers(&leader), Vec::from_iter(0..100));
    assert!(follower.peers.has_connection_to(NodeId(0)));
}

#[test]
fn without_bulk_frames_a_response_opens_a_connection() {
    let world = World::new(2, 2);
    let (leader, follower) = (world.start(local_node(0, 0)), world.start(local_node(1, 0)));

    assert_eq!(respond(&follower, 0, 7, 100), SendOutcome::Queued);
    world.sim.run_for(SECOND);

    assert_eq!(numbers(&leader), [7]);
    assert!(follower.peers.has_connection_to(NodeId(0)));
}

#[test]
fn a_node_that_cannot_be_connected_to_gets_no_responses() {
    let world = World::new(6, 2);
    let (leader, follower) = leader_and_follower(&world);
    let mut closed = location_of(NodeId(0));
    closed.address.set_port(1);
    follower.peers.set_location(NodeId(0), closed);

    // The first response leaves while the attempt to connect is under way.
    assert_eq!(respond(&follower, 0, 1, 100), SendOutcome::Queued);
    world.sim.run_for(5 * SECOND);
    assert_eq!(respond(&follower, 0, 2, 100), SendOutcome::Dropped(DropReason::Unreachable));

    follower.peers.set_location(NodeId(0), location_of(NodeId(0)));
    world.sim.run_for(5 * SECOND);
    assert_eq!(respond(&follower, 0, 3, 100), SendOutcome::Queued);
    world.sim.run_for(SECOND);
    assert_eq!(numbers(&leader), [1, 3]);
}

#[test]
fn a_response_to_a_relayed_frame_arrives_at_the_carrier() {
    let world = World::new(3, 2);
    let relays = RelayMailboxes::new(2);
    let leader = [0, 1].map(|core| world.start(local_node(0, core)));
    leader.iter().for_each(|core| core.peers.set_relays(&relays));
    let follower = [0, 1].map(|core| world.start(local_node(1, core)));

    assert_eq!(send(&leader[0], (1, 1), TrafficClass::Bulk, 1, 5000), SendOutcome::Queued);
    world.sim.run_for(SECOND);
    assert_eq!(respond(&follower[1], 0, 2, 100), SendOutcome::Queued);
    world.sim.run_for(SECOND);

    assert_eq!(leader.each_ref().map(numbers), [vec![], vec![2]]);
}

#[test]
fn responses_pass_while_bulk_frames_wait_for_memory() {
    let mut world = World::new(4, 2);
    world.options.received_bulk_bytes_max = 10_000;
    let (leader, follower) = leader_and_follower(&world);

    // The follower keeps the first frame, and so reads none of the others.
    for number in 0..100 {
        assert_eq!(send(&leader, (1, 0), TrafficClass::Bulk, number, 9000), SendOutcome::Queued);
    }
    world.sim.run_for(SECOND);
    assert_eq!(respond(&follower, 0, 7, 100), SendOutcome::Queued);
    world.sim.run_for(SECOND);

    assert_eq!(follower.log.with(|log| log.frames.len()), 1);
    assert_eq!(numbers(&leader), [7]);
}

#[test]
fn responses_are_bounded_and_their_loss_is_reported() {
    let mut world = World::new(5, 2);
    world.options.queue_bytes_max = 100_000;
    world.options.urgent_frame_bytes_max = 10_000;
    let (_leader, follower) = leader_and_follower(&world);
    assert_eq!(respond(&follower, 0, 0, 10_000), SendOutcome::Dropped(DropReason::TooLong));

    let outcomes: Vec<_> = (0..20).map(|number| respond(&follower, 0, number, 9000)).collect();
    assert_eq!(outcomes.last(), Some(&SendOutcome::Dropped(DropReason::Full)));
    assert_eq!(follower.log.with(|log| log.lost.clone()), []);

    world.hosts[0].kill();
    world.sim.run_for(5 * SECOND);
    assert!(follower.log.with(|log| log.lost.contains(&NodeId(0))));
}
