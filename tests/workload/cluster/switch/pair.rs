//! The two clusters, the process `mirror run`, and their faults.
//!
//! Fault model: nodes are killed, lose their power, or are cut off from other nodes or from the
//! mirror's machine, for a few seconds. `mirror run` is killed. Disks keep what was flushed, and
//! clients reach each node that runs.

use std::time::Duration;

use corelog_base::{CoreId, Monotonic};
use corelog_rt::{Runtime, Task};
use corelog_sim::{Sim, Simulated};
use corelog_simkafka::{Admin, AdminRequest, ClusterView, MirrorCommands};

use super::ledger::{GROUPS, PATTERN};
use crate::cluster::nemesis::{self, Fault};
use crate::cluster::node::Node;
use crate::cluster::settings;
use crate::cluster::testbed::Testbed;

/// The time in which a cluster must serve a client. It spans the faults that are under way.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);
pub(super) const RETRY_PAUSE_MS: u64 = 250;

/// A cluster by its name in `mirror run`. The names stay after a switch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Side {
    Source,
    Destination,
}

pub(super) struct Pair {
    pub bed: Testbed,
    pub commands: MirrorCommands,
    /// The machine of `mirror run` and of the switches.
    pub mirror_rt: Runtime,
    /// The cluster that clients write to.
    pub primary: Side,
    /// The source stays down, and has been failed over.
    is_source_lost: bool,
    nodes: [Vec<Node>; 2],
    admins: [Admin; 2],
    mirror: Option<Task<()>>,
    /// When the last fault ends, or has ended.
    faults_end: Option<Monotonic>,
}

impl Side {
    pub(super) fn other(self) -> Self {
        match self {
            Self::Source => Self::Destination,
            Self::Destination => Self::Source,
        }
    }
}

impl Pair {
    pub(super) fn draw(sim: &Sim) -> Self {
        let mut random = sim.fork_random();
        let counts = match random.below(30) {
            0 => [3, 3],
            1 => [3, 1],
            2 => [1, 3],
            _ => [1, 1],
        };
        // Retention and compaction act within seconds.
        let file = [
            ("log.retention.check.interval.ms", "1000"),
            ("log.cleaner.backoff.ms", "0"),
            ("offsets.topic.num.partitions", "1"),
            ("transaction.state.log.num.partitions", "1"),
        ];
        let nodes = counts.map(|count| {
            Vec::from_iter((0..count).map(|_| {
                let mut node = Node::guarded(sim.add_host(), count, settings::flags(file.iter()));
                node.log = Some(corelog_log::Options {
                    scrub: corelog_log::ScrubOptions::default(),
                    ..settings::eager_log(&mut random)
                });
                node
            }))
        });
        let bed = Testbed::new(sim, nodes.concat());
        let addresses = nodes
            .each_ref()
            .map(|nodes| Vec::from_iter(nodes.iter().map(|node| node.address())));
        let admins = addresses
            .clone()
            .map(|addresses| Admin::new(&bed.rt, addresses));
        let [source, destination] = addresses;
        let follow_deletes = bed.chance(400);
        bed.tell(format!(
            "{counts:?} nodes, --follow-deletes is {follow_deletes}"
        ));
        Self {
            commands: MirrorCommands {
                source,
                destination,
                patterns: vec![PATTERN.into()],
                follow_deletes,
            },
            mirror_rt: sim.add_host().runtime(CoreId(0)),
            primary: Side::Source,
            is_source_lost: false,
            mirror: None,
            faults_end: None,
            bed,
            nodes,
            admins,
        }
    }

    pub(super) async fn form(&self) {
        for nodes in &self.nodes {
            for node in nodes {
                node.join(nodes);
                node.restart(&self.bed.rt);
            }
        }
        self.outlast_faults().await;
        // The controller raises the feature level once all nodes have registered.
        self.bed.sleep_ms(300).await;
    }

    pub(super) fn nodes(&self, side: Side) -> &[Node] {
        &self.nodes[side as usize]
    }

    /// The cluster that is not the primary, unless it is lost.
    pub(super) fn standby(&self) -> Option<Side> {
        (!self.is_source_lost).then(|| self.primary.other())
    }

    /// Repeats the request until it succeeds.
    pub(super) async fn send(&mut self, side: Side, request: AdminRequest) {
        self.bed.tell(format!("{side:?}: {request:?}"));
        let deadline = self.bed.rt.now() + PATIENCE;
        while let Err(error) = self.admins[side as usize].send(request.clone()).await {
            assert!(
                self.bed.rt.now() < deadline,
                "unavailable: {side:?}: {error}"
            );
            self.bed.sleep_ms(RETRY_PAUSE_MS).await;
        }
    }

    pub(super) async fn view(&mut self, side: Side) -> ClusterView {
        let deadline = self.bed.rt.now() + PATIENCE;
        loop {
            match self.admins[side as usize].view(&GROUPS).await {
                Ok(view) => return view,
                Err(error) => assert!(
                    self.bed.rt.now() < deadline,
                    "unavailable: {side:?}: {error}"
                ),
            }
            self.bed.sleep_ms(RETRY_PAUSE_MS).await;
        }
    }

    /// Starts `mirror run` unless it runs. It is restarted after an exit, as systemd does.
    pub(super) fn start_mirror(&mut self) {
        if self.mirror.is_some() {
            return;
        }
        self.bed.tell("start the mirror");
        let bed = self.bed.clone();
        let commands = self.commands.clone();
        self.mirror = Some(Task::spawn(&self.mirror_rt, async move |rt| {
            loop {
                let exit = commands.run(rt).await;
                bed.tell(format!("the mirror exits: {exit:?}"));
                rt.sleep(Duration::from_secs(2)).await;
            }
        }));
    }

    pub(super) fn kill_mirror(&mut self) {
        if self.mirror.take().is_some() {
            self.bed.tell("kill the mirror");
        }
    }

    /// Begins a fault of one node, which ends by itself.
    pub(super) fn harm_node(&mut self) {
        let bed = &self.bed;
        let Some(node) = bed.any_serving() else {
            return;
        };
        let duration = Duration::from_millis(bed.below(4000));
        self.faults_end = self.faults_end.max(Some(bed.rt.now() + duration));
        let fault = bed.one_of([Fault::Kill, Fault::PowerLoss, Fault::CutOff]);
        nemesis::inflict(&bed, &node, fault);
        if fault != Fault::CutOff {
            let turn = node.setup.with(|setup| setup.turn);
            return bed.later(duration, move |bed| {
                if node.setup.with(|setup| setup.turn) == turn {
                    bed.tell(format!("start {}", node.id));
                    node.restart(&bed.rt);
                }
            });
        }
        let own = node.host.index();
        let mirror = self.mirror_rt.host().index();
        for (from, to) in [(own, mirror), (mirror, own)] {
            if bed.chance(600) {
                bed.tell(format!("cut {from} from {to}; the mirror is {mirror}"));
                bed.links(|links| links.cut(from, to));
            }
        }
        bed.later(duration, nemesis::heal_links);
    }

    /// Whether a fault lasts, or has ended less than this time ago.
    pub(super) fn has_faults_within(&self, time: Duration) -> bool {
        self.faults_end
            .is_some_and(|end| end + time > self.bed.rt.now())
    }

    /// Waits until all nodes of the primary have the same topics, so that any of them may answer.
    pub(super) async fn await_metadata(&self) {
        let topics = |node: &Node| {
            Some(
                node.broker(0)?
                    .image(|image| image.topics().cloned().collect::<Vec<_>>()),
            )
        };
        let nodes = self.nodes(self.primary);
        let agree = || {
            nodes
                .iter()
                .all(|node| topics(node).is_some() && topics(node) == topics(&nodes[0]))
        };
        assert!(
            self.bed.wait_until(PATIENCE, agree).await,
            "unavailable: a node lacks metadata"
        );
    }

    /// Waits until the faults have ended, and all nodes that run serve.
    pub(super) async fn outlast_faults(&self) {
        let is_over = || {
            !self.has_faults_within(Duration::ZERO)
                && self
                    .bed
                    .nodes_that(|node| node.is_running() && !node.is_serving())
                    .is_empty()
        };
        assert!(
            self.bed.wait_until(PATIENCE, is_over).await,
            "unavailable: a node does not start"
        );
    }

    pub(super) fn lose_source(&mut self) {
        self.is_source_lost = true;
        let fault = self.bed.one_of([Fault::Kill, Fault::PowerLoss]);
        for node in self.nodes(Side::Source) {
            nemesis::inflict(&&self.bed, node, fault);
            node.keep_down();
        }
    }

    pub(super) fn restore_source(&mut self) {
        self.bed.tell("the source returns");
        self.is_source_lost = false;
        self.faults_end = self.faults_end.max(Some(self.bed.rt.now()));
        for node in self.nodes(Side::Source) {
            node.restart(&self.bed.rt);
        }
    }
}
