//! Decides from the comparison whether a planned switch may start, and whether it may finish.

use std::time::Duration;

use corelog_client::MirroredTopic;
use tokio::time::{Instant, sleep};

use super::plan::Line;
use super::quiescence::{Barrier, Quiescence};
use crate::cluster::Cluster;
use crate::comparison::{Comparison, Stage, check_identity};
use crate::difference::{Scope, SwitchDirection, SwitchFlags};
use crate::record::{Record, is_unchanged};
use crate::wait::Obstacle;
use crate::{Difference, DifferenceKind, Error, Kind, Selection, Severity, Sides, pair};

/// The time that a plan waits for transient differences to resolve. A new leader or role has no
/// report at first, and an open transaction may be about to end.
const TRANSIENT_WAIT_MAX: Duration = Duration::from_secs(15);
/// The time that a plan watches groups for commits. A consumer that assigns its own partitions is
/// visible only by its commits, by default every 5 s.
const COMMIT_WATCH/*>COMMIT_WATCH_TIME*/: Duration = Duration::from_secs(6);
/// The pause between comparisons while a plan waits for transient differences.
const COMPARE_EVERY/*>COMPARE_INTERVAL*/: Duration = Duration::from_millis(500);

/// Decides whether a planned switch may start and finish, given the command's topics and flags.
pub(super) struct Gate/*>SwitchGate*/<'a> {
    pub sides: &'a Sides,
    pub selection: Selection,
    pub direction: SwitchDirection,
    pub flags: SwitchFlags<'a>,
    /// The kinds of blocking differences that don't stop the switch (`--accept`).
    pub accept: &'a [DifferenceKind],
    /// Whether an earlier command has started on a topic, perhaps with other flags. The plan
    /// doesn't compare such a topic.
    pub is_resumed: bool,
}

/// The phase of a switch after fencing, which lasts until the new primary has everything that the
/// old one has.
pub(super) struct Drain/*>SwitchDrain*/<'a> {
    gate: &'a Gate<'a>,
    records: &'a [Record],
    topics: Vec<MirroredTopic>,
    /// Detects when the old primary has stopped receiving writes.
    old_primary: Quiescence<'a>,
    comparison: Comparison,
    /// The warnings and the accepted differences of the last check.
    left/*>remaining_differences*/: Vec<Difference>,
}

impl Gate<'_> {
    /// Compares the clusters before fencing, and returns the differences for the plan. It waits a
    /// while for transient differences to resolve.
    ///
    /// # Errors
    /// `Refused`, with each difference that stops the switch.
    pub(super) async fn admit(&self, records: &[Record]) -> Result<Vec<Difference>, Error> {
        let topics = topics_of(records);
        let scope = self.scope(&topics);
        let destination = Cluster::destination(&self.sides.destination);
        let mut comparison = Comparison::new(Stage::BeforeFence);
        let mut deadline = None;
        let mut has_watched = false;
        loop {
            let findings = comparison.compare(&scope).await;
            let must_watch = findings.has_groups() && !has_watched;
            let mut differences = findings.complete()?;
            if !differences.iter().any(|difference| self.is_stopped_by(difference)) {
                if !must_watch {
                    return Ok(differences);
                }
                has_watched = true;
                sleep(COMMIT_WATCH).await;
                continue;
            }
            // Another process may have continued the same command, and then no report arrives. The
            // comparison after fencing decides on everything but the permissions.
            if !is_unchanged(records, &destination.reread(records).await?) {
                differences.retain(|difference| difference.kind == DifferenceKind::Permissions);
            }
            let mut blockers: Vec<_> = differences.iter().filter(|difference| self.is_stopped_by(difference)).collect();
            if blockers.is_empty() {
                return Ok(differences);
            }
            let now = Instant::now();
            let is_late = now >= *deadline.get_or_insert(now + TRANSIENT_WAIT_MAX);
            if is_late || blockers.iter().any(|difference| !difference.is_transient) {
                // A transaction that was seen only once may simply belong to a busy producer.
                blockers.retain(|difference| is_late || !difference.is_transient || difference.severity == Severity::Fatal);
                return Err(Error::new(Kind::Refused, explain(&blockers)));
            }
            sleep(COMPARE_EVERY).await;
        }
    }

    /// Returns the state for waiting until the new primary has caught up on these fenced topics.
    pub(super) fn drain/*>start_drain*/<'a>(&'a self, records: &'a [Record], barrier: Barrier) -> Drain<'a> {
        let (old_primary, _) = self.direction.clusters(self.sides);
        let mut comparison = Comparison::new(Stage::BehindFence);
        if !self.is_resumed {
            comparison.skip_permissions();
        }
        Drain {
            gate: self,
            records,
            topics: topics_of(records),
            old_primary: Quiescence::of(old_primary, records, barrier),
            comparison,
            left: Vec::new(),
        }
    }

    /// Fails with `Refused` if a source topic was replaced, or its role doesn't allow the switch.
    pub(super) async fn check_identity(&self, records: &[Record]) -> Result<(), Error> {
        check_identity(&self.scope(&topics_of(records))).await
    }

    /// Returns the scope that compares these topics for this switch.
    fn scope<'a>(&'a self, topics: &'a [MirroredTopic]) -> Scope<'a> {
        Scope {
            sides: self.sides,
            topics,
            selection: &self.selection,
            direction: self.direction,
            switch: Some(self.flags),
        }
    }

    /// Returns whether the difference is fatal, or is blocking and not accepted.
    fn is_stopped_by(&self, difference: &Difference) -> bool {
        match difference.severity {
            Severity::Warning | Severity::Pending => false,
            Severity::Blocking => !self.accept.contains(&difference.kind),
            Severity::Fatal => true,
        }
    }

    /// Returns the reason why a fenced switch must keep waiting, if any.
    ///
    /// # Errors
    /// `Refused` if a difference is fatal and not transient.
    fn obstacle/*>find_obstacle*/<'d>(
        &self,
        differences: impl Iterator<Item = &'d Difference> + Clone,
    ) -> Result<Obstacle, Error> {
        let blockers: Vec<_> = differences
            .clone()
            .filter(|difference| self.is_stopped_by(difference))
            .collect();
        if blockers.iter().any(|difference| difference.is_final()) {
            return Err(Error::new(Kind::Refused, explain(&blockers)));
        }
        if !blockers.is_empty() {
            return Ok(Some(explain(&blockers)));
        }
        let mut pending = differences.filter(|difference| difference.severity == Severity::Pending);
        Ok(pending.next().map(Difference::to_string))
    }
}

impl Drain<'_> {
    /// Copies group offsets and settings, and compares the clusters. Returns `None` once the roles
    /// may change. It changes neither a role nor a fence, and adds a line per aborted transaction.
    pub(super) async fn look/*>check*/(&mut self, lines: &mut Vec<Line>) -> Result<Obstacle, Error> {
        let gate = self.gate;
        let scope = gate.scope(&self.topics);
        let destination = Cluster::destination(&gate.sides.destination);
        destination.check_unchanged(self.records).await?;
        if let Some(reason) = self.old_primary.look(lines).await? {
            return Ok(Some(reason));
        }
        let quiet_obstacle = self.old_primary.unrested();
        let mut differences = self.comparison.compare(&scope).await.complete()?;
        let is_setting = |difference: &Difference| difference.kind == DifferenceKind::Settings;
        let others = differences
            .iter()
            .filter(|difference| !is_setting(difference) || difference.severity != Severity::Pending);
        if let Some(reason) = gate.obstacle(others)? {
            return Ok(Some(reason));
        }
        // The batches have been compared by now, so the check after the quiet period is short.
        if quiet_obstacle.is_some() {
            self.old_primary.rest_before_next_look();
            return Ok(quiet_obstacle);
        }
        // Settings come last, because the standby gives up its safeguards with them.
        destination.check_unchanged(self.records).await?;
        pair::settings::carry_over(&scope).await?;
        if differences.iter().any(is_setting) {
            differences.retain(|difference| difference.severity != Severity::Pending);
            differences.extend(pair::settings::differences(&scope).await?);
        }
        if let Some(reason) = gate.obstacle(differences.iter())? {
            return Ok(Some(reason));
        }
        self.left = differences;
        // These requests took time, during which somebody may have written.
        check_identity(&scope).await?;
        self.old_primary.written_since_look().await
    }

    /// Returns a line for each difference that remains after the switch.
    pub(super) fn lines(&self) -> impl Iterator<Item = Line> {
        self.left.iter().map(Line::of_difference)
    }
}

fn topics_of(records: &[Record]) -> Vec<MirroredTopic> {
    records.iter().map(|record| record.topic.clone()).collect()
}

/// Formats a line per difference, with the flag that accepts it, if there is one.
fn explain/*>format_refusal*/(blockers: &[&Difference]) -> String {
    let lines = blockers.iter().map(|difference| match difference.severity {
        Severity::Blocking => format!(
            "{difference} To switch all the same, add --accept {}.",
            difference.kind.name()
        ),
        _ => difference.to_string(),
    });
    lines.collect::<Vec<_>>().join("\n")
}
