//! A data directory proves its age to its peers.

use std::path::Path;

use corelog_base::CoreId;
use corelog_peers::{AgeKeeper, Me, Quorum};
use corelog_rt::{Runtime, Shared};

use crate::world::{Core, MS, SECOND, World, me, send};

const DIR: &str = "/data";
const FILE: &str = "/data/age";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    Compares,
    Current,
    Outdated,
    /// Found outdated while it ran.
    Overtaken,
}

struct Node {
    state: Shared<State>,
    keeper: Shared<Option<AgeKeeper>>,
}

/// Three nodes with one core each.
struct Three {
    world: World,
    nodes: [Option<Node>; 3],
    processes: u8,
}

impl Three {
    /// All have run for a while.
    fn new(seed: u64) -> Self {
        let mut three = Self {
            world: World::new(seed, 3),
            nodes: [None, None, None],
            processes: 0,
        };
        (0..3).for_each(|node| three.start(node));
        three.check([Some(State::Current); 3]);
        three
    }

    fn rt(&self, node: usize) -> Runtime {
        self.world.hosts[node].runtime(CoreId(0))
    }

    fn open(&mut self, node: usize) -> Core {
        self.processes += 1;
        self.world.open(Me {
            process: [self.processes; 3],
            ..me(node as i32, 0)
        })
    }

    fn start(&mut self, node: usize) {
        let core = self.open(node);
        let rt = self.rt(node);
        let state = Shared::new(State::Compares);
        let keeper = Shared::new(None);
        self.nodes[node] = Some(Node {
            state: state.clone(),
            keeper: keeper.clone(),
        });
        self.rt(node).spawn(async move {
            rt.create_dir_all(Path::new(DIR)).await.unwrap();
            rt.sync_dir(Path::new("/")).await.unwrap();
            let quorum = Quorum {
                voters: 3,
                is_voter: true,
            };
            let proven = AgeKeeper::prove(&core.peers, Path::new(DIR), quorum).await;
            let proven = proven.unwrap();
            keeper.with(|keeper| *keeper = Some(proven.clone()));
            let verdict = if proven.was_outdated() {
                State::Outdated
            } else {
                State::Current
            };
            state.with(|state| *state = verdict);
            core.attach();
            rt.spawn(talk(rt.clone(), core, node));
            assert!(proven.run().await);
            state.with(|state| *state = State::Overtaken);
        });
    }

    fn kill(&mut self, node: usize) {
        self.world.hosts[node].power_loss();
        self.nodes[node] = None;
    }

    fn keeper(&self, node: usize) -> AgeKeeper {
        let keeper = &self.nodes[node].as_ref().unwrap().keeper;
        keeper.with(|keeper| keeper.clone().unwrap())
    }

    fn block_on(&self, node: usize, work: impl Future<Output = ()> + 'static) {
        self.world.sim.block_on(&self.world.hosts[node], work);
    }

    fn backup(&self, node: usize) -> Vec<u8> {
        let file = self.world.hosts[node].disk(|disk| disk.peek(Path::new(FILE)));
        file.unwrap()
    }

    fn restore(&mut self, node: usize, backup: &[u8]) {
        self.kill(node);
        let written = self.rt(node).write_small(Path::new(FILE), backup.to_vec());
        self.block_on(node, async { written.await.unwrap() });
        self.start(node);
    }

    /// After more than two rises of the counters.
    #[track_caller]
    fn check(&self, expected: [Option<State>; 3]) {
        self.world.sim.run_for(12 * SECOND);
        let state = |node: &Option<Node>| Some(node.as_ref()?.state.with(|state| *state));
        assert_eq!(self.nodes.each_ref().map(state), expected);
    }
}

/// As a broker does, which always has something to say to all others.
async fn talk(rt: Runtime, core: Core, node: usize) {
    loop {
        for other in (0..3).filter(|other| *other != node as i32) {
            let _ = send(&core, (other, 0), corelog_peers::Lane::Urgent, 1, 1);
        }
        drop(core.frames());
        rt.sleep(100 * MS).await;
    }
}

const CURRENT: Option<State> = Some(State::Current);
const OUTDATED: Option<State> = Some(State::Outdated);

#[test]
fn no_loss_of_power_makes_a_directory_outdated() {
    for seed in 0..8 {
        let mut three = Three::new(seed);
        let mut random = corelog_base::Random::new(seed);
        for _ in 0..40 {
            let node = random.below(3) as usize;
            three.kill(node);
            three.start(node);
            let longest = [20, 6_000][random.below(2) as usize];
            three.world.sim.run_for(random.below(longest) as u32 * MS);
        }
        three.check([CURRENT; 3]);
    }
}

#[test]
fn a_backup_is_outdated_until_its_logs_say_so() {
    let mut three = Three::new(1);
    let backup = three.backup(0);
    three.check([CURRENT; 3]);
    // The peers remember it, and a start waits for one of them.
    (1..3).for_each(|node| three.kill(node));
    three.restore(0, &backup);
    three.check([Some(State::Compares), None, None]);
    assert_eq!(three.backup(0), backup, "it doesn't count on");
    three.start(1);
    three.check([OUTDATED, CURRENT, None]);
    three.kill(0);
    three.start(0);
    three.check([OUTDATED, CURRENT, None]);
    let keeper = three.keeper(0);
    three.block_on(0, async move { keeper.hand_to_logs().await });
    three.kill(0);
    three.start(0);
    three.start(2);
    three.check([CURRENT; 3]);
    three.restore(0, &backup);
    three.check([OUTDATED, CURRENT, CURRENT]);
}

#[test]
fn a_peer_that_returns_late_still_shows_a_backup_outdated() {
    let mut three = Three::new(2);
    three.kill(1);
    let backup = three.backup(0);
    three.check([CURRENT, None, CURRENT]);
    three.kill(2);
    three.restore(0, &backup);
    three.start(1);
    // It counts past what node 2 has heard.
    (0..3).for_each(|_| three.check([CURRENT, CURRENT, None]));
    three.start(2);
    three.check([Some(State::Overtaken), CURRENT, CURRENT]);
    three.kill(2);
    three.kill(0);
    three.start(0);
    three.check([OUTDATED, CURRENT, None]);
}

#[test]
fn backups_that_never_served_leave_the_real_directories_current() {
    let mut three = Three::new(6);
    let backups = [0, 1].map(|node| three.backup(node));
    three.check([CURRENT; 3]);
    (0..2).for_each(|node| three.kill(node));
    let real = [0, 1].map(|node| three.backup(node));
    (0..2).for_each(|node| three.restore(node, &backups[node]));
    three.check([OUTDATED, OUTDATED, CURRENT]);
    (0..2).for_each(|node| three.kill(node));
    (0..2).for_each(|node| three.restore(node, &real[node]));
    three.check([CURRENT; 3]);
}

#[test]
fn a_stop_outdates_the_copies_from_before_it() {
    let mut three = Three::new(3);
    let backup = three.backup(0);
    let keeper = three.keeper(0);
    three.block_on(0, async move { keeper.stop().await });
    three.restore(0, &backup);
    three.check([OUTDATED, CURRENT, CURRENT]);
}

#[test]
fn nodes_that_are_restored_together_go_on() {
    let mut three = Three::new(4);
    let backups = [0, 1, 2].map(|node| three.backup(node));
    three.check([CURRENT; 3]);
    (0..3).for_each(|node| three.kill(node));
    (0..3).for_each(|node| three.restore(node, &backups[node]));
    three.check([CURRENT; 3]);
}

#[test]
fn a_peer_without_a_counter_counts_for_the_quorum_and_is_told_none() {
    let mut three = Three::new(5);
    (0..3).for_each(|node| three.kill(node));
    let older = three.open(1);
    older.attach();
    three.start(0);
    three.check([CURRENT, None, None]);
    assert_eq!(older.log.with(|log| log.reaches.len()), 1);
    assert!(older.frames().len() > 100);
}
