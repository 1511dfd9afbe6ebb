//! A node of this workload, and what the operator has set up on its machine.

use std::ops::Deref;
use std::time::Duration;

use corelog_base::{NodeId, Random};
use corelog_log::{JournalOptions, Options, ScrubOptions};
use corelog_rt::{Runtime, Shared, timeout};
use corelog_sim::Host;
use corelog_simkafka::{SimNode, Stage, on};

use super::topics::File;
use crate::cluster::node::Handle;
use crate::cluster::settings;
use crate::placement::small_options;

/// An answer that takes longer is not waited for.
pub(super) const PATIENCE: Duration = Duration::from_secs(3);
/// A stop that takes longer ends with a kill, as under systemd.
const STOP_WITHIN: Duration = Duration::from_secs(10);

pub(super) struct State {
    /// A timer starts the node only if this is what it was when the timer was set.
    pub turn: u64,
    /// How often its disk was replaced.
    pub disk: u64,
    /// Read at each start.
    pub file: File,
    pub cores: u16,
    pub skew_ms: i64,
    /// The operator has asked to remove it.
    pub may_leave: bool,
}

/// Clones are the same machine.
#[derive(Clone)]
pub(super) struct Machine {
    pub id: NodeId,
    node: SimNode,
    pub state: Shared<State>,
}

impl Deref for Machine {
    type Target = SimNode;

    fn deref(&self) -> &SimNode {
        &self.node
    }
}

fn log_options(random: &mut Random) -> Options {
    let small = small_options();
    let mut pick = |of: &[u64]| of[random.below(of.len() as u64) as usize];
    Options {
        journal: JournalOptions {
            files_max: 2,
            prewrite_bytes: 128 << 10,
            ..small.journal
        },
        tail_cache_bytes_max: pick(&[0, 128 << 10]),
        settle_bytes: pick(&[512, 512, 2 << 10, 32 << 10]),
        compaction_bytes_max: 1 << 20,
        scrub: ScrubOptions {
            every: Duration::from_secs(8),
            ..small.scrub
        },
        ..small
    }
}

impl Machine {
    /// The first hosts of a simulation are its machines: their indexes are the nodes' ids.
    pub(super) fn new(host: Host, cores: u16) -> Self {
        let state = State {
            turn: 0,
            disk: 0,
            file: File::Keeps,
            cores,
            skew_ms: 0,
            may_leave: false,
        };
        Self {
            id: NodeId(host.index() as i32),
            node: SimNode::new(host),
            state: Shared::new(state),
        }
    }

    /// Its data directory belongs to no cluster.
    pub(super) fn is_blank(&self) -> bool {
        self.stored("node.json").is_none()
    }

    pub(super) fn is_serving(&self) -> bool {
        self.stage() == Stage::Serving
    }

    /// Some of its replicas have lost their state, and don't have it again yet.
    pub(super) fn lacks_state(&self) -> bool {
        let lacks = |broker: &Handle| broker.stats().forgetful > 0;
        self.brokers().iter().any(lacks)
    }

    /// That of the first core, if clients are let in.
    pub(super) fn broker(&self) -> Option<Handle> {
        let first = self.brokers().into_iter().next();
        first.filter(|_| self.is_serving())
    }

    /// A client's call. None if the node doesn't serve, or doesn't answer within the limit.
    pub(super) async fn call<T: 'static, F: Future<Output = T> + 'static>(
        &self,
        client: &Runtime,
        limit: Duration,
        ask: impl FnOnce(Handle) -> F,
    ) -> Option<T> {
        let broker = self.broker()?;
        let answer = on(&broker.runtime().clone(), ask(broker));
        timeout(client, limit, answer).await.ok().flatten()
    }

    /// Its process ends, and the next one finds an empty disk.
    pub(super) fn wipe(&self) {
        self.kill();
        self.host.disk(|disk| disk.replace());
        self.state.with(|state| state.disk += 1);
    }

    /// By SIGTERM.
    pub(super) async fn stop(&self, driver: &Runtime) {
        let (life, end) = (self.life(), driver.now() + STOP_WITHIN);
        self.terminate();
        while self.is_running() && self.life() == life {
            match driver.now() < end {
                true => driver.sleep(Duration::from_millis(2)).await,
                false => self.kill(),
            }
        }
    }

    /// Starts the process, which names these machines.
    pub(super) fn start(&self, join: &[Machine]) {
        let (cores, file) = self.state.with(|state| {
            state.turn += 1;
            (state.cores, state.file.flags())
        });
        let place = settings::place(self, join.iter().map(Deref::deref));
        let log = log_options(&mut self.host.sim().fork_random());
        self.serve(&format!("{place} --cores {cores} {file}"), log);
    }
}
