//! The checker of commands: it asks any node at random moments, and takes the answers at their word.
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

const QUESTION_MS_MAX: u64 = 2_000;

const LOOK_EVERY: Duration = Duration::from_millis(100);

/// How often each answer was given.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Answers {
    pub healthy: u32,
    pub not_healthy: u32,
    pub may_stop: u32,
    pub may_not_stop: u32,
    /// The command has failed, or was interrupted.
    pub none: u32,
}

pub(super) struct Questions<'a> {
    pub(super) load: &'a Load,
    pub(super) victim: &'a Victim,
    pub(super) bed: &'a Testbed,
    pub(super) answers: Answers,
}

impl Questions<'_> {
    /// Asks and tests until the condition holds.
    pub(super) async fn work_until(&mut self, is_done: impl Fn() -> bool) {
        while !is_done() {
            let ms = self.bed.below(QUESTION_MS_MAX);
            self.load.cx.rt.sleep(Duration::from_millis(ms)).await;
            if self.bed.chance(500) {
                self.ask_health().await
            } else {
                self.ask_may_stop().await
            };
        }
    }

    /// An answer that is always "no" would be true, too. So a cluster without a fault must come to say "yes".
    pub(super) async fn wait_for_yes(&mut self) {
        let rt = self.load.cx.rt.clone();
        while !self.ask_health().await {
            rt.sleep(10 * LOOK_EVERY).await;
        }
        while !self.ask_may_stop().await {
            rt.sleep(10 * LOOK_EVERY).await;
        }
    }

    async fn ask_health(&mut self) -> bool {
        let cx = &self.load.cx;
        let asked = self.bed.any_node();
        let told = terminal(self.bed, asked).health().await;
        match self.hear(told).map(|health| health.is_healthy()) {
            Some(true) => self.answers.healthy += 1,
            Some(false) => {
                self.answers.not_healthy += 1;
                return false;
            }
            None => return false,
        }
        let said = self.note(asked, "that the cluster is healthy");
        for key in cx.all_keys() {
            let offset = self.load.visit(key).await;
            let replicas = replicas(asked, self.load, key);
            assert!(
                replicas.len() >= BOUNDED_REPLICAS,
                "{said}, and {key:?} lacks a replica"
            );
            for node in replicas {
                let arrival = timeout(&cx.rt, PAUSE_MAX, self.arrival(&node, key, offset)).await;
                assert!(
                    arrival.is_ok(),
                    "{said}, and node {} doesn't get {key:?}",
                    node.id
                );
            }
        }
        true
    }

    async fn ask_may_stop(&mut self) -> bool {
        let cx = &self.load.cx;
        let asked = self.bed.any_node();
        let node = self.bed.any_node();
        let told = terminal(self.bed, asked).may_stop(node.id).await;
        match self
            .hear(told)
            .map(|may| may.expect("corelog gives a verdict"))
        {
            Some(true) => self.answers.may_stop += 1,
            Some(false) => {
                self.answers.may_not_stop += 1;
                return false;
            }
            None => return false,
        }
        // A victim that is stopped often would have another fault than the one that is to be tested.
        let is_victim = self.victim.is(node);
        if !node.is_running() || is_victim && self.bed.chance(800) {
            return true;
        }
        self.note(asked, &format!("that node {} may stop", node.id));
        if self.victim.has_bad_disk(node) || self.bed.chance(300) || !node.stop(&cx.rt).await {
            node.kill();
        }
        for key in cx.all_keys() {
            self.load.visit(key).await;
        }
        node.restart(&cx.rt);
        true
    }

    fn hear<T>(&mut self, told: Result<T, String>) -> Option<T> {
        self.answers.none += u32::from(told.is_err());
        told.ok()
    }

    /// Puts an answer into the story, and gives it in words.
    fn note(&self, asked: &Node, what: &str) -> String {
        let now = self.load.cx.rt.now().0 as f64 / 1e9;
        let said = format!("node {} says at {now:.1} s {what}", asked.id);
        self.bed.tell(&said);
        said
    }

    /// Waits until a node's replica has the record at this offset, or has had it.
    async fn arrival(&self, node: &Node, key: Key, offset: Offset) {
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
            let ask = |broker: Handle| async move { broker.fetch(request).await };
            let told = node.call(&cx.rt, PAUSE_MAX, ask).await;
            match told.and_then(|mut all| all.pop()) {
                Some(Ok(fetched)) if fetched.high_watermark > offset => return,
                Some(Err(Error::OffsetOutOfRange { start, .. })) if start > offset => return,
                _ => cx.rt.sleep(LOOK_EVERY).await,
            }
        }
    }
}

/// The nodes that have a partition, by the metadata of this node.
fn replicas(of: &Node, load: &Load, key: Key) -> Vec<Node> {
    let key = load.cx.keys[key.0 as usize];
    // One core may answer while another one still starts.
    let broker = of
        .brokers()
        .into_iter()
        .next()
        .expect("it has just answered");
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
