//! Runs switches as the manual says, and has the primary checked before and after each.

use std::mem;
use std::time::Duration;

use corelog_mirror::{DifferenceKind, Severity};
use corelog_rt::{Shared, Task, timeout};
use corelog_simkafka::{AdminRequest, ClusterView, Switch, SwitchOutput};

use super::checker::{Anomaly, anomalies};
use super::ledger::{GROUPS, TOPICS};
use super::pair::Side;
use super::producer;
use super::steps::{Scene, Step};

/// A healthy pair switches within this time. After a fault, a request of the mirror may take 30 s
/// to time out, and a partition may wait as long for its last holder.
const SWITCHES_WITHIN: Duration = Duration::from_secs(90);
/// Time for the mirror to find a new topic, and for two of its rounds.
const REST_MS: u64 = 14_000;

/// What has become of the operator's commands.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SwitchCounts {
    pub promotions: u32,
    pub failbacks: u32,
    pub failovers: u32,
    pub refused: u32,
    pub killed: u32,
    /// Switches that have succeeded with `--accept`.
    pub accepted: u32,
}

pub(super) struct Operator {
    pub scene: Scene,
    pub counts: SwitchCounts,
}

impl Operator {
    /// A promotion or a failback.
    pub(super) async fn switch(&mut self, switch: Switch) {
        self.check("before the switch", |_| false).await;
        let mut output = self.insist(switch).await;
        // Only a source that was lost may have deleted records that the ledger still expects.
        if self.counts.failovers == 0 {
            output
                .differences
                .retain(|difference| !is_about_log_start(&difference.message));
        }
        let old = self.scene.pair.primary;
        match old {
            Side::Source => self.counts.promotions += 1,
            Side::Destination => self.counts.failbacks += 1,
        }
        // A producer that has not moved yet must not be acknowledged.
        let at = self.scene.any_partition();
        producer::try_write(&self.scene.pair, old, &mut self.scene.ledger, &at).await;
        let is_accepted = |anomaly: &Anomaly| {
            let mut named = output.differences.iter();
            named.any(|difference| {
                // A safeguard that a failover has kept is not copied back, and needs no flag.
                let is_safeguard = difference.message.contains("from its time as a standby");
                // A client has created this topic at the standby. It outlives its namesake.
                let is_standbys_own = anomaly.to_string().contains("topic-back")
                    && difference
                        .message
                        .contains("is not mirrored: only the destination has it");
                (difference.severity == Severity::Blocking || is_safeguard || is_standbys_own)
                    && anomaly.is_named_by(difference)
            })
        };
        self.move_clients(switch, is_accepted).await;
    }

    /// Loses the source, and fails over. The source stays down.
    pub(super) async fn fail_over(&mut self) {
        let is_at_rest = self.scene.pair.bed.chance(400) && self.rest().await;
        self.await_first_mirror().await;
        self.check("before the failover", |_| false).await;
        self.scene.pair.lose_source();
        let output = self.insist(Switch::Failover).await;
        self.counts.failovers += 1;
        // A restart of a leader loses the last comparison. The plan must then warn of that.
        let is_unknown = self.scene.pair.has_faults_within(SWITCHES_WITHIN)
            && output.lines.iter().any(|line| {
                line.contains("no current and complete list") || line.contains("could not be read")
            });
        let may_be_lost = |anomaly: &Anomaly| {
            let mut named = output.differences.iter();
            !is_at_rest || is_unknown || named.any(|difference| anomaly.is_named_by(difference))
        };
        self.move_clients(Switch::Failover, may_be_lost).await;
    }

    /// Makes a standby of the source that was lost.
    pub(super) async fn reverse(&mut self) {
        self.scene.pair.restore_source();
        self.scene.ledger.note_outage();
        self.insist(Switch::PromoteReverse).await;
    }

    /// Fails the seed for each anomaly at the primary that is not excused. From then on the ledger
    /// expects what the primary has.
    pub(super) async fn check(
        &mut self,
        when: &str,
        is_excused: impl Fn(&Anomaly) -> bool,
    ) -> ClusterView {
        let Scene { pair, ledger, .. } = &mut self.scene;
        let bed = pair.bed.clone();
        pair.await_metadata().await;
        let view = pair.view(pair.primary).await;
        ledger.apply_settings(bed.rt.wall());
        for anomaly in anomalies(ledger, &view) {
            if anomaly.kind.is_some() && is_excused(&anomaly) {
                bed.tell(format!("excused: {anomaly}"));
            } else {
                bed.fail(format!("{anomaly}, {when}"));
            }
            ledger.adopt_topic(&anomaly.topic, &view);
        }
        ledger.adopt(&view);
        view
    }

    async fn move_clients(&mut self, switch: Switch, is_excused: impl Fn(&Anomaly) -> bool) {
        let Scene { pair, ledger, .. } = &mut self.scene;
        pair.primary = pair.primary.other();
        let committed = mem::take(&mut ledger.standby_offsets);
        ledger.offsets.extend(committed.clone());
        let view = self.check(&format!("after {switch:?}"), &is_excused).await;
        let bed = &self.scene.pair.bed;
        for (key, commit) in committed {
            if view.offsets.get(&key) != Some(&commit) {
                bed.fail(format!(
                    "commit-overwritten: {key:?} had {commit:?}, after {switch:?}"
                ));
            }
        }
        for (name, topic) in &view.topics {
            let is_open = topic
                .partitions
                .iter()
                .any(|seen| seen.last_stable < seen.end);
            let ledger = &self.scene.ledger;
            let open = Anomaly::new(
                Some(DifferenceKind::Topics),
                name,
                "transaction-open".into(),
            );
            // A topic that is not mirrored has its own transactions.
            let is_left_out = ledger.obstacles.contains(name.as_str()) && is_excused(&open);
            if is_open && !is_left_out && ledger.topics.contains_key(name.as_str()) {
                bed.fail(format!("{open}, after {switch:?}"));
            }
        }
    }

    /// Lets the mirror catch up. True if nothing can have held it up.
    async fn rest(&mut self) -> bool {
        let bed = self.scene.pair.bed.clone();
        if self.scene.pair.has_faults_within(SWITCHES_WITHIN) {
            return false;
        }
        bed.tell("rest");
        bed.sleep_ms(REST_MS).await;
        self.check_status().await;
        true
    }

    /// At rest, `status` names each topic, and a group that is safe to move has its offsets.
    async fn check_status(&mut self) {
        let Scene { pair, ledger, .. } = &mut self.scene;
        let status = pair
            .commands
            .status(&pair.mirror_rt)
            .await
            .expect("a healthy cluster gives its status");
        let text = format!("{status:?}");
        pair.bed.tell(&text);
        for name in ledger.topics.keys().filter(|name| !text.contains(**name)) {
            pair.bed
                .fail(format!("topic-unnamed: the status lacks {name}"));
        }
        let view = pair.view(Side::Destination).await;
        for (key, commit) in &ledger.offsets {
            let (group, at) = key;
            let is_safe = status
                .groups
                .iter()
                .any(|row| row.group == *group && row.safe_to_move);
            let is_mirrored = status.topics.iter().any(|row| row.topic == at.topic);
            let expected = ledger.standby_offsets.get(key).unwrap_or(commit);
            if is_safe && is_mirrored && view.offsets.get(key) != Some(expected) {
                pair.bed
                    .fail(format!("falsely-safe: {group} lacks {expected:?} in {at}"));
            }
        }
    }

    /// A failover needs at least one mirror.
    async fn await_first_mirror(&self) {
        let pair = &self.scene.pair;
        let exists = || {
            let mut brokers = pair
                .nodes(Side::Destination)
                .iter()
                .filter_map(|node| node.broker(0));
            brokers.any(|broker| broker.image(|image| image.topic_named(TOPICS[0]).is_some()))
        };
        assert!(
            pair.bed.wait_until(SWITCHES_WITHIN, exists).await,
            "stuck: no mirror is created"
        );
    }

    /// Repeats a command until it succeeds. Only the first attempt meets new faults.
    async fn insist(&mut self, switch: Switch) -> SwitchOutput {
        let bed = self.scene.pair.bed.clone();
        let output = Shared::new(SwitchOutput::default());
        let mut accept = Vec::new();
        self.scene.abandon_transaction();
        let mut outcome = self.disturbed_attempt(switch, &output).await;
        let mut deadline = bed.rt.now() + SWITCHES_WITHIN;
        for attempt in 0..40 {
            let Err(refusal) = &outcome else { break };
            bed.tell(format!("{switch:?} fails: {refusal}"));
            self.counts.refused += 1;
            if self.remedy(refusal, &mut accept).await {
                deadline = bed.rt.now() + SWITCHES_WITHIN;
            } else if bed.rt.now() > deadline {
                break;
            }
            let pair = &self.scene.pair;
            pair.outlast_faults().await;
            bed.sleep_ms(500 << attempt.min(4)).await;
            bed.tell(format!("{switch:?}, accepting {accept:?}"));
            outcome = pair
                .commands
                .switch(&pair.mirror_rt, switch, accept.clone(), output.clone())
                .await;
        }
        if let Err(refusal) = outcome {
            panic!(
                "stuck: {switch:?} of a healthy pair: {}",
                refusal.replace('\n', " ")
            );
        }
        self.counts.accepted += u32::from(!accept.is_empty());
        let output = output.with(mem::take);
        bed.tell(format!("{switch:?} succeeds: {output:?}"));
        output
    }

    /// Runs a command while producers write, and perhaps kills it or harms a node meanwhile.
    async fn disturbed_attempt(
        &mut self,
        switch: Switch,
        output: &Shared<SwitchOutput>,
    ) -> Result<(), String> {
        let scene = &mut self.scene;
        let bed = scene.pair.bed.clone();
        bed.tell(format!("{switch:?}"));
        let rt = scene.pair.mirror_rt.clone();
        let command = scene
            .pair
            .commands
            .switch(&rt, switch, Vec::new(), output.clone());
        let life = if bed.chance(300) {
            bed.any_time(3000)
        } else {
            10 * SWITCHES_WITHIN
        };
        let running = Task::spawn(&rt, async move |rt| timeout(rt, life, command).await);
        for _ in 0..6 {
            bed.rt.sleep(bed.any_time(500)).await;
            if running.is_finished() {
                break;
            }
            if scene.has(Step::HarmNode) && bed.chance(100) {
                scene.harm_node();
            }
            let at = scene.any_partition();
            producer::try_write(&scene.pair, scene.pair.primary, &mut scene.ledger, &at).await;
        }
        running.await.unwrap_or_else(|_| {
            self.counts.killed += 1;
            Err("it is killed".into())
        })
    }

    /// Removes or accepts the obstacles that a refusal names. False if it has no valid reason.
    async fn remedy(&mut self, refusal: &str, accept: &mut Vec<DifferenceKind>) -> bool {
        let mut has_reason = false;
        // These lines only report the state of each topic.
        let is_cause =
            |line: &&str| !line.contains("has the role") && !line.contains("is writable here");
        for line in refusal.lines().filter(is_cause) {
            has_reason |=
                self.remedy_past(line, accept).await || self.remedy_obstacle(line, accept).await;
        }
        has_reason
    }

    /// Handles a line about what an earlier switch has left.
    async fn remedy_past(&mut self, line: &str, accept: &mut Vec<DifferenceKind>) -> bool {
        let Scene { pair, ledger, .. } = &mut self.scene;
        // The standby was a primary, and may have deleted records that its mirror has kept.
        if is_about_log_start(line) && self.counts.promotions + self.counts.failovers > 0 {
            return accept_offer(line, accept);
        }
        let follows_failover = self.counts.failovers > 0 && pair.standby() == Some(Side::Source);
        if follows_failover && line.contains("its commit at the source was not mirrored") {
            return accept_offer(line, accept);
        }
        let Some(name) = TOPICS
            .into_iter()
            .find(|name| follows_failover && line.contains(name))
        else {
            return false;
        };
        if line.contains("stranded") {
            pair.send(Side::Source, AdminRequest::DeleteTopic(name))
                .await;
        } else if line.contains("only the source has this partition")
            && ledger.topics.contains_key(name)
        {
            self.scene.add_partition(name).await;
        } else {
            return false;
        }
        true
    }

    /// Handles a line about an obstacle of the ledger. A topic is given up in both clusters.
    async fn remedy_obstacle(&mut self, line: &str, accept: &mut Vec<DifferenceKind>) -> bool {
        let Scene { pair, ledger, .. } = &mut self.scene;
        let mut names = GROUPS.into_iter().chain(TOPICS);
        let named = names.find(|name| ledger.obstacles.contains(name) && line.contains(name));
        // A partition that retries or has no report must recover by itself.
        let named = named.filter(|name| {
            !ledger.topics.contains_key(name)
                || !(line.contains("'retrying'") || line.contains("no mirror process"))
        });
        let Some((name, standby)) = named.zip(pair.standby()) else {
            return false;
        };
        if pair.bed.chance(500) && accept_offer(line, accept) {
            return true;
        }
        if GROUPS.contains(&name) {
            ledger
                .standby_offsets
                .retain(|(group, _), _| *group != name);
            pair.send(standby, AdminRequest::DeleteGroup(name)).await;
        } else {
            ledger.remove_topic(name);
            ledger.strays.insert(name);
            for side in [Side::Source, Side::Destination] {
                pair.send(side, AdminRequest::DeleteTopic(name)).await;
            }
        }
        true
    }
}

/// Adds the value of `--accept` that a line offers. False if it offers no new one.
fn accept_offer(line: &str, accept: &mut Vec<DifferenceKind>) -> bool {
    let kinds = [
        DifferenceKind::Topics,
        DifferenceKind::Partitions,
        DifferenceKind::Groups,
    ];
    let offered = kinds
        .into_iter()
        .find(|kind| !accept.contains(kind) && line.contains(&format!("--accept {}", kind.name())));
    accept.extend(offered);
    offered.is_some()
}

fn is_about_log_start(message: &str) -> bool {
    message.contains("has deleted offsets") || message.contains("below the log start")
}
