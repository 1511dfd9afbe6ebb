//! Runs switches as the manual describes, and checks the primary before and after each.

use std::mem;
use std::time::Duration;

use corelog_base::MirrorRole;
use corelog_mirror::{DifferenceKind, Severity};
use corelog_rt::{Shared, Task, timeout};
use corelog_simkafka::{AdminChange, ClusterView, SwitchOutput, SwitchSubcommand};

use super::checker::{SwitchAnomaly, find_anomalies};
use super::ledger::{GROUPS, TOPICS};
use super::pair::ClusterSide;
use super::producer;
use super::steps::{SwitchScenario, SwitchStep};

/// The time in which a switch between healthy clusters must succeed. After a fault, a request of
/// the mirror may take 30 s to time out, and a partition may wait as long for its last holder.
const SWITCH_TIME_MAX: Duration = Duration::from_secs(90);
/// The time that the mirror gets to catch up: enough to find a new topic, and for two rounds.
const CATCH_UP_MS: u64 = 14_000;
/// How often the operator repeats a switch that fails.
const RETRIES_MAX: i32 = 40;

/// Counts the outcomes of the operator's switch commands.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SwitchCounts {
    pub promotions: u32,
    pub failbacks: u32,
    pub failovers: u32,
    /// The number of attempts that failed, including those that were killed.
    pub refused: u32,
    /// The number of attempts that were killed while they ran.
    pub killed: u32,
    /// The number of switches that succeeded with `--accept`.
    pub accepted: u32,
}

/// The simulated operator, who runs switches, resolves their refusals and checks their results.
pub(super) struct SwitchOperator {
    pub scenario: SwitchScenario,
    pub counts: SwitchCounts,
}

impl SwitchOperator {
    /// Runs a promotion or a failback, and checks that it changed only what it announced.
    pub(super) async fn run_planned_switch(&mut self, switch: SwitchSubcommand) {
        self.check_primary("before the switch", |_| false).await;
        let mut output = self.run_until_success(switch).await;
        // Only a source that was lost may have deleted records that the ledger still expects.
        if self.counts.failovers == 0 {
            output
                .differences
                .retain(|difference| !is_about_log_start(&difference.message));
        }
        let old_primary = self.scenario.pair.primary;
        match old_primary {
            ClusterSide::Source => self.counts.promotions += 1,
            ClusterSide::Destination => self.counts.failbacks += 1,
        }
        // A producer that has not moved yet must be refused. If its record is acknowledged, the
        // check below expects it at the new primary.
        let partition = self.scenario.random_partition();
        producer::try_write(
            &self.scenario.pair,
            old_primary,
            &mut self.scenario.ledger,
            &partition,
        )
        .await;
        let is_accepted = |anomaly: &SwitchAnomaly| {
            let mut differences = output.differences.iter();
            differences.any(|difference| {
                // A safeguard that a failover has kept is not copied back, and needs no flag.
                let is_safeguard = difference.message.contains("from its time as a standby");
                // A client created this topic at the standby, so it outlives the primary's topic of
                // the same name.
                let is_standby_topic = anomaly.to_string().contains("topic-back")
                    && difference
                        .message
                        .contains("is not mirrored: only the destination has it");
                (difference.severity == Severity::Blocking || is_safeguard || is_standby_topic)
                    && anomaly.is_announced_by(difference)
            })
        };
        self.move_clients(switch, is_accepted).await;
    }

    /// Takes the source cluster down, fails over, and checks what was lost. The source stays down.
    pub(super) async fn fail_over(&mut self) {
        let is_caught_up = self.scenario.pair.bed.chance(400) && self.let_mirror_catch_up().await;
        self.await_first_mirror().await;
        self.check_primary("before the failover", |_| false).await;
        self.note_recreated_topics();
        self.scenario.pair.lose_source();
        let output = self.run_until_success(SwitchSubcommand::Failover).await;
        self.counts.failovers += 1;
        // A restart of a leader loses the last comparison. The plan must then warn of that.
        let is_loss_unknown = self.scenario.pair.has_faults_within(SWITCH_TIME_MAX)
            && output.lines.iter().any(|line| {
                line.contains("no current and complete list") || line.contains("could not be read")
            });
        let may_be_lost = |anomaly: &SwitchAnomaly| {
            let mut differences = output.differences.iter();
            !is_caught_up
                || is_loss_unknown
                || differences.any(|difference| anomaly.is_announced_by(difference))
        };
        self.move_clients(SwitchSubcommand::Failover, may_be_lost)
            .await;
    }

    /// Notes the topics that the source has created again while the destination still has a mirror
    /// of the deleted one. A failover leaves two different topics under each such name.
    fn note_recreated_topics(&mut self) {
        let SwitchScenario { pair, ledger, .. } = &mut self.scenario;
        let brokers = |side| pair.nodes(side).iter().filter_map(|node| node.broker(0));
        for name in TOPICS {
            let current_id = brokers(ClusterSide::Source)
                .find_map(|broker| broker.image(|image| Some(image.topic_named(name)?.id)));
            let mirrored_id = brokers(ClusterSide::Destination).find_map(|broker| {
                broker.image(|image| Some(image.topic_named(name)?.mirror()?.source))
            });
            if current_id
                .zip(mirrored_id)
                .is_some_and(|(current, mirrored)| current != mirrored)
            {
                ledger.conflicting_names.insert(name);
            }
        }
    }

    /// Restarts the lost source after a failover, and makes it the standby.
    pub(super) async fn start_reverse_mirroring(&mut self) {
        self.scenario.pair.restore_source();
        self.scenario.ledger.note_mirror_outage();
        self.run_until_success(SwitchSubcommand::PromoteReverse)
            .await;
    }

    /// Compares the primary with the ledger, and fails the seed for each anomaly that is not
    /// excused. Returns the primary's state, which the ledger expects from then on.
    pub(super) async fn check_primary(
        &mut self,
        phase: &str,
        is_excused: impl Fn(&SwitchAnomaly) -> bool,
    ) -> ClusterView {
        let SwitchScenario { pair, ledger, .. } = &mut self.scenario;
        let bed = pair.bed.clone();
        pair.await_metadata().await;
        let view = pair.read_view(pair.primary).await;
        ledger.note_possible_cleanup(bed.rt.wall());
        for anomaly in find_anomalies(ledger, &view) {
            if anomaly.kind.is_some() && is_excused(&anomaly) {
                bed.log_step(format!("excused: {anomaly}"));
            } else {
                bed.record_violation(format!("{anomaly}, {phase}"));
            }
            ledger.adopt_topic(&anomaly.topic, &view);
        }
        ledger.adopt_view(&view);
        view
    }

    /// Makes the standby the clients' primary after a switch, and checks it. Offsets that were
    /// committed there must have stayed, and no transaction may be open.
    async fn move_clients(
        &mut self,
        switch: SwitchSubcommand,
        is_excused: impl Fn(&SwitchAnomaly) -> bool,
    ) {
        let SwitchScenario { pair, ledger, .. } = &mut self.scenario;
        pair.primary = pair.primary.other();
        let standby_offsets = mem::take(&mut ledger.standby_offsets);
        ledger.offsets.extend(standby_offsets.clone());
        let view = self
            .check_primary(&format!("after {switch:?}"), &is_excused)
            .await;
        let bed = &self.scenario.pair.bed;
        for (key, commit) in standby_offsets {
            if view.offsets.get(&key) != Some(&commit) {
                bed.record_violation(format!(
                    "commit-overwritten: {key:?} had {commit:?}, after {switch:?}"
                ));
            }
        }
        for (name, topic) in &view.topics {
            let is_open = topic
                .partitions
                .iter()
                .any(|partition| partition.last_stable < partition.end);
            let ledger = &self.scenario.ledger;
            let open = SwitchAnomaly::new(
                Some(DifferenceKind::Topics),
                name,
                "transaction-open".into(),
            );
            // A topic that is not mirrored has its own transactions.
            let is_left_out = ledger.obstacles.contains(name.as_str()) && is_excused(&open);
            if is_open && !is_left_out && ledger.topics.contains_key(name.as_str()) {
                bed.record_violation(format!("{open}, after {switch:?}"));
            }
        }
        self.check_writable(switch, is_excused);
    }

    /// Fails the seed for each topic that is still a mirror at the new primary, unless the switch
    /// has named it as left behind. Clients abandon such a topic.
    fn check_writable(
        &mut self,
        switch: SwitchSubcommand,
        is_excused: impl Fn(&SwitchAnomaly) -> bool,
    ) {
        let SwitchScenario { pair, ledger, .. } = &mut self.scenario;
        let brokers = Vec::from_iter(
            pair.nodes(pair.primary)
                .iter()
                .filter_map(|node| node.broker(0)),
        );
        for name in Vec::from_iter(ledger.topics.keys().copied()) {
            // A single node may have old metadata.
            let is_mirror = brokers.iter().all(|broker| {
                broker.image(|image| {
                    image
                        .topic_named(name)
                        .and_then(|topic| topic.mirror())
                        .is_some_and(|target| target.role == MirrorRole::Mirror)
                })
            });
            if is_mirror && !brokers.is_empty() {
                let anomaly = SwitchAnomaly::new(
                    Some(DifferenceKind::Topics),
                    name,
                    "topic-read-only".into(),
                );
                if !is_excused(&anomaly) {
                    pair.bed
                        .record_violation(format!("{anomaly}, after {switch:?}"));
                }
                ledger.abandon_topic(name);
            }
        }
    }

    /// Waits for the mirror to catch up, checks its status, and returns true. Returns false at once
    /// if a recent fault may delay the mirror.
    async fn let_mirror_catch_up(&mut self) -> bool {
        let bed = self.scenario.pair.bed.clone();
        if self.scenario.pair.has_faults_within(SWITCH_TIME_MAX) {
            return false;
        }
        bed.log_step("let the mirror catch up");
        bed.sleep_ms(CATCH_UP_MS).await;
        self.check_status().await;
        true
    }

    /// Checks `mirror status` after the mirror has caught up. It must list each topic, and each
    /// group that it reports as safe to move must have its offsets at the destination.
    async fn check_status(&mut self) {
        let SwitchScenario { pair, ledger, .. } = &mut self.scenario;
        let status = pair
            .commands
            .status(&pair.mirror_rt)
            .await
            .expect("a healthy cluster reports its status");
        let text = format!("{status:?}");
        pair.bed.log_step(&text);
        for name in ledger.topics.keys().filter(|name| !text.contains(**name)) {
            pair.bed
                .record_violation(format!("topic-unnamed: the status lacks {name}"));
        }
        let view = pair.read_view(ClusterSide::Destination).await;
        for (key, commit) in &ledger.offsets {
            let (group, partition) = key;
            let is_safe = status
                .groups
                .iter()
                .any(|row| row.group == *group && row.safe_to_move);
            let is_mirrored = status.topics.iter().any(|row| row.topic == partition.topic);
            let expected = ledger.standby_offsets.get(key).unwrap_or(commit);
            if is_safe && is_mirrored && view.offsets.get(key) != Some(expected) {
                pair.bed.record_violation(format!(
                    "falsely-safe: {group} lacks {expected:?} in {partition}"
                ));
            }
        }
    }

    /// Waits until the destination has a mirror of the first topic. A failover needs at least one
    /// mirror.
    async fn await_first_mirror(&self) {
        let pair = &self.scenario.pair;
        let exists = || {
            let mut brokers = pair
                .nodes(ClusterSide::Destination)
                .iter()
                .filter_map(|node| node.broker(0));
            brokers.any(|broker| broker.image(|image| image.topic_named(TOPICS[0]).is_some()))
        };
        assert!(
            pair.bed.wait_until(SWITCH_TIME_MAX, exists).await,
            "stuck: no mirror is created"
        );
    }

    /// Repeats a switch until it succeeds, and resolves what it refuses in between. Only the first
    /// attempt meets new faults.
    ///
    /// # Panics
    /// If the switch keeps failing.
    async fn run_until_success(&mut self, switch: SwitchSubcommand) -> SwitchOutput {
        let bed = self.scenario.pair.bed.clone();
        let output = Shared::new(SwitchOutput::default());
        let mut accept = Vec::new();
        self.scenario.abandon_transaction();
        let mut outcome = self.attempt_with_faults(switch, &output).await;
        let mut deadline = bed.rt.now() + SWITCH_TIME_MAX;
        for attempt in 0..RETRIES_MAX {
            let Err(refusal) = &outcome else { break };
            bed.log_step(format!("{switch:?} fails: {refusal}"));
            self.counts.refused += 1;
            if self.resolve_refusal(refusal, &mut accept).await {
                deadline = bed.rt.now() + SWITCH_TIME_MAX;
            } else if bed.rt.now() > deadline {
                break;
            }
            let pair = &self.scenario.pair;
            pair.await_end_of_faults().await;
            bed.sleep_ms(500 << attempt.min(4)).await;
            bed.log_step(format!("{switch:?}, accepting {accept:?}"));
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
        bed.log_step(format!("{switch:?} succeeds: {output:?}"));
        output
    }

    /// Runs a switch once while producers write. Meanwhile the command may be killed, and nodes may
    /// get faults.
    async fn attempt_with_faults(
        &mut self,
        switch: SwitchSubcommand,
        output: &Shared<SwitchOutput>,
    ) -> Result<(), String> {
        let scenario = &mut self.scenario;
        let bed = scenario.pair.bed.clone();
        bed.log_step(format!("{switch:?}"));
        let rt = scenario.pair.mirror_rt.clone();
        let command = scenario
            .pair
            .commands
            .switch(&rt, switch, Vec::new(), output.clone());
        let kill_after = if bed.chance(300) {
            bed.random_duration(3000)
        } else {
            10 * SWITCH_TIME_MAX
        };
        let running = Task::spawn(&rt, async move |rt| timeout(rt, kill_after, command).await);
        for _ in 0..6 {
            bed.rt.sleep(bed.random_duration(500)).await;
            if running.is_finished() {
                break;
            }
            if scenario.is_enabled(SwitchStep::HarmNode) && bed.chance(100) {
                scenario.inject_node_fault();
            }
            let partition = scenario.random_partition();
            producer::try_write(
                &scenario.pair,
                scenario.pair.primary,
                &mut scenario.ledger,
                &partition,
            )
            .await;
        }
        running.await.unwrap_or_else(|_| {
            self.counts.killed += 1;
            Err("the command was killed".into())
        })
    }

    /// Removes the obstacles that a refusal names, or adds their kinds to `accept`. Returns false
    /// if the refusal has no valid reason.
    async fn resolve_refusal(&mut self, refusal: &str, accept: &mut Vec<DifferenceKind>) -> bool {
        let mut has_reason = false;
        // These lines only report the state of each topic.
        let is_cause =
            |line: &&str| !line.contains("has the role") && !line.contains("is writable here");
        for line in refusal.lines().filter(is_cause) {
            has_reason |= self.resolve_leftover(line, accept).await
                || self.resolve_obstacle(line, accept).await;
        }
        has_reason
    }

    /// Resolves a line of a refusal that is about the leftovers of an earlier switch. Returns
    /// whether it did.
    async fn resolve_leftover(&mut self, line: &str, accept: &mut Vec<DifferenceKind>) -> bool {
        let SwitchScenario { pair, ledger, .. } = &mut self.scenario;
        // The standby was a primary, and may have deleted records that its mirror has kept.
        if is_about_log_start(line) && self.counts.promotions + self.counts.failovers > 0 {
            return accept_offer(line, accept);
        }
        let follows_failover =
            self.counts.failovers > 0 && pair.standby() == Some(ClusterSide::Source);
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
            pair.send(ClusterSide::Source, AdminChange::DeleteTopic(name))
                .await;
        } else if line.contains("only the source has this partition")
            && ledger.topics.contains_key(name)
        {
            self.scenario.add_partition(name).await;
        } else {
            return false;
        }
        true
    }

    /// Resolves a line of a refusal that names one of the ledger's obstacles. Returns whether it
    /// did.
    ///
    /// Unless the operator accepts the difference, a group is deleted at the standby, and a topic
    /// in both clusters.
    async fn resolve_obstacle(&mut self, line: &str, accept: &mut Vec<DifferenceKind>) -> bool {
        let SwitchScenario { pair, ledger, .. } = &mut self.scenario;
        let mut names = GROUPS.into_iter().chain(TOPICS);
        let obstacle = names.find(|name| ledger.obstacles.contains(name) && line.contains(name));
        // A partition that retries or has no report must recover by itself.
        let obstacle = obstacle.filter(|name| {
            !ledger.topics.contains_key(name)
                || !(line.contains("'retrying'") || line.contains("no mirror process"))
        });
        let Some((name, standby)) = obstacle.zip(pair.standby()) else {
            return false;
        };
        if pair.bed.chance(500) && accept_offer(line, accept) {
            return true;
        }
        if GROUPS.contains(&name) {
            ledger
                .standby_offsets
                .retain(|(group, _), _| *group != name);
            pair.send(standby, AdminChange::DeleteGroup(name)).await;
        } else {
            ledger.remove_topic(name);
            ledger.abandoned_topics.insert(name);
            for side in [ClusterSide::Source, ClusterSide::Destination] {
                pair.send(side, AdminChange::DeleteTopic(name)).await;
            }
        }
        true
    }
}

/// Adds the value of `--accept` that a line suggests to `accept`. Returns false if the line
/// suggests no new value.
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

/// Returns whether a message of the mirror is about records below one cluster's log start.
fn is_about_log_start(message: &str) -> bool {
    message.contains("has deleted offsets") || message.contains("below the log start")
}
