//! Tests that memory and time are bounded, and that bulk traffic doesn't delay urgent traffic.

use corelog_base::{CoreId, NodeId};
use corelog_peers::{Dropped, Frame, Lane, Me, Options, Sent};

use crate::world::{MS, SECOND, World, me, number, send};

const KIB: usize = 1 << 10;

fn small/*>small_limits*/() -> Options {
    Options {
        frame_bytes_max: 512 << 10,
        long_frames_version: Some(2),
        held_bytes_max: 1 << 20,
        queue_bytes_max: 2 << 20,
        connections_max: 3,
    }
}

#[test]
fn urgent_frames_overtake_bulk_ones_on_a_slow_link() {
    let world = World::new(3, 2);
    let sender = world.start(me(0, 0));
    let receiver = world.start(me(1, 0));
    world.sim.links(|links| links.slow(0, 1, 1 << 20));
    for round in 0..100 {
        // Far more than the link takes.
        for _ in 0..4 {
            let _ = send(&sender, (1, 0), Lane::Bulk, 1, 100 * KIB);
        }
        world.sim.run_for(MS * 10);
        receiver.frames();
        assert_eq!(send(&sender, (1, 0), Lane::Urgent, round, 100), Sent::Queued);
        world.until(MS * 5, || {
            let urgent = |frame: &Frame| frame.lane == Lane::Urgent && number(frame) == round;
            receiver.frames().iter().any(urgent)
        });
    }
    assert!(sender.peers.counts()[0].1.dropped_frames > 100);
}

#[test]
fn a_receiver_holds_no_more_than_its_bound() {
    let mut world = World::new(4, 3);
    world.options = Options {
        connections_max: 8,
        ..small()
    };
    let sender = world.start(me(0, 0));
    let sibling = world.start(me(0, 1));
    let third = world.start(me(1, 0));
    let receiver = world.start(me(2, 0));
    let mut held: Vec<Frame> = Vec::new();
    for _ in 0..200 {
        // Two cores of one node share that node's budget.
        let _ = send(&sender, (2, 0), Lane::Bulk, 1, 100 * KIB);
        let _ = send(&sibling, (2, 0), Lane::Bulk, 1, 100 * KIB);
        world.sim.run_for(MS);
        held.extend(receiver.frames());
        let bytes: usize = held.iter().map(|frame| frame.bytes.len()).sum();
        assert!(bytes <= 1 << 20, "{bytes}");
    }
    assert_eq!(held.len(), 10);
    assert_eq!(
        send(&sender, (2, 0), Lane::Bulk, 1, 100 * KIB),
        Sent::Dropped(Dropped::Full)
    );
    // Neither its urgent frames nor other nodes are affected.
    assert_eq!(send(&sender, (2, 0), Lane::Urgent, 2, 500 * KIB), Sent::Queued);
    assert_eq!(send(&third, (2, 0), Lane::Bulk, 3, 500 * KIB), Sent::Queued);
    let mut arrived = Vec::new();
    world.until(MS * 100, || {
        arrived.extend(receiver.frames());
        arrived.len() == 2
    });
    // A connection that waits for memory doesn't count as dead, however long it waits.
    world.sim.run_for(SECOND * 20);
    assert!(receiver.frames().is_empty());
    held.clear();
    let mut count = 0;
    world.until(SECOND, || {
        count += receiver.frames().len();
        count > 20
    });
}

#[test]
fn lengths_have_a_bound() {
    let mut world = World::new(5, 2);
    world.options = small();
    let sender = world.start(me(0, 0));
    let receiver = world.start(me(1, 0));
    let too_long = Sent::Dropped(Dropped::TooLong);
    assert_eq!(send(&sender, (1, 0), Lane::Bulk, 1, 512 * KIB), too_long);
    assert_eq!(
        send(&sender, (1, 0), Lane::Bulk, 1, 512 * KIB - 8),
        Sent::Queued
    );
    world.until(SECOND, || receiver.frames().len() == 1);
    let empty = sender
        .peers
        .send(NodeId(1), CoreId(0), Lane::Urgent, Vec::new());
    assert_eq!(empty, Sent::Queued);
    world.until(SECOND, || {
        let frames = receiver.frames();
        frames.len() == 1 && frames[0].bytes.is_empty()
    });
}

#[test]
fn connections_have_a_bound() {
    let mut world = World::new(6, 3);
    world.options = small();
    let receiver = world.start(me(2, 0));
    let cores = [(0, 0), (0, 1), (1, 0), (1, 1)].map(|(node, core)| world.start(me(node, core)));
    for core in &cores {
        let _ = send(core, (2, 0), Lane::Urgent, 1, 10);
    }
    world.sim.run_for(SECOND);
    assert_eq!(receiver.frames().len(), 3);
    world.hosts[0].kill();
    for core in &cores[2..] {
        let _ = send(core, (2, 0), Lane::Urgent, 1, 10);
    }
    world.sim.run_for(SECOND);
    for core in &cores[2..] {
        assert_eq!(send(core, (2, 0), Lane::Urgent, 1, 10), Sent::Queued);
    }
    world.sim.run_for(SECOND);
    assert!(receiver.frames().len() >= 2);
}

#[test]
fn nobody_is_sent_to_who_is_not_known/*>frames_for_unknown_or_unreachable_cores_are_dropped*/() {
    let world = World::new(7, 2);
    let sender = world.start(me(0, 0));
    let unknown = Sent::Dropped(Dropped::Unknown);
    assert_eq!(send(&sender, (7, 0), Lane::Urgent, 1, 10), unknown);
    assert_eq!(send(&sender, (1, 2), Lane::Urgent, 1, 10), unknown);
    // Nothing listens there. The first frame waits for an attempt, and later ones are dropped.
    assert_eq!(send(&sender, (1, 0), Lane::Urgent, 1, 10), Sent::Queued);
    world.sim.run_for(MS * 5);
    let unreachable = Sent::Dropped(Dropped::Unreachable);
    assert_eq!(send(&sender, (1, 0), Lane::Urgent, 1, 10), unreachable);
}

#[test]
fn a_long_frame_goes_only_to_a_node_that_can_take_it() {
    let mut world = World::new(9, 3);
    world.options = small();
    let newer = |node| Me {
        versions: 1..=2,
        ..me(node, 0)
    };
    let sender = world.start(newer(0));
    let receiver = world.start(newer(1));
    let _older = world.start(me(2, 0));
    for node in [1, 2] {
        assert_eq!(send(&sender, (node, 0), Lane::Urgent, 0, 1), Sent::Queued);
        world.until(SECOND, || sender.last_reach(node).is_some());
    }
    let too_long = Sent::Dropped(Dropped::TooLong);
    assert_eq!(send(&sender, (2, 0), Lane::Bulk, 1, 3000 * KIB), too_long);
    assert_eq!(send(&sender, (1, 0), Lane::Urgent, 1, 3000 * KIB), too_long);
    assert_eq!(send(&sender, (1, 0), Lane::Bulk, 1, 3000 * KIB), Sent::Queued);
    world.until(SECOND, || receiver.frames().iter().any(|frame| number(frame) == 1));
}
