//! What must hold once the cluster is healed and nobody writes any more.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_broker::PartitionKey;
use corelog_history::check;
use corelog_history::{Action, History, Key, Outcome, Process, Value, View};
use corelog_rt::{Shared, timeout};

use super::client::{self, Context};
use super::node::{Handle, Node};
use super::run::{Cluster, HEALED_WITHIN};
use super::short_lived::Passed;

/// Enough to see a pattern.
const ANOMALIES_TOLD: usize = 8;

impl Cluster {
    pub(super) async fn judge(&mut self, cx: &Context, are_shared: bool) {
        self.read_all(cx).await;
        self.note_retention(cx).await;
        if are_shared {
            self.check_shared(cx);
        }
        check_history(&cx.history);
        for node in &self.nodes {
            let hearing = node.hears_that_all_is_well(&self.rt);
            let is_well = timeout(&self.rt, HEALED_WITHIN, hearing).await.is_ok();
            assert!(is_well, "node {} hears of {:?}", node.id, node.health());
            let sharing = timeout(&self.rt, HEALED_WITHIN, self.shares_image(node)).await;
            assert!(sharing.is_ok(), "node {} has several images", node.id);
        }
        if cx.rots {
            let mending = self.nodes[0].is_mended(&self.rt);
            let is_mended = timeout(&self.rt, HEALED_WITHIN, mending).await.is_ok();
            assert!(is_mended, "what nobody reads stays damaged");
        }
    }

    pub(super) async fn judge_passed(&mut self, passed: &Passed) {
        self.read_all(&passed.cx).await;
        check_history(&passed.cx.history);
        let first = passed.first_offsets();
        let is_new = first.iter().all(|offset| *offset == 0);
        assert!(is_new, "the records of a new topic begin at {first:?}");
        let going = timeout(&self.rt, HEALED_WITHIN, passed.gone_from(&self.nodes));
        assert!(going.await.is_ok(), "files of deleted topics are left");
    }

    /// Everything that there is, through leaders that are where they should be.
    async fn read_all(&mut self, cx: &Context) {
        let returning = self.led_as_preferred(&cx.keys);
        let returned = timeout(&self.rt, HEALED_WITHIN, returning).await;
        let health = self.witness().health();
        assert!(returned.is_ok(), "leaders stay where they are: {health:?}");
        for key in cx.all_keys() {
            for view in [View::All, View::Committed] {
                let reading = client::read_all(cx, key, view, &mut self.random);
                let ended = timeout(&self.rt, HEALED_WITHIN, reading).await;
                assert!(ended.is_ok(), "{key:?} is not read after healing: {view:?}");
            }
        }
    }

    /// Tells the checker what retention has deleted. Called after the final reads.
    async fn note_retention(&mut self, cx: &Context) {
        let keys = cx.all_keys().into_iter().zip(&cx.topics);
        for (key, _) in keys.filter(|(_, topic)| topic.bound.is_some() && !topic.is_compacted) {
            let before = loop {
                match client::log_start(cx, key, &mut self.random).await {
                    Some(start) => break start,
                    None => self.rt.sleep(Duration::from_millis(10)).await,
                }
            };
            let trim = cx.invoke(Process(u32::MAX), Action::Trim { key, before });
            cx.complete(trim, Outcome::Done);
        }
    }

    /// Waits until all cores of a node look at the same image of the metadata in memory. A new one may be on its way.
    async fn shares_image(&self, node: &Node) {
        let address = |broker: &Handle| broker.image(|image| std::ptr::from_ref(image).addr());
        let differ = |pair: &[Handle]| address(&pair[0]) != address(&pair[1]);
        while node.brokers().windows(2).any(differ) {
            self.rt.sleep(Duration::from_millis(10)).await;
        }
    }

    /// Some node that is a member.
    fn witness(&self) -> &Node {
        let mut members = self.nodes.iter().filter(|node| node.is_member());
        members.next().expect("somebody stays")
    }

    /// Waits until every partition is led by its first copy.
    async fn led_as_preferred(&self, keys: &[PartitionKey]) {
        let is_led = |key: &PartitionKey| {
            let broker = self.witness().broker(0);
            broker.is_some_and(|broker| {
                let preferred = broker.image(|image| {
                    let partition = image.topic(key.topic)?.partition(key.partition)?;
                    partition.replicas.first().map(|replica| replica.node)
                });
                preferred.is_some() && broker.leadership(*key).leader == preferred
            })
        };
        while !keys.iter().all(is_led) {
            self.rt.sleep(Duration::from_millis(100)).await;
        }
    }

    /// Every record that is there was given to some member of the share group.
    fn check_shared(&self, cx: &Context) {
        for key in cx.all_keys().into_iter().filter(|key| cx.keeps(*key)) {
            let last = |view| cx.history.with(|history| last_read(history, key, view));
            // Each copy is compacted by itself. So the group may have read a copy that had lost a replaced or aborted
            // record, and the last read another copy that still has it.
            let owed = if cx.is_compacted(key) && self.nodes.len() > 1 {
                latest_of_keys(last(View::Committed))
            } else {
                last(View::All)
            };
            let is_missing = |offset: &i64| {
                !self
                    .deliveries
                    .with(|deliveries| deliveries.was_delivered(key, *offset))
            };
            let offsets = owed.into_iter().map(|(offset, _)| offset);
            let missing: Vec<i64> = offsets.filter(is_missing).collect();
            assert!(
                missing.is_empty(),
                "{key:?}: nobody of the share group got {missing:?}"
            );
        }
    }
}

/// The records of a partition in the end, with their offsets.
fn last_read(history: &History, key: Key, view: View) -> Vec<(i64, Value)> {
    let mut all = history.operations().iter();
    let read = all.rfind(|operation| operation.action == Action::FinalRead { key, view });
    match read.and_then(|read| read.completed.as_ref()) {
        Some((_, Outcome::Read { records })) => records.clone(),
        _ => panic!("{key:?} was not read in the end"),
    }
}

/// The records that no compaction removes.
fn latest_of_keys(records: Vec<(i64, Value)>) -> Vec<(i64, Value)> {
    let keyed = records
        .into_iter()
        .map(|record| (record.1.record_key(), record));
    keyed.collect::<BTreeMap<_, _>>().into_values().collect()
}

/// # Panics
/// With the first anomalies, if there are some.
fn check_history(history: &Shared<History>) {
    history.with(|history| {
        let anomalies = check(history);
        if anomalies.is_empty() {
            return;
        }
        if let Ok(path) = std::env::var("CORELOG_SIM_HISTORY") {
            std::fs::write(path, history.to_string()).expect("write the history");
        }
        let told = anomalies.iter().take(ANOMALIES_TOLD);
        let lines: Vec<String> = told.map(ToString::to_string).collect();
        panic!("{}", lines.join("\n"));
    });
}
