//! Tests that frames arrive intact and in order under faults of the network and the machines.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::{NodeId, Random};
use corelog_peers::{Lane, Me, MutualTls, Reach, Sent, Stage};

use crate::tls::{Certificates, member};
use crate::world::{Core, MS, SECOND, World, me, number, send};

const NODES: i32 = 3;
const CORES: u16 = 2;
const SEEDS: u64 = 12;

/// How soon frames must arrive after all faults end. A hanging connection is noticed after two
/// seconds, and a hanging attempt after one.
const RECOVERY/*>RECOVERY_TIME_MAX*/: Duration = Duration::from_millis(3500);

/// A node id and one of its cores.
type Place/*>NodeCore*/ = (i32, u16);

/// One simulated run, with random traffic and random faults.
struct Run/*>FaultRun*/ {
    world: World,
    random: Random,
    cores: BTreeMap<Place, Core>,
    next/*>last_number*/: u64,
    /// The highest frame number per sender, receiver and class, since either core started.
    seen: BTreeMap<(Place, Place, Lane), u64>,
    arrived: u64,
    /// The TLS state of each node. Empty if the nodes have no certificates.
    tls: Vec<MutualTls>,
}

impl Run {
    /// Starts all nodes. They have certificates if a stage is given.
    fn new(seed: u64, stage: Option<Stage>) -> Self {
        let world = World::new(seed, NODES as usize);
        let tls = stage.map_or_else(Vec::new, |stage| {
            let authority = Certificates::new(&world);
            (0..NODES)
                .map(|node| authority.tls(&world, member(node), stage))
                .collect()
        });
        let random = world.sim.fork_random();
        let mut run = Self {
            world,
            random,
            cores: BTreeMap::new(),
            next: 0,
            seen: BTreeMap::new(),
            arrived: 0,
            tls,
        };
        (0..NODES).for_each(|node| run.start(node));
        run
    }

    fn start(&mut self, node: i32) {
        let process = [0; 3].map(|_| self.random.below(256) as u8);
        for core in 0..CORES {
            let started = self.world.start(Me {
                process,
                ..me(node, core)
            });
            if let Some(tls) = self.tls.get(node as usize) {
                started.peers.secure(tls);
            }
            self.cores.insert((node, core), started);
        }
        self.seen
            .retain(|(from, to, _), _| from.0 != node && to.0 != node);
    }

    fn core/*>random_core*/(&mut self) -> Place {
        let node = self.random.below(NODES as u64) as i32;
        (node, self.random.below(u64::from(CORES)) as u16)
    }

    fn send/*>send_random_frame*/(&mut self) {
        let from = self.core();
        let to = self.core();
        if from.0 == to.0 {
            return;
        }
        let class = if self.random.chance(500) {
            Lane::Urgent
        } else {
            Lane::Bulk
        };
        let bytes = match self.random.below(1000) {
            0..5 => self.random.below(2 << 20),
            5..100 => self.random.below(200_000),
            _ => self.random.below(2000),
        };
        self.next += 1;
        // A dropped frame doesn't arrive, which the checks allow.
        let _ = send(&self.cores[&from], to, class, self.next, bytes as usize);
    }

    fn harm/*>inject_fault*/(&mut self) {
        let victim = self.core().0;
        let other = self.core().0;
        let a = victim as usize;
        let b = other as usize;
        match self.random.below(8) {
            0 => self.world.sim.links(|links| links.cut(a, b)),
            1 => self
                .world
                .sim
                .links(|links| links.split(NODES as usize, &[a])),
            2..4 => self.world.sim.links(|links| links.heal()),
            4 => self.world.sim.reset_streams(a, b),
            5 => self.world.sim.links(|links| links.slow(a, b, 1 << 20)),
            6 => {
                let pause = MS * self.random.below(3000) as u32;
                self.world.hosts[a].pause(pause);
            }
            _ => {
                if self.random.chance(500) {
                    self.world.hosts[a].kill()
                } else {
                    self.world.hosts[a].power_loss()
                }
                self.start(victim);
            }
        }
    }

    /// Moves one node to the next stage, if all have confirmed the previous one.
    fn advance/*>advance_tls_stage*/(&mut self) {
        let confirms = |stage| {
            let mut nodes = self.tls.iter();
            nodes.all(|tls| tls.stage() >= stage && (stage < Stage::Dial || tls.plain_links() == 0))
        };
        let mut stages = [Stage::Accept, Stage::Dial, Stage::Require].into_iter();
        if let Some(next) = stages.find(|stage| !confirms(*stage)) {
            self.tls[self.random.below(NODES as u64) as usize].advance(next);
        }
    }

    /// Checks that frames are intact, and that those of each route arrive in order and only once.
    fn check(&mut self) {
        for (to, core) in &self.cores {
            for frame in core.frames() {
                let number = number(&frame);
                let route = ((frame.from.0, frame.core.0), *to, frame.lane);
                let before = self.seen.insert(route, number);
                assert!(before < Some(number), "{route:?}: {number} after {before:?}");
                self.arrived += 1;
            }
        }
    }

    /// Heals the network, and checks that every core reaches every other in both traffic classes.
    fn recovers/*>check_recovery*/(&mut self) {
        self.world.sim.links(|links| links.heal());
        let began = self.world.sim.now();
        let mut silent: Vec<_> = Vec::new();
        for from in self.cores.keys() {
            let others = self.cores.keys().filter(|to| to.0 != from.0);
            let targets = others.flat_map(|to| [(*to, Lane::Urgent), (*to, Lane::Bulk)]);
            silent.extend(targets.map(|(to, class)| (*from, to, class)));
        }
        let first = self.next + 1;
        while !silent.is_empty() {
            let took = self.world.sim.now().since(began);
            assert!(took < RECOVERY, "no way after {took:?}: {silent:?}");
            for (from, to, class) in &silent {
                self.next += 1;
                let _ = send(&self.cores[from], *to, *class, self.next, 100);
            }
            self.world.sim.run_for(MS * 10);
            self.check();
            let seen = &self.seen;
            silent.retain(|route| seen.get(route).is_none_or(|number| *number < first));
        }
    }
}

#[test]
fn what_arrives_is_what_was_sent_and_in_order() {
    let mut arrived = 0;
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let mut run = Run::new(seed, None);
        for _ in 0..3 {
            for _ in 0..400 {
                run.send();
                if run.random.chance(15) {
                    run.harm();
                }
                let pause = run.random.below(20_000);
                run.world.sim.run_for(Duration::from_micros(pause));
                run.check();
            }
            run.recovers();
        }
        arrived += run.arrived;
        run.world.sim.shut_down();
    }
    assert!(arrived > SEEDS * 400, "{arrived}");
}

#[test]
fn tls_is_turned_on_whatever_the_network_and_the_machines_do() {
    for seed in 0..4 {
        println!("seed {seed}");
        let mut run = Run::new(seed, Some(Stage::Off));
        let mut rounds = 0;
        // The last round has TLS from its start.
        let mut is_last = false;
        while !is_last {
            is_last = run.tls.iter().all(|tls| tls.stage() == Stage::Require);
            for _ in 0..200 {
                run.send();
                if run.random.chance(15) {
                    run.harm();
                }
                if run.random.chance(50) {
                    run.advance();
                }
                let pause = run.random.below(20_000);
                run.world.sim.run_for(Duration::from_micros(pause));
                run.check();
            }
            run.recovers();
            rounds += 1;
            assert!(rounds < 20, "the stages don't end: {:?}", run.tls);
        }
        assert!(run.tls.iter().all(|tls| tls.plain_links() == 0));
        run.world.sim.shut_down();
    }
}

#[test]
fn a_killed_process_is_known_within_ten_milliseconds() {
    for seed in 0..20 {
        let world = World::new(seed, 2);
        let local = world.start(me(0, 0));
        let other = world.start(me(1, 0));
        assert_eq!(send(&local, (1, 0), Lane::Urgent, 1, 10), Sent::Queued);
        world.until(SECOND, || !other.frames().is_empty());
        assert_eq!(local.last_reach(1), Some(Reach::Connected));
        assert_eq!(other.last_reach(0), Some(Reach::Connected));
        world.sim.run_for(SECOND * 3);
        // A node that has only received notices it as fast as one that has sent.
        let (killed, survivor) = match seed % 2 {
            0 => (1, &local),
            _ => (0, &other),
        };
        world.hosts[killed as usize].kill();
        world.until(MS * 10, || survivor.last_reach(killed) == Some(Reach::Lost));
        let reported: Vec<Reach> = survivor
            .log
            .with(|log| log.reaches.iter().map(|r| r.2).collect());
        assert_eq!(reported, [Reach::Connected, Reach::Lost]);
        // The node is back, and connects by itself.
        let restarted = world.start(me(killed, 0));
        assert_eq!(
            send(&restarted, (1 - killed, 0), Lane::Urgent, 2, 10),
            Sent::Queued
        );
        world.until(MS * 10, || {
            survivor.last_reach(killed) == Some(Reach::Connected)
        });
        assert_eq!(send(survivor, (killed, 0), Lane::Bulk, 3, 10), Sent::Queued);
        world.until(MS * 10, || !restarted.frames().is_empty());
    }
}

#[test]
fn a_core_that_is_gone_is_no_end_of_its_node() {
    let world = World::new(2, 2);
    let local = world.start(me(0, 0));
    let first = world.start(me(1, 0));
    let second = world.start(me(1, 1));
    assert_eq!(send(&local, (1, 1), Lane::Urgent, 1, 10), Sent::Queued);
    world.until(SECOND, || !second.frames().is_empty());
    let peers = second.peers.clone();
    world
        .sim
        .block_on(&world.hosts[1], async move { peers.close().await });
    world.sim.run_for(MS * 100);
    let reported = |core: &Core| {
        core.log
            .with(|log| log.reaches.iter().map(|r| r.2).collect())
    };
    let reported: Vec<Reach> = reported(&local);
    assert_eq!(reported, [Reach::Connected, Reach::Lost, Reach::Connected]);
    assert_eq!(first.last_reach(0), Some(Reach::Connected));
    // The node returns with one core, and is found although frames go only to the other core.
    world.hosts[1].kill();
    world.until(MS * 10, || local.last_reach(1) == Some(Reach::Lost));
    let _first = world.start(me(1, 0));
    world.until(SECOND, || {
        let _ = send(&local, (1, 1), Lane::Urgent, 2, 10);
        local.last_reach(1) == Some(Reach::Connected)
    });
}

#[test]
fn silence_is_noticed_on_both_sides() {
    let world = World::new(1, 2);
    let local = world.start(me(0, 0));
    let other = world.start(me(1, 1));
    assert_eq!(send(&local, (1, 1), Lane::Bulk, 1, 10), Sent::Queued);
    world.until(SECOND, || !other.frames().is_empty());
    // An idle connection lives on.
    world.sim.run_for(SECOND * 60);
    assert_eq!(local.last_reach(1), Some(Reach::Connected));
    assert_eq!(local.log.with(|log| log.reaches.len()), 1);
    world.hosts[1].power_loss();
    world.until(SECOND * 3, || local.last_reach(1) == Some(Reach::Lost));
    let other = world.start(me(1, 1));
    assert_eq!(send(&other, (0, 0), Lane::Bulk, 2, 10), Sent::Queued);
    world.until(SECOND * 2, || !local.frames().is_empty());
    world.hosts[0].power_loss();
    world.until(SECOND * 3, || other.last_reach(0) == Some(Reach::Lost));
}

#[test]
fn an_end_that_is_closed_says_nothing_more/*>a_closed_endpoint_reports_nothing_more*/() {
    let world = World::new(1, 2);
    let local = world.start(me(0, 0));
    let other = world.start(me(1, 0));
    assert_eq!(send(&local, (1, 0), Lane::Urgent, 1, 10), Sent::Queued);
    assert_eq!(send(&local, (1, 1), Lane::Urgent, 1, 10), Sent::Queued);
    world.until(SECOND, || !other.frames().is_empty());
    let peers = local.peers.clone();
    let began = world.sim.now();
    world
        .sim
        .block_on(&world.hosts[0], async move { peers.close().await });
    assert!(world.sim.now().since(began) < MS * 10);
    assert_eq!(local.last_reach(1), Some(Reach::Connected));
    let closed = Sent::Dropped(corelog_peers::Dropped::Closed);
    assert_eq!(send(&local, (1, 0), Lane::Urgent, 1, 10), closed);
    world.until(MS * 10, || other.last_reach(0) == Some(Reach::Lost));
    let counts = local.peers.counts();
    assert_eq!(counts[0].0, NodeId(1));
    assert_eq!(
        (counts[0].1.sent_frames, counts[0].1.dropped_frames),
        (1, 2)
    );
}

#[test]
fn a_sender_learns_what_is_lost_although_the_node_is_there() {
    let world = World::new(3, 2);
    let local = world.start(me(0, 0));
    let first = world.start(me(1, 0));
    let second = world.start(me(1, 1));
    for core in [0, 1] {
        assert_eq!(send(&local, (1, core), Lane::Urgent, 1, 10), Sent::Queued);
    }
    world.until(SECOND, || {
        !first.frames().is_empty() && !second.frames().is_empty()
    });
    let peers = second.peers.clone();
    world
        .sim
        .block_on(&world.hosts[1], async move { peers.close().await });
    world.until(MS * 10, || local.log.with(|log| !log.lost.is_empty()));
    assert_eq!(local.last_reach(1), Some(Reach::Connected));
}

#[test]
fn a_node_that_was_never_there_is_no_node_that_can_be_reached() {
    let world = World::new(4, 3);
    let local = world.start(me(0, 0));
    // One machine refuses connections, and the other one doesn't respond.
    world.sim.links(|links| links.cut(0, 2));
    for node in [1, 2] {
        assert_eq!(send(&local, (node, 1), Lane::Urgent, 1, 10), Sent::Queued);
        assert_eq!(local.last_reach(node), None);
    }
    world.until(MS * 10, || local.last_reach(1) == Some(Reach::Lost));
    world.until(SECOND * 3, || local.last_reach(2) == Some(Reach::Lost));
}

#[test]
fn a_restart_is_noticed_although_the_node_was_always_there() {
    let world = World::new(5, 2);
    let with_process = |process| Me {
        process: [process; 3],
        ..me(1, 0)
    };
    let local = world.start(me(0, 0));
    let other = world.start(with_process(1));
    assert_eq!(send(&other, (0, 0), Lane::Urgent, 1, 10), Sent::Queued);
    world.until(SECOND, || !local.frames().is_empty());
    // The power loss closes no connection, and the machine is back before its silence is noticed.
    world.hosts[1].power_loss();
    let other = world.start(with_process(2));
    assert_eq!(send(&other, (0, 0), Lane::Urgent, 2, 10), Sent::Queued);
    world.until(SECOND, || !local.frames().is_empty());
    let reported: Vec<Reach> = local
        .log
        .with(|log| log.reaches.iter().map(|r| r.2).collect());
    assert_eq!(reported, [Reach::Connected, Reach::Lost, Reach::Connected]);
}

#[test]
fn each_address_of_a_node_is_tried_and_the_right_one_is_kept() {
    let world = World::new(11, 4);
    let local = world.start(me(0, 0));
    let other = world.start(me(3, 0));
    // Another node is at the first address, and nobody listens at the second one.
    let _wrong = world.start(me(1, 0));
    let address = |node| crate::world::place(NodeId(node)).address;
    let first = corelog_peers::Place {
        address: address(1),
        ..crate::world::place(NodeId(3))
    };
    local.peers
        .know_any_of(NodeId(3), first, vec![address(2), address(3)]);
    assert_eq!(send(&local, (3, 0), Lane::Urgent, 1, 10), Sent::Queued);
    world.until(SECOND, || local.last_reach(3) == Some(Reach::Connected));
    assert_eq!(send(&local, (3, 0), Lane::Bulk, 2, 10), Sent::Queued);
    world.until(SECOND, || other.frames().iter().any(|frame| number(frame) == 2));
}
