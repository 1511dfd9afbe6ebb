//! Tests that memory and time are bounded, and that bulk traffic doesn't delay urgent traffic.

use corelog_base::{CoreId, NodeId};
use corelog_peers::{DropReason, ReceivedFrame, SendOutcome, TrafficClass, TransportOptions};

use crate::world::{MS, SECOND, World, frame_number, local_node, send};

const KIB: usize = 1 << 10;

fn small_limits() -> TransportOptions {
    TransportOptions {
        urgent_frame_bytes_max: 512 << 10,
        bulk_frame_bytes_max: 512 << 10,
        received_bulk_bytes_max: 1 << 20,
        queue_bytes_max: 2 << 20,
        connections_max: 3,
    }
}

#[test]
fn urgent_frames_overtake_bulk_ones_on_a_slow_link() {
    let world = World::new(3, 2);
    let sender = world.start(local_node(0, 0));
    let receiver = world.start(local_node(1, 0));
    world.sim.links(|links| links.limit_bandwidth(0, 1, 1 << 20));

    for round in 0..100 {
        // Far more than the link takes.
        for _ in 0..4 {
            let _ = send(&sender, (1, 0), TrafficClass::Bulk, 1, 100 * KIB);
        }
        world.sim.run_for(MS * 10);
        receiver.take_frames();

        assert_eq!(send(&sender, (1, 0), TrafficClass::Urgent, round, 100), SendOutcome::Queued);
        world.run_until(MS * 5, || {
            let urgent = |frame: &ReceivedFrame| {
                frame.class == TrafficClass::Urgent && frame_number(frame) == round
            };
            receiver.take_frames().iter().any(urgent)
        });
    }

    assert!(sender.peers.traffic()[0].1.dropped_frames > 100);
}

#[test]
fn a_receiver_holds_no_more_than_its_bound() {
    let mut world = World::new(4, 3);
    world.options = TransportOptions { connections_max: 8, ..small_limits() };
    let sender = world.start(local_node(0, 0));
    let sibling = world.start(local_node(0, 1));
    let third = world.start(local_node(1, 0));
    let receiver = world.start(local_node(2, 0));

    let mut held: Vec<ReceivedFrame> = Vec::new();
    for _ in 0..200 {
        // Two cores of one node share that node's budget.
        let _ = send(&sender, (2, 0), TrafficClass::Bulk, 1, 100 * KIB);
        let _ = send(&sibling, (2, 0), TrafficClass::Bulk, 1, 100 * KIB);
        world.sim.run_for(MS);
        held.extend(receiver.take_frames());
        let bytes: usize = held.iter().map(|frame| frame.bytes.len()).sum();
        assert!(bytes <= 1 << 20, "{bytes}");
    }
    assert_eq!(held.len(), 10);
    assert_eq!(
        send(&sender, (2, 0), TrafficClass::Bulk, 1, 100 * KIB),
        SendOutcome::Dropped(DropReason::Full)
    );

    // Neither its urgent frames nor other nodes are affected.
    assert_eq!(send(&sender, (2, 0), TrafficClass::Urgent, 2, 500 * KIB), SendOutcome::Queued);
    assert_eq!(send(&third, (2, 0), TrafficClass::Bulk, 3, 500 * KIB), SendOutcome::Queued);
    let mut arrived = Vec::new();
    world.run_until(MS * 100, || {
        arrived.extend(receiver.take_frames());
        arrived.len() == 2
    });

    // A connection that waits for memory doesn't count as dead, however long it waits.
    world.sim.run_for(SECOND * 20);
    assert!(receiver.take_frames().is_empty());

    held.clear();
    let mut count = 0;
    world.run_until(SECOND, || {
        count += receiver.take_frames().len();
        count > 20
    });
}

#[test]
fn lengths_have_a_bound() {
    let mut world = World::new(5, 2);
    world.options = small_limits();
    let sender = world.start(local_node(0, 0));
    let receiver = world.start(local_node(1, 0));

    let too_long = SendOutcome::Dropped(DropReason::TooLong);
    assert_eq!(send(&sender, (1, 0), TrafficClass::Bulk, 1, 512 * KIB), too_long);
    assert_eq!(send(&sender, (1, 0), TrafficClass::Bulk, 1, 512 * KIB - 8), SendOutcome::Queued);
    world.run_until(SECOND, || receiver.take_frames().len() == 1);

    let empty = sender.peers.send(NodeId(1), CoreId(0), TrafficClass::Urgent, Vec::new());
    assert_eq!(empty, SendOutcome::Queued);
    world.run_until(SECOND, || {
        let frames = receiver.take_frames();
        frames.len() == 1 && frames[0].bytes.is_empty()
    });
}

#[test]
fn connections_have_a_bound() {
    let mut world = World::new(6, 3);
    world.options = small_limits();
    let receiver = world.start(local_node(2, 0));
    let cores =
        [(0, 0), (0, 1), (1, 0), (1, 1)].map(|(node, core)| world.start(local_node(node, core)));

    for core in &cores {
        let _ = send(core, (2, 0), TrafficClass::Urgent, 1, 10);
    }
    world.sim.run_for(SECOND);
    assert_eq!(receiver.take_frames().len(), 3);

    world.hosts[0].kill();
    for core in &cores[2..] {
        let _ = send(core, (2, 0), TrafficClass::Urgent, 1, 10);
    }
    world.sim.run_for(SECOND);

    for core in &cores[2..] {
        assert_eq!(send(core, (2, 0), TrafficClass::Urgent, 1, 10), SendOutcome::Queued);
    }
    world.sim.run_for(SECOND);
    assert!(receiver.take_frames().len() >= 2);
}

#[test]
fn frames_for_unknown_or_unreachable_cores_are_dropped() {
    let world = World::new(7, 2);
    let sender = world.start(local_node(0, 0));

    let unknown = SendOutcome::Dropped(DropReason::Unknown);
    assert_eq!(send(&sender, (7, 0), TrafficClass::Urgent, 1, 10), unknown);
    assert_eq!(send(&sender, (1, 2), TrafficClass::Urgent, 1, 10), unknown);

    // Nothing listens there. The first frame waits for an attempt, and later ones are dropped.
    assert_eq!(send(&sender, (1, 0), TrafficClass::Urgent, 1, 10), SendOutcome::Queued);
    world.sim.run_for(MS * 5);
    let unreachable = SendOutcome::Dropped(DropReason::Unreachable);
    assert_eq!(send(&sender, (1, 0), TrafficClass::Urgent, 1, 10), unreachable);
}

#[test]
fn only_a_bulk_frame_may_be_long() {
    let mut world = World::new(9, 2);
    let bulk_frame_bytes_max = TransportOptions::default().bulk_frame_bytes_max;
    world.options = TransportOptions { bulk_frame_bytes_max, ..small_limits() };
    let sender = world.start(local_node(0, 0));
    let receiver = world.start(local_node(1, 0));

    let too_long = SendOutcome::Dropped(DropReason::TooLong);
    assert_eq!(send(&sender, (1, 0), TrafficClass::Urgent, 1, 3000 * KIB), too_long);

    assert_eq!(send(&sender, (1, 0), TrafficClass::Bulk, 1, 3000 * KIB), SendOutcome::Queued);
    world.run_until(SECOND, || receiver.take_frames().iter().any(|frame| frame_number(frame) == 1));
}
