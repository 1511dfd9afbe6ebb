//! Decides from the comparison whether a planned switch may start, and whether it may end.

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

/// A new leader or role has no report at first, and an open transaction may be about to end.
const TRANSIENT_WAIT_MAX: Duration = Duration::from_secs(15);
/// A consumer that assigns its own partitions shows only by its commits, by default every 5 s.
const COMMIT_WATCH: Duration = Duration::from_secs(6);
const COMPARE_EVERY: Duration = Duration::from_millis(500);

/// What a command has chosen and accepted.
pub(super) struct Gate<'a> {
    pub sides: &'a Sides,
    pub selection: Selection,
    pub direction: SwitchDirection,
    pub flags: SwitchFlags<'a>,
    pub accept: &'a [DifferenceKind],
    /// An earlier command has started on a topic, perhaps with other flags. No plan compares that.
    pub is_resumed: bool,
}

/// The wait behind the fence, until the new primary has all that the old one has.
pub(super) struct Drain<'a> {
    gate: &'a Gate<'a>,
    records: &'a [Record],
    topics: Vec<MirroredTopic>,
    old_primary: Quiescence<'a>,
    comparison: Comparison,
    /// The warnings and the accepted differences of the last look.
    left: Vec<Difference>,
}

impl Gate<'_> {
    /// Compares before the fence, and returns the differences for the plan.
    ///
    /// # Errors
    /// `Refused`, with each difference that stops the switch.
    pub(super) async fn admit(&self, records: &[Record]) -> Result<Vec<Difference>, Error> {
        let topics = topics_of(records);
        let scope = self.scope(&topics);
        let here = Cluster::destination(&self.sides.destination);
        let mut comparison = Comparison::new(Stage::BeforeFence);
        let mut deadline = None;
        let mut has_watched = false;
        loop {
            let findings = comparison.compare(&scope).await;
            let must_watch = findings.has_groups() && !has_watched;
            let mut found = findings.complete()?;
            if !found.iter().any(|one| self.is_stopped_by(one)) {
                if !must_watch {
                    return Ok(found);
                }
                has_watched = true;
                sleep(COMMIT_WATCH).await;
                continue;
            }
            // The same command may have gone on in another process, and then no report comes. The
            // comparison behind the fence decides on all but the permissions.
            if !is_unchanged(records, &here.reread(records).await?) {
                found.retain(|one| one.kind == DifferenceKind::Permissions);
            }
            let mut stops: Vec<_> = found.iter().filter(|one| self.is_stopped_by(one)).collect();
            if stops.is_empty() {
                return Ok(found);
            }
            let now = Instant::now();
            let is_late = now >= *deadline.get_or_insert(now + TRANSIENT_WAIT_MAX);
            if is_late || stops.iter().any(|one| !one.is_transient) {
                // A transaction that was seen only once may be just one of a busy producer.
                stops.retain(|one| is_late || !one.is_transient || one.severity == Severity::Fatal);
                return Err(Error::new(Kind::Refused, explain(&stops)));
            }
            sleep(COMPARE_EVERY).await;
        }
    }

    pub(super) fn drain<'a>(&'a self, records: &'a [Record], barrier: Barrier) -> Drain<'a> {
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

    /// Refuses if the source's topics are no longer those of the records.
    pub(super) async fn check_identity(&self, records: &[Record]) -> Result<(), Error> {
        check_identity(&self.scope(&topics_of(records))).await
    }

    fn scope<'a>(&'a self, topics: &'a [MirroredTopic]) -> Scope<'a> {
        Scope {
            sides: self.sides,
            topics,
            selection: &self.selection,
            direction: self.direction,
            switch: Some(self.flags),
        }
    }

    fn is_stopped_by(&self, difference: &Difference) -> bool {
        match difference.severity {
            Severity::Warning | Severity::Pending => false,
            Severity::Blocking => !self.accept.contains(&difference.kind),
            Severity::Fatal => true,
        }
    }

    /// Why a switch must go on waiting behind its fence.
    fn obstacle<'d>(
        &self,
        found: impl Iterator<Item = &'d Difference> + Clone,
    ) -> Result<Obstacle, Error> {
        let stops: Vec<_> = found
            .clone()
            .filter(|one| self.is_stopped_by(one))
            .collect();
        if stops.iter().any(|one| one.is_final()) {
            return Err(Error::new(Kind::Refused, explain(&stops)));
        }
        if !stops.is_empty() {
            return Ok(Some(explain(&stops)));
        }
        let mut pending = found.filter(|one| one.severity == Severity::Pending);
        Ok(pending.next().map(Difference::to_string))
    }
}

impl Drain<'_> {
    /// Carries over what it can, and compares. It changes neither a role nor a fence.
    pub(super) async fn look(&mut self, lines: &mut Vec<Line>) -> Result<Obstacle, Error> {
        let gate = self.gate;
        let scope = gate.scope(&self.topics);
        let here = Cluster::destination(&gate.sides.destination);
        here.check_unchanged(self.records).await?;
        if let Some(why) = self.old_primary.look(lines).await? {
            return Ok(Some(why));
        }
        let unrested = self.old_primary.unrested();
        let mut found = self.comparison.compare(&scope).await.complete()?;
        let is_setting = |one: &Difference| one.kind == DifferenceKind::Settings;
        let others = found
            .iter()
            .filter(|one| !is_setting(one) || one.severity != Severity::Pending);
        if let Some(why) = gate.obstacle(others)? {
            return Ok(Some(why));
        }
        // The batches are compared by now, so the look after the rest is short.
        if unrested.is_some() {
            self.old_primary.rest_before_next_look();
            return Ok(unrested);
        }
        // Settings come last, because the standby gives up its safeguards with them.
        here.check_unchanged(self.records).await?;
        pair::settings::carry_over(&scope).await?;
        if found.iter().any(is_setting) {
            found.retain(|one| one.severity != Severity::Pending);
            found.extend(pair::settings::differences(&scope).await?);
        }
        if let Some(why) = gate.obstacle(found.iter())? {
            return Ok(Some(why));
        }
        self.left = found;
        // Those calls took time, in which somebody may have written.
        check_identity(&scope).await?;
        self.old_primary.written_since_look().await
    }

    /// The differences that the switch leaves.
    pub(super) fn lines(&self) -> impl Iterator<Item = Line> {
        self.left.iter().map(Line::of_difference)
    }
}

fn topics_of(records: &[Record]) -> Vec<MirroredTopic> {
    records.iter().map(|record| record.topic.clone()).collect()
}

/// A line per difference, with the flag that accepts it.
fn explain(stops: &[&Difference]) -> String {
    let lines = stops.iter().map(|one| match one.severity {
        Severity::Blocking => format!(
            "{one} To switch all the same, add --accept {}.",
            one.kind.name()
        ),
        _ => one.to_string(),
    });
    lines.collect::<Vec<_>>().join("\n")
}
