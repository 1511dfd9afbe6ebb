//! What happens to the cluster while clients use it.

use std::time::Duration;

use corelog_base::Random;
use corelog_history::History;
use corelog_rt::local::Receiver;
use corelog_rt::{Runtime, Shared, oneshot};
use corelog_sim::{Simulated, Weather};

use super::node::Node;
use super::topics::{End, Topic, note_end};

/// What was done, in counts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Harm {
    pub kills: u32,
    pub power_losses: u32,
    pub cuts: u32,
    pub pauses: u32,
    pub stops: u32,
    /// Of wall clocks.
    pub jumps: u32,
    pub lost_disks: u32,
    pub flips: u32,
}

pub(super) struct Nemesis {
    pub rt: Runtime,
    pub nodes: Vec<Node>,
    pub random: Random,
    pub keeps_disks: bool,
    pub harm: Harm,
    pub rots: bool,
    /// So many nodes may lack what they have acknowledged at a time.
    pub wounded_max: usize,
    pub topics: Vec<Topic>,
    pub history: Shared<History>,
    /// Each tells when the stop of a node has ended.
    pub stops: Vec<Receiver<()>>,
}

impl Nemesis {
    /// Does harm until the time is up, then heals everything.
    pub(super) async fn rage(mut self, duration: Duration) -> Harm {
        let end = self.rt.now() + duration;
        while self.rt.now() < end {
            let ms = 50 + self.random.below(1500);
            self.rt.sleep(Duration::from_millis(ms)).await;
            match self.wounded_max < self.nodes.len() && self.random.chance(200) {
                true => self.leave_one().await,
                false => self.strike().await,
            }
            if self.rots {
                self.rot();
            }
        }
        self.heal();
        for stop in std::mem::take(&mut self.stops) {
            stop.await;
            self.start_all();
        }
        self.harm
    }

    /// One node alone has all that was acknowledged, and is away: of the others, some were cut off, and the
    /// rest has lost its power since. They have a majority.
    async fn leave_one(&mut self) {
        let count = self.nodes.len();
        let first = self.random.below(count as u64) as usize;
        let mut order = (first..count).chain(0..first);
        let cut_off: Vec<usize> = order.by_ref().take(self.wounded_max).collect();
        self.harm.cuts += 1;
        self.rt.sim().links(|links| links.split(count, &cut_off));
        let ms = 100 + self.random.below(2000);
        self.rt.sleep(Duration::from_millis(ms)).await;
        let left: Vec<Node> = order.map(|at| self.nodes[at].clone()).collect();
        if let [last, others @ ..] = &left[..] {
            self.harm.kills += 1;
            last.kill();
            for node in others {
                self.lose_power(node);
            }
        }
        self.rt.sim().links(|links| links.heal());
    }

    /// Flips one bit in some segments of the first node.
    fn rot(&mut self) {
        let (random, harm) = (&mut self.random, &mut self.harm);
        self.nodes[0].host.disk(|disk| {
            for (path, bytes) in disk.files() {
                let is_segment = path.extension().is_some_and(|extension| extension == "log");
                if is_segment && bytes > 0 && random.chance(200) {
                    let (position, bit) = (random.below(bytes), random.below(8));
                    disk.flip(&path, position, 1 << bit);
                    harm.flips += 1;
                }
            }
        });
    }

    fn some_node(&mut self) -> Node {
        let pick = self.random.below(self.nodes.len() as u64) as usize;
        self.nodes[pick].clone()
    }

    async fn strike(&mut self) {
        match self.random.below(16) {
            0..=1 => {
                let node = self.some_node();
                self.kill(&node);
            }
            2..=3 => {
                let node = self.some_node();
                self.lose_power(&node);
            }
            4 => {
                for node in self.nodes.clone() {
                    self.lose_power(&node);
                }
            }
            5 => self.split(),
            6 => self.rt.sim().links(|links| links.heal()),
            7 => self.change_weather(),
            8 => self.pause(),
            9 => {
                let node = self.some_node();
                let slowness = 1 + self.random.below(40) as u32;
                node.host.disk(|disk| disk.faults.slowness = slowness);
            }
            10 => {
                let node = self.some_node();
                self.stop(node).await;
            }
            11..=12 => {
                let node = self.some_node();
                self.set_clock(&node);
            }
            13 => {
                let node = self.some_node();
                self.lose_disk(&node);
            }
            _ => self.start_all(),
        }
    }

    /// In order. What is on its way gets its answer first. In a cluster the harm goes on meanwhile, because a node
    /// that hands over depends on the others.
    async fn stop(&mut self, node: Node) {
        if !node.may_stop() {
            return;
        }
        self.harm.stops += 1;
        let loses_power = self.random.chance(300);
        let cores = self.cores_of_next_start();
        let rt = self.rt.clone();
        let stopping = async move {
            if !node.stop(&rt).await {
                return;
            }
            if loses_power {
                node.host.power_loss();
            }
            if let Some(cores) = cores {
                node.start(cores, &rt);
            }
        };
        if self.nodes.len() == 1 {
            stopping.await;
            return self.note(End::Stop);
        }
        let (tx, rx) = oneshot();
        self.stops.push(rx);
        self.rt.spawn(async move {
            stopping.await;
            tx.send(()).expect("the nemesis waits for every stop");
        });
    }

    /// The wall clock jumps: by a little, or by weeks, as where a host has started without the time.
    fn set_clock(&mut self, node: &Node) {
        self.harm.jumps += 1;
        let day = 24 * 3_600_000;
        let most = [10_000, day / 24, 10 * day][self.random.below(3) as usize];
        let skew = self.random.below(2 * most as u64) as i64 - most;
        node.host.set_wall_skew(skew);
    }

    fn kill(&mut self, node: &Node) {
        if !node.is_member() {
            return;
        }
        self.harm.kills += 1;
        node.kill();
        self.note(End::Kill);
        self.start_later(node);
    }

    fn lose_power(&mut self, node: &Node) {
        if self.may_wound(node) {
            self.harm.power_losses += 1;
            node.lose_power();
            self.note(End::PowerLoss);
            self.start_later(node);
        }
    }

    fn may_wound(&self, node: &Node) -> bool {
        let others = self.nodes.iter().filter(|other| other.id != node.id);
        let wounded = others.filter(|other| other.is_wounded()).count();
        node.is_member() && wounded < self.wounded_max
    }

    /// What one of several nodes loses, others have.
    fn note(&self, end: End) {
        if self.nodes.len() == 1 {
            let now = self.rt.now();
            self.history
                .with(|history| note_end(&self.topics, end, now, history));
        }
    }

    /// Once in a run: what the others hold is all that there is until this node is whole again.
    fn lose_disk(&mut self, node: &Node) {
        let may = !self.keeps_disks && self.harm.lost_disks == 0 && self.nodes.len() > 2;
        if may && self.may_wound(node) {
            self.harm.lost_disks += 1;
            node.kill();
            node.replace_disk();
            self.start_later(node);
        }
    }

    fn start_later(&mut self, node: &Node) {
        if let Some(cores) = self.cores_of_next_start() {
            node.start(cores, &self.rt);
        }
    }

    /// Most nodes come back soon. None for a node that waits until all are started.
    fn cores_of_next_start(&mut self) -> Option<u16> {
        let is_soon = self.random.chance(700);
        is_soon.then(|| 1 + self.random.below(3) as u16)
    }

    fn start_all(&mut self) {
        for node in self.nodes.clone() {
            if !node.is_running() {
                let cores = 1 + self.random.below(3) as u16;
                node.start(cores, &self.rt);
            }
        }
    }

    fn split(&mut self) {
        self.harm.cuts += 1;
        let count = self.nodes.len();
        let side: Vec<usize> = (0..count).filter(|_| self.random.chance(400)).collect();
        let one_way = self.random.chance(300);
        let pair = (
            self.random.below(count as u64) as usize,
            self.random.below(count as u64) as usize,
        );
        if self.random.chance(300) {
            self.rt.sim().reset_streams(pair.0, pair.1);
            return;
        }
        self.rt.sim().links(|links| match one_way {
            true => links.cut(pair.0, pair.1),
            false => links.split(count, &side),
        });
    }

    fn change_weather(&mut self) {
        let random = &mut self.random;
        let weather = Weather {
            lost: [0, 10, 50, 200][random.below(4) as usize],
            doubled: [0, 10, 100][random.below(3) as usize],
            late: [0, 20, 100][random.below(3) as usize],
            delay_us_max: [300, 3_000, 30_000][random.below(3) as usize],
        };
        self.rt.sim().links(|links| links.weather = weather);
    }

    fn pause(&mut self) {
        self.harm.pauses += 1;
        let node = self.some_node();
        let ms = 100 + self.random.below(4000);
        node.host.pause(Duration::from_millis(ms));
    }

    fn heal(&mut self) {
        self.rt.sim().links(|links| {
            links.heal();
            links.weather = Weather::default();
        });
        for node in &self.nodes {
            node.host.disk(|disk| disk.faults.slowness = 1);
        }
        self.start_all();
    }
}
