//! A failback: fences promoted topics, waits until the source has their records, and makes it the
//! primary again.

use std::time::Duration;

use corelog_base::Role;

use super::fence::Fence;
use super::gate::Gate;
use super::plan::{Command, Line, Plan};
use super::quiescence::{Barrier, PATIENCE};
use super::rules::{check_not_reopened, check_owner, needs_failback, refuse};
use crate::cluster::Cluster;
use crate::comparison::offsets;
use crate::difference::{SwitchDirection, SwitchFlags};
use crate::record::{Record, those};
use crate::wait::Wait;
use crate::{DifferenceKind, Error, Selection, Sides, Step, back};

/// The state of a topic that is fenced at the destination, while the source catches up.
const DRAINING: (Role, Step) = (Role::Fenced, Step::FailingBack);
/// The state of a topic that is a mirror again, while the source is still fenced.
const TURNED/*>DEMOTED*/: (Role, Step) = (Role::Mirror, Step::FailingBack);

/// The command `mirror failback`, which makes the source the primary of promoted topics again.
pub struct Failback {
    pub sides: Sides,
    /// Whether the records that the source lacks are appended at whatever offsets it assigns.
    pub new_offsets: bool,
    /// The time after which a topic that is still waiting becomes writable again. It doesn't limit
    /// the copy with new offsets.
    pub timeout: Duration,
    /// The kinds of blocking differences that don't stop the failback (`--accept`).
    pub accept: Vec<DifferenceKind>,
}

impl Failback {
    /// Compares the clusters, and plans the failback of the matching topics. It changes nothing.
    ///
    /// # Errors
    /// `Refused` if one of the topics is not ready. `Client` if a request fails.
    pub async fn plan(&self, patterns: &[String]) -> Result<Plan, Error> {
        let records = self.here().select(patterns).await?;
        let mut lines = Vec::new();
        for record in &records {
            check_owner(record, &self.sides.source_cluster)?;
            let mut add_line = |text: &str| lines.push(Line::of(record, text));
            if needs_failback(record, self.new_offsets)? {
                add_line(&format!(
                    "will be fenced here. Transactions that stay open for {PATIENCE:?} will be aborted"
                ));
                add_line(if self.new_offsets {
                    "the source will get the missing records at new offsets, each at least once. Groups may pass over records that only the source has. Offsets that applications store themselves will be wrong"
                } else {
                    "will be a mirror again once the source has all its records, group offsets and settings"
                });
            } else {
                add_line("takes no writes here already");
            }
            if record.note.has_fence {
                add_line("the source's fence will be lifted");
            }
        }
        // An interrupted failback is compared only after fencing. A refusal here would leave it
        // neither finished nor rolled back.
        let unstarted = those(&records, |record| record.role() == Role::Writable);
        let has_started = records.iter().any(Record::is_switching);
        let differences = if unstarted.is_empty() && has_started {
            Vec::new()
        } else {
            Box::pin(self.gate(patterns, &records)?.admit(&unstarted)).await?
        };
        lines.extend(differences.iter().map(Line::of_difference));
        if !unstarted.is_empty() {
            lines.push(Line::general(self.order_text()));
        }
        Ok(Plan {
            lines,
            differences,
            records,
            patterns: patterns.to_vec(),
        })
    }

    /// Executes the plan, and returns the lines to print.
    ///
    /// # Errors
    /// If a topic could not fail back. The message states which cluster accepts its writes.
    pub async fn run(&self, plan: Plan) -> Result<Vec<Line>, Error> {
        let command = GatedFailback {
            failback: self,
            gate: self.gate(&plan.patterns, &plan.records)?,
        };
        let (records, mut lines) = plan.run(&command, self.here(), self.timeout).await?;
        lines.extend(records.iter().map(outcome));
        Ok(lines)
    }

    fn here/*>destination*/(&self) -> Cluster<'_> {
        Cluster::destination(&self.sides.destination)
    }

    fn there/*>source*/(&self) -> Cluster<'_> {
        Cluster::source(&self.sides.source)
    }

    /// Creates the gate that decides whether this failback may start and finish.
    fn gate(&self, patterns: &[String], records: &[Record]) -> Result<Gate<'_>, Error> {
        Ok(Gate {
            sides: &self.sides,
            selection: Selection::parse(patterns)?,
            direction: SwitchDirection::ToSource,
            flags: SwitchFlags {
                new_offsets: self.new_offsets,
                ..SwitchFlags::default()
            },
            accept: &self.accept,
            is_resumed: records.iter().any(Record::is_switching),
        })
    }

    /// Returns advice on the order in which to move clients without losing a send.
    fn order_text/*>client_instructions*/(&self) -> &'static str {
        if self.sides.source_has_roles && !self.new_offsets {
            "Move plain producers to the source before the failback. They retry there for their \
             delivery.timeout.ms. Stop the other clients, and start them there afterwards."
        } else {
            "Stop all clients before the failback, and start them at the source only afterwards. \
             A send that reaches a fence in Kafka fails for good."
        }
    }

    /// Moves the topics that are in the state `from` to the state `to`, and stores the change.
    async fn advance(
        &self,
        records: &mut [Record],
        from: (Role, Step),
        to: (Role, Step),
    ) -> Result<(), Error> {
        let edit = |record: &mut Record| {
            if record.state() == from {
                record.enter(to.0, to.1);
            }
        };
        self.here().change(records, edit).await
    }

    /// Ends reverse mirroring, and appends the missing records of each fenced topic to the source.
    async fn append/*>append_with_new_offsets*/(&self, gate: &Gate<'_>, records: &mut [Record]) -> Result<(), Error> {
        let stop_reverse = |record: &mut Record| record.topic.target.reverse = false;
        self.here().change(records, stop_reverse).await?;
        for record in records
            .iter_mut()
            .filter(|record| record.state() == DRAINING)
        {
            let check = async || gate.check_identity(std::slice::from_ref(record)).await;
            back::copy_with_new_offsets(&self.sides, &record.topic, check).await?;
            // Record each topic as soon as it is done, so that a repeated command doesn't write it
            // again.
            self.advance(
                std::slice::from_mut(record),
                DRAINING,
                (Role::Fenced, Step::Lifting),
            )
            .await?;
        }
        Ok(())
    }

    /// Fails unless the source has every offset that these topics had when they became mirrors. A
    /// marker that arrived just before the role change would take the offset of the source's next
    /// record.
    async fn check_turned/*>check_source_is_complete*/(&self, demoted: &[Record]) -> Result<(), Error> {
        if demoted.is_empty() {
            return Ok(());
        }
        self.here()
            .await_roles(demoted, &mut Wait::for_brokers())
            .await?;
        let ends = self.there().log_ends(demoted).await?;
        let statuses = self.here().standings(demoted).await?;
        refuse(statuses.iter().find_map(|(partition, status)| {
            let range = offsets(
                ends.get(partition).copied().unwrap_or_default(),
                status.role_offset,
            )?;
            Some(format!(
                "{partition}: the source lacks {range}, so its fence stays"
            ))
        }))
    }

    /// Performs the remaining steps: fences the destination, waits for the source to catch up,
    /// changes the roles, and lifts the source's fence.
    async fn attempt(
        &self,
        gate: &Gate<'_>,
        records: &mut [Record],
        poller: &mut Wait,
        lines: &mut Vec<Line>,
    ) -> Result<(), Error> {
        for record in &*records {
            check_owner(record, &self.sides.source_cluster)?;
            needs_failback(record, self.new_offsets)?;
        }
        self.advance(records, (Role::Writable, Step::None), DRAINING)
            .await?;
        let draining = those(records, |record| record.state() == DRAINING);
        if !draining.is_empty() {
            self.here().await_roles(&draining, poller).await?;
            let mut drain = gate.drain(&draining, Barrier::Role);
            while poller.goes_on(Box::pin(drain.look(lines))).await? {}
            lines.extend(drain.lines());
            if self.new_offsets {
                self.append(gate, records).await?;
            } else {
                self.advance(records, DRAINING, TURNED).await?;
            }
        }
        self.check_turned(&those(records, |record| record.state() == TURNED))
            .await?;
        self.advance(records, TURNED, (Role::Mirror, Step::Lifting))
            .await?;
        Fence::of(&self.sides).finish_lifting(records).await
    }

    /// Makes the topics that are still draining writable again, and describes each topic's state.
    async fn undo/*>roll_back*/(&self, records: &mut [Record]) -> Result<Vec<Line>, Error> {
        self.advance(records, DRAINING, (Role::Writable, Step::None))
            .await?;
        Ok(records.iter().map(outcome).collect())
    }
}

/// A failback together with the gate for its plan's topics.
struct GatedFailback<'a> {
    failback: &'a Failback,
    gate: Gate<'a>,
}

impl Command for GatedFailback<'_> {
    async fn attempt(
        &self,
        records: &mut [Record],
        poller: &mut Wait,
        lines: &mut Vec<Line>,
    ) -> Result<(), Error> {
        self.failback
            .attempt(&self.gate, records, poller, lines)
            .await
    }

    fn check_restart(&self, before: &[Record], after: &[Record]) -> Result<(), Error> {
        before
            .iter()
            .zip(after)
            .try_for_each(|(before, after)| check_not_reopened(before, after))
    }

    async fn undo(&self, records: &mut [Record]) -> Result<Vec<Line>, Error> {
        self.failback.undo(records).await
    }
}

/// Describes a topic's state after a failback, and the operator's next step.
fn outcome/*>outcome_line*/(record: &Record) -> Line {
    let text = match record.state() {
        (Role::Writable, _) if record.is_reversed() => "is writable here",
        (Role::Writable, _) => {
            "is writable here, and --reverse is off: no records go back to the source until you run 'corelog mirror failback --new-offsets'"
        }
        (Role::Mirror, Step::None) => "is a mirror. Restart its clients with the source's address",
        (_, Step::None) => {
            "stays fenced here, because its offsets differ. Restart its clients with the source's address. To mirror it again, delete it here, at the destination, and run 'corelog mirror include'"
        }
        _ => {
            "may be fenced in both clusters. Run the command again, or make it writable here with 'corelog mirror failover'"
        }
    };
    Line::of(record, text)
}
