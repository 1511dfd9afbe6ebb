//! Runs `cluster health` and `cluster may-stop` against random nodes at random moments, and
//! verifies each positive verdict.
//!
//! - "Healthy": every partition takes a record, and each of its replicas gets that record.
//! - "May stop": the node is stopped, and every partition and coordinator goes on without it.

use std::time::Duration;

use corelog_base::Offset;
use corelog_broker::{Error, FetchPart, FetchRequest, Isolation, Source};
use corelog_history::Key;
use corelog_rt::timeout;

use super::client::PAUSE_MAX;
use super::load::Load;
use super::victim::Victim;
use crate::cluster::node::{Handle, Node};
use crate::cluster::operator::terminal;
use crate::cluster::testbed::Testbed;
use crate::cluster::topics::BOUNDED_REPLICAS;

/// The longest pause between two commands.
const QUESTION_MS_MAX/*>COMMAND_PAUSE_MS_MAX*/: u64 = 2_000;

/// The pause between two fetches while the checker waits for a replica to receive a record.
const LOOK_EVERY/*>POLL_INTERVAL*/: Duration = Duration::from_millis(100);

/// Counts how often `cluster health` and `cluster may-stop` returned each verdict.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Answers/*>HealthVerdictCounts*/ {
    pub healthy: u32,
    pub not_healthy: u32,
    pub may_stop: u32,
    pub may_not_stop: u32,
    /// The number of commands that failed or were interrupted, and so returned no verdict.
    pub none/*>failed*/: u32,
}

/// Runs `cluster health` and `cluster may-stop`, and verifies that their verdicts are true.
pub(super) struct Questions/*>HealthChecker*/<'a> {
    pub(super) load: &'a Load,
    pub(super) victim: &'a Victim,
    pub(super) bed: &'a Testbed,
    pub(super) answers/*>verdicts*/: Answers,
}

impl Questions<'_> {
    /// Runs and verifies one of the two commands after each random pause, until `is_done` returns
    /// true.
    pub(super) async fn work_until/*>check_until*/(&mut self, is_done: impl Fn() -> bool) {
        while !is_done() {
            let pause_ms = self.bed.below(QUESTION_MS_MAX);
            self.load.cx.rt.sleep(Duration::from_millis(pause_ms)).await;
            if self.bed.chance(500) {
                self.ask_health().await;
            } else {
                self.ask_may_stop().await;
            }
        }
    }

    /// Repeats each command until its verdict is positive.
    ///
    /// Only positive verdicts are verified, so a command that never returns one would otherwise
    /// pass.
    pub(super) async fn wait_for_yes/*>wait_for_positive_verdicts*/(&mut self) {
        let rt = self.load.cx.rt.clone();
        while !self.ask_health().await {
            rt.sleep(10 * LOOK_EVERY).await;
        }
        while !self.ask_may_stop().await {
            rt.sleep(10 * LOOK_EVERY).await;
        }
    }

    /// Runs `cluster health` against a random node, and returns whether it reports a healthy
    /// cluster.
    ///
    /// # Panics
    /// If it does, and a partition lacks a replica or a new record doesn't reach each replica.
    async fn ask_health/*>check_health*/(&mut self) -> bool {
        let cx = &self.load.cx;
        let queried_node = self.bed.any_node();
        let result = terminal(self.bed, queried_node).health().await;
        match self.hear(result).map(|health| health.is_healthy()) {
            Some(true) => self.answers.healthy += 1,
            Some(false) => {
                self.answers.not_healthy += 1;
                return false;
            }
            None => return false,
        }
        let claim = self.note(queried_node, "that the cluster is healthy");
        for key in cx.all_keys() {
            let offset = self.load.visit(key).await;
            let replicas = replicas(queried_node, self.load, key);
            assert!(
                replicas.len() >= BOUNDED_REPLICAS,
                "{claim}, and {key:?} lacks a replica"
            );
            for node in replicas {
                let arrival = timeout(&cx.rt, PAUSE_MAX, self.arrival(&node, key, offset)).await;
                assert!(
                    arrival.is_ok(),
                    "{claim}, and node {} doesn't get {key:?}",
                    node.id
                );
            }
        }
        true
    }

    /// Runs `cluster may-stop` for a random node, and returns whether the node may stop.
    ///
    /// If it may, this usually stops the node, checks that each partition still serves a new
    /// client, and restarts the node.
    async fn ask_may_stop/*>check_may_stop*/(&mut self) -> bool {
        let cx = &self.load.cx;
        let queried_node = self.bed.any_node();
        let node = self.bed.any_node();
        let result = terminal(self.bed, queried_node).may_stop(node.id).await;
        match self
            .hear(result)
            .map(|verdict| verdict.expect("corelog gives a verdict"))
        {
            Some(true) => self.answers.may_stop += 1,
            Some(false) => {
                self.answers.may_not_stop += 1;
                return false;
            }
            None => return false,
        }
        // Mostly leave the victim running. Frequent stops would replace the fault under test.
        let is_victim = self.victim.is(node);
        if !node.is_running() || is_victim && self.bed.chance(800) {
            return true;
        }
        self.note(queried_node, &format!("that node {} may stop", node.id));
        if self.victim.has_bad_disk(node) || self.bed.chance(300) || !node.stop(&cx.rt).await {
            node.kill();
        }
        for key in cx.all_keys() {
            self.load.visit(key).await;
        }
        node.restart(&cx.rt);
        true
    }

    /// Returns the output of a command that succeeded, and counts one that failed.
    fn hear/*>count_if_failed*/<T>(&mut self, result: Result<T, String>) -> Option<T> {
        self.answers.none += u32::from(result.is_err());
        result.ok()
    }

    /// Adds a node's verdict to the run's event log, and returns the text for use in assertions.
    fn note/*>log_verdict*/(&self, queried_node: &Node, verdict: &str) -> String {
        let seconds = self.load.cx.rt.now().0 as f64 / 1e9;
        let message = format!("node {} reports at {seconds:.1} s {verdict}", queried_node.id);
        self.bed.tell(&message);
        message
    }

    /// Waits until the high watermark or the log start of a node's replica has passed `offset`.
    async fn arrival/*>wait_for_record*/(&self, node: &Node, key: Key, offset: Offset) {
        let cx = &self.load.cx;
        loop {
            let part = FetchPart {
                key: cx.keys[key.0 as usize],
                offset,
                leader_epoch: None,
                bytes_max: 1,
            };
            let request = FetchRequest {
                source: Source::AnyCopy,
                isolation: Isolation::Uncommitted,
                wait_max: Duration::ZERO,
                bytes_min: 0,
                bytes_max: 1,
                parts: vec![part],
            };
            let fetch = |broker: Handle| async move { broker.fetch(request).await };
            let response = node.call(&cx.rt, PAUSE_MAX, fetch).await;
            match response.and_then(|mut results| results.pop()) {
                Some(Ok(fetched)) if fetched.high_watermark > offset => return,
                Some(Err(Error::OffsetOutOfRange { start, .. })) if start > offset => return,
                _ => cx.rt.sleep(LOOK_EVERY).await,
            }
        }
    }
}

/// Returns the nodes that have a replica of a partition, according to the metadata of
/// `queried_node`.
fn replicas/*>replica_nodes*/(queried_node: &Node, load: &Load, key: Key) -> Vec<Node> {
    let key = load.cx.keys[key.0 as usize];
    // One core may respond while another one is still starting.
    let broker = queried_node
        .brokers()
        .into_iter()
        .next()
        .expect("the node has just responded");
    broker.image(|image| {
        let partition = image
            .topic(key.topic)
            .and_then(|topic| topic.partition(key.partition));
        let replicas = partition
            .into_iter()
            .flat_map(|partition| &partition.replicas);
        let node = |id: i32| load.cx.nodes[id as usize].clone();
        replicas.map(|replica| node(replica.node.0)).collect()
    })
}
