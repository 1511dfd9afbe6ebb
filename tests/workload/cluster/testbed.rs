//! What the nemesis, the operator and a workload's checker share: the nodes, chance, and the story of what was done.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::rc::Rc;
use std::time::Duration;

use corelog_base::{CoreId, NodeId, Random};
use corelog_rt::{Runtime, Shared};
use corelog_sim::{Links, Sim, Simulated};

use super::node::Node;
use crate::seeds::text;

/// What the nemesis has done, in counts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Harm {
    pub kills: u32,
    pub power_losses: u32,
    /// Kills and power losses that left a majority of the nodes down, or waiting for a repair.
    pub majority_crashes: u32,
    pub cuts: u32,
    pub pauses: u32,
    pub stops: u32,
    /// Of wall clocks.
    pub jumps: u32,
    pub lost_disks: u32,
    pub flips: u32,
}

/// Clones share everything.
#[derive(Clone)]
pub(super) struct Testbed {
    /// Of the machine of clients and commands, which no fault reaches.
    pub rt: Runtime,
    pub nodes: Rc<[Node]>,
    pub harm: Shared<Harm>,
    random: Shared<Random>,
    story: Shared<Vec<String>>,
    verdicts: Shared<Vec<String>>,
}

impl Testbed {
    pub(super) fn new(sim: &Sim, nodes: Vec<Node>) -> Self {
        let driver = sim.add_host();
        sim.links(|links| links.shelter(driver.index()));
        Self {
            rt: driver.runtime(CoreId(0)),
            nodes: nodes.into(),
            harm: Shared::new(Harm::default()),
            random: Shared::new(sim.fork_random()),
            story: Shared::new(Vec::new()),
            verdicts: Shared::new(Vec::new()),
        }
    }

    /// Runs a workload to its end, and shuts the simulation down.
    ///
    /// # Panics
    /// With one line per verdict, an empty line, and the story.
    pub(super) fn run<T: 'static>(&self, workload: impl Future<Output = T> + 'static) -> T {
        let sim = self.rt.sim();
        let ended = catch_unwind(AssertUnwindSafe(|| sim.block_on(&self.rt.host(), workload)));
        let ended = ended.map_err(|panic| self.fail(text(panic)));
        // After a panic, a task may be in a state in which it can't be dropped.
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| sim.shut_down()))
            && ended.is_ok()
        {
            self.fail(text(panic));
        }
        let lines = |of: &Shared<Vec<String>>| of.with(|lines| lines.join("\n"));
        let verdicts = lines(&self.verdicts);
        let story = lines(&self.story);

        match ended {
            Ok(report) if verdicts.is_empty() => report,
            _ => resume_unwind(Box::new(format!("{verdicts}\n\n{story}"))),
        }
    }

    /// The seed fails, and goes on. So a frequent fault hides no other one.
    pub(super) fn fail(&self, verdict: String) {
        self.tell("FAILS");
        self.verdicts.with(|verdicts| {
            if !verdicts.contains(&verdict) {
                verdicts.push(verdict);
            }
        });
    }

    pub(super) fn tell(&self, what: impl AsRef<str>) {
        let what = what.as_ref();
        let seconds = self.rt.now().0 as f64 / 1e9;
        tracing::info!("==== {what}");
        self.story
            .with(|story| story.push(format!("{seconds:8.3} {what}")));
    }

    pub(super) fn below(&self, bound: u64) -> u64 {
        self.random.with(|random| random.below(bound))
    }

    pub(super) fn chance(&self, per_mille: u64) -> bool {
        self.random.with(|random| random.chance(per_mille))
    }

    pub(super) fn pick<T: Clone>(&self, of: &[T]) -> Option<T> {
        let count = of.len() as u64;
        (count > 0).then(|| of[self.below(count) as usize].clone())
    }

    pub(super) fn one_of<T: Copy, const N: usize>(&self, of: [T; N]) -> T {
        of[self.below(N as u64) as usize]
    }

    /// Up to `ms_max`. Each power of ten is as likely, because some states last a millisecond and others for seconds.
    pub(super) fn any_time(&self, ms_max: u64) -> Duration {
        let most = (ms_max * 1000) >> self.below(10);
        Duration::from_micros(most / 2 + self.below(most / 2 + 1))
    }

    pub(super) async fn sleep_ms(&self, ms: u64) {
        self.rt.sleep(Duration::from_millis(ms)).await;
    }

    pub(super) fn later(&self, after: Duration, what: impl FnOnce(&Self) + 'static) {
        let bed = self.clone();
        self.rt.spawn(async move {
            bed.rt.sleep(after).await;
            what(&bed);
        });
    }

    /// False if the time is over first.
    pub(super) async fn wait_until(&self, limit: Duration, holds: impl Fn() -> bool) -> bool {
        let end = self.rt.now() + limit;
        let mut pause_ms = 1;
        while !holds() {
            if self.rt.now() >= end {
                return false;
            }
            self.sleep_ms(1 + pause_ms / 20).await;
            pause_ms += 1;
        }
        true
    }

    pub(super) fn links<O>(&self, change: impl FnOnce(&mut Links) -> O) -> O {
        self.rt.sim().links(change)
    }

    pub(super) fn node(&self, id: NodeId) -> &Node {
        &self.nodes[id.0 as usize]
    }

    pub(super) fn any_node(&self) -> &Node {
        &self.nodes[self.below(self.nodes.len() as u64) as usize]
    }

    pub(super) fn nodes_that(&self, matches: impl Fn(&Node) -> bool) -> Vec<Node> {
        self.nodes
            .iter()
            .filter(|node| matches(node))
            .cloned()
            .collect()
    }

    pub(super) fn others(&self, than: &Node) -> Vec<Node> {
        self.nodes_that(|node| node.id != than.id)
    }

    pub(super) fn any_serving(&self) -> Option<Node> {
        self.pick(&self.nodes_that(Node::is_serving))
    }
}
