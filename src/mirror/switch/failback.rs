//! Gives promoted topics back to their source.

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

const DRAINING: (Role, Step) = (Role::Fenced, Step::FailingBack);
const TURNED: (Role, Step) = (Role::Mirror, Step::FailingBack);

pub struct Failback {
    pub sides: Sides,
    /// The records that the source lacks are appended at whatever offsets it gives them.
    pub new_offsets: bool,
    /// After this time a topic that still waits becomes writable again. It doesn't bound writing with new offsets.
    pub timeout: Duration,
    /// The kinds of blocking differences that don't stop it.
    pub accept: Vec<DifferenceKind>,
}

impl Failback {
    /// # Errors
    /// `Refused` if one of the topics is not ready; what a cluster refuses.
    pub async fn plan(&self, patterns: &[String]) -> Result<Plan, Error> {
        let records = self.here().select(patterns).await?;
        let mut lines = Vec::new();
        for record in &records {
            check_owner(record, &self.sides.source_cluster)?;
            let mut say = |text: &str| lines.push(Line::of(record, text));
            if needs_failback(record, self.new_offsets)? {
                say(&format!(
                    "will be fenced here. Transactions that stay open for {PATIENCE:?} will be aborted"
                ));
                say(if self.new_offsets {
                    "the source will get the missing records at new offsets, each at least once. Groups may pass over records that only the source has. Offsets that applications store themselves will be wrong"
                } else {
                    "will be a mirror again once the source has all its records, group offsets and settings"
                });
            } else {
                say("takes no writes here already");
            }
            if record.note.has_fence {
                say("the source's fence will be lifted");
            }
        }
        // An interrupted failback is compared only behind its fence: it must go on to its end, or
        // to taking writes again.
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

    /// # Errors
    /// What has kept a topic from going back. The text says where it takes writes.
    pub async fn run(&self, plan: Plan) -> Result<Vec<Line>, Error> {
        let command = GatedFailback {
            failback: self,
            gate: self.gate(&plan.patterns, &plan.records)?,
        };
        let (records, mut lines) = plan.run(&command, self.here(), self.timeout).await?;
        lines.extend(records.iter().map(outcome));
        Ok(lines)
    }

    fn here(&self) -> Cluster<'_> {
        Cluster::destination(&self.sides.destination)
    }

    fn there(&self) -> Cluster<'_> {
        Cluster::source(&self.sides.source)
    }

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

    /// The order in which clients move without losing a send.
    fn order_text(&self) -> &'static str {
        if self.sides.source_has_roles && !self.new_offsets {
            "Move plain producers to the source before the failback. They retry there for their \
             delivery.timeout.ms. Stop the other clients, and start them there afterwards."
        } else {
            "Stop all clients before the failback, and start them at the source only afterwards. \
             A send that reaches a fence in Kafka fails for good."
        }
    }

    /// Moves the records that are in one state to the next.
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

    async fn append(&self, gate: &Gate<'_>, records: &mut [Record]) -> Result<(), Error> {
        let stop = |record: &mut Record| record.topic.target.reverse = false;
        self.here().change(records, stop).await?;
        for record in records
            .iter_mut()
            .filter(|record| record.state() == DRAINING)
        {
            let check = async || gate.check_identity(std::slice::from_ref(record)).await;
            back::copy_with_new_offsets(&self.sides, &record.topic, check).await?;
            // Topic by topic, so that a repeated command doesn't write a finished one again.
            self.advance(
                std::slice::from_mut(record),
                DRAINING,
                (Role::Fenced, Step::Lifting),
            )
            .await?;
        }
        Ok(())
    }

    /// A marker that came just before the role would take the offset of the source's next record.
    async fn check_turned(&self, turned: &[Record]) -> Result<(), Error> {
        if turned.is_empty() {
            return Ok(());
        }
        self.here()
            .await_roles(turned, &mut Wait::for_brokers())
            .await?;
        let ends = self.there().log_ends(turned).await?;
        let standings = self.here().standings(turned).await?;
        refuse(standings.iter().find_map(|(at, standing)| {
            let range = offsets(
                ends.get(at).copied().unwrap_or_default(),
                standing.role_offset,
            )?;
            Some(format!(
                "{at}: the source lacks {range}, so its fence stays"
            ))
        }))
    }

    async fn attempt(
        &self,
        gate: &Gate<'_>,
        records: &mut [Record],
        wait: &mut Wait,
        lines: &mut Vec<Line>,
    ) -> Result<(), Error> {
        for record in &*records {
            check_owner(record, &self.sides.source_cluster)?;
            needs_failback(record, self.new_offsets)?;
        }
        self.advance(records, (Role::Writable, Step::None), DRAINING)
            .await?;
        let work = those(records, |record| record.state() == DRAINING);
        if !work.is_empty() {
            self.here().await_roles(&work, wait).await?;
            let mut drain = gate.drain(&work, Barrier::Role);
            while wait.goes_on(Box::pin(drain.look(lines))).await? {}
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

    async fn undo(&self, records: &mut [Record]) -> Result<Vec<Line>, Error> {
        self.advance(records, DRAINING, (Role::Writable, Step::None))
            .await?;
        Ok(records.iter().map(outcome).collect())
    }
}

/// A failback with the selection of its plan.
struct GatedFailback<'a> {
    failback: &'a Failback,
    gate: Gate<'a>,
}

impl Command for GatedFailback<'_> {
    async fn attempt(
        &self,
        records: &mut [Record],
        wait: &mut Wait,
        lines: &mut Vec<Line>,
    ) -> Result<(), Error> {
        self.failback
            .attempt(&self.gate, records, wait, lines)
            .await
    }

    fn check_restart(&self, before: &[Record], now: &[Record]) -> Result<(), Error> {
        before
            .iter()
            .zip(now)
            .try_for_each(|(before, now)| check_not_reopened(before, now))
    }

    async fn undo(&self, records: &mut [Record]) -> Result<Vec<Line>, Error> {
        self.failback.undo(records).await
    }
}

fn outcome(record: &Record) -> Line {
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
