//! A planned promotion: fence the source, wait for its last record, and take the writes.

use std::time::Duration;

use corelog_base::Role;

use super::fence::Fence;
use super::gate::{Drain, Gate};
use super::plan::{Command, Line, Plan};
use super::quiescence::{Barrier, PATIENCE};
use super::reversal::Reversal;
use super::rules::{already, check_owner, needs_promotion};
use crate::cluster::Cluster;
use crate::difference::{SwitchDirection, SwitchFlags};
use crate::record::{Record, names, those};
use crate::wait::{Obstacle, Wait};
use crate::{DifferenceKind, Error, Selection, Sides, Step};

pub struct Promotion {
    pub sides: Sides,
    /// New records go back to the source.
    pub reverse: bool,
    /// The operator has stopped the producers.
    pub no_fence: bool,
    /// The mirror's principal at the source, which the fence spares. None: the user of the source's login.
    pub principal: Option<String>,
    /// After this time the fence is lifted, unless the role has changed.
    pub timeout: Duration,
    /// The kinds of blocking differences that don't stop it.
    pub accept: Vec<DifferenceKind>,
}

impl Promotion {
    /// # Errors
    /// `Refused` if one of the topics is not ready; what a cluster refuses.
    pub async fn plan(&self, patterns: &[String]) -> Result<Plan, Error> {
        let records = self.here().select(patterns).await?;
        let missing = self.missing(&records).await?;
        let mut work = self.work(&records)?;
        work.retain(|record| !missing.contains(&record.topic.name));
        // An interrupted promotion is compared only behind its fence: it must go on to its end, or
        // to lifting its fence.
        let unstarted = those(&work, |record| record.note.step == Step::None);
        let differences = if unstarted.is_empty() && !work.is_empty() {
            Vec::new()
        } else {
            Box::pin(self.gate(patterns, &records)?.admit(&unstarted)).await?
        };
        let fences = self
            .fence()
            .design(self.fenced(&work), self.own().as_deref())
            .await?;
        let mut lines = Vec::new();
        for record in &records {
            let mut say = |text: &str| lines.push(Line::of(record, text));
            if missing.contains(&record.topic.name) {
                say("will be created at the source, as a mirror of this cluster");
            } else if needs_promotion(record, self.reverse)? {
                say(&self.fence_text(fences.get(record.name()).map(Vec::as_slice)));
                if record.role() == Role::Mirror {
                    say(
                        "will become writable once it has all of the source's records, group offsets and settings",
                    );
                }
                if self.reverse {
                    say("its new records will go back to the source");
                }
            } else {
                say(&already(record, "is promoted already"));
            }
        }
        lines.extend(differences.iter().map(Line::of_difference));
        if work.iter().any(|record| record.role() == Role::Mirror) {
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
    /// What has kept a topic from being promoted. The text says whether its fence was lifted.
    pub async fn run(&self, plan: Plan) -> Result<Vec<Line>, Error> {
        let command = GatedPromotion {
            promotion: self,
            gate: self.gate(&plan.patterns, &plan.records)?,
        };
        let (records, mut lines) = plan.run(&command, self.here(), self.timeout).await?;
        for record in &records {
            lines.push(Line::of(
                record,
                "is writable. Producers that have moved go on by themselves. Start the other clients with this cluster's address",
            ));
            if record.is_reversed() {
                lines.push(Line::of(
                    record,
                    "its records go back while 'corelog mirror run' is running",
                ));
            }
        }
        let one_way = those(&records, |record| !record.is_reversed());
        match self.reversal().divergences(&one_way).await {
            Ok(found) => lines.extend(found),
            Err(error) => lines.extend(one_way.iter().map(|record| {
                Line::of(record, format!("stranded offsets are not known: {error}"))
            })),
        }
        Ok(lines)
    }

    fn gate(&self, patterns: &[String], records: &[Record]) -> Result<Gate<'_>, Error> {
        Ok(Gate {
            sides: &self.sides,
            selection: Selection::parse(patterns)?,
            direction: SwitchDirection::ToDestination,
            flags: SwitchFlags {
                reverse: self.reverse,
                no_fence: self.no_fence,
                new_offsets: false,
                principal: self.principal.as_deref(),
            },
            accept: &self.accept,
            is_resumed: records.iter().any(Record::is_switching),
        })
    }

    /// The order in which clients move without losing a send.
    fn order_text(&self) -> String {
        let fate = if self.no_fence && !self.turns_source() {
            "are stranded there"
        } else if self.sides.source_has_roles {
            "fail for good after that time"
        } else {
            "fail for good at the fence, with TOPIC_AUTHORIZATION_FAILED"
        };
        format!(
            "Move plain producers to this cluster before the promotion. They retry here for their \
             delivery.timeout.ms, by default 2 minutes in Java. Sends to the source {fate}. Stop an \
             application that reads and writes, promote all of its topics together, and then start it."
        )
    }

    fn here(&self) -> Cluster<'_> {
        Cluster::destination(&self.sides.destination)
    }

    fn fence(&self) -> Fence<'_> {
        Fence::of(&self.sides)
    }

    fn reversal(&self) -> Reversal<'_> {
        Reversal::of(&self.sides)
    }

    fn own(&self) -> Option<String> {
        let of_login = || {
            Some(format!(
                "User:{}",
                self.sides.source.security().login()?.user()?
            ))
        };
        self.principal.clone().or_else(of_login)
    }

    fn turns_source(&self) -> bool {
        self.reverse && self.sides.source_has_roles
    }

    /// A corelog topic is always fenced on its way to becoming a mirror.
    fn fenced<'r>(&self, work: &'r [Record]) -> &'r [Record] {
        if self.no_fence && !self.turns_source() {
            &[]
        } else {
            work
        }
    }

    fn fence_text(&self, principals: Option<&[String]>) -> String {
        match principals {
            None => "will not be fenced. Whatever is written to the source later is stranded there"
                .to_owned(),
            Some(_) if self.sides.source_has_roles => format!(
                "will be fenced at the source. Transactions that stay open for {PATIENCE:?} will be aborted"
            ),
            Some([]) => "the source's ACLs deny Write to its producers already".to_owned(),
            Some(denied) => format!(
                "ACLs at the source will deny Write to {}. They don't bind super users or other principals",
                denied.join(", ")
            ),
        }
    }

    async fn missing(&self, records: &[Record]) -> Result<Vec<String>, Error> {
        if self.turns_source() {
            self.reversal().missing(records).await
        } else {
            Ok(Vec::new())
        }
    }

    fn work(&self, records: &[Record]) -> Result<Vec<Record>, Error> {
        let mut work = Vec::new();
        for record in records {
            check_owner(record, &self.sides.source_cluster)?;
            if needs_promotion(record, self.reverse)? {
                work.push(record.clone());
            }
        }
        Ok(work)
    }

    /// Ends when the source has stopped, and this cluster has all that the source has.
    async fn drain(
        &self,
        gate: &Gate<'_>,
        work: &[Record],
        wait: &mut Wait,
        lines: &mut Vec<Line>,
    ) -> Result<(), Error> {
        gate.check_identity(work).await?;
        self.fence().align(work).await?;
        self.fence().await_effect(work, wait).await?;
        if self.reverse && !self.sides.source_has_roles {
            self.reversal().check_kafka_takes_writes(work).await?;
        }
        let is_exact = self.sides.source_has_roles && work.iter().all(Record::wants_fence);
        let barrier = if is_exact {
            Barrier::Role
        } else {
            Barrier::Other
        };
        let mut drain = gate.drain(work, barrier);
        while wait.goes_on(self.obstacle(work, &mut drain, lines)).await? {}
        if self.turns_source() {
            self.reversal().turn_source(work, wait).await?;
            // A fenced partition takes markers, so only now are its ends final.
            while wait.goes_on(self.obstacle(work, &mut drain, lines)).await? {}
        }
        lines.extend(drain.lines());
        Ok(())
    }

    async fn obstacle(
        &self,
        work: &[Record],
        drain: &mut Drain<'_>,
        lines: &mut Vec<Line>,
    ) -> Result<Obstacle, Error> {
        match Box::pin(drain.look(lines)).await? {
            // Somebody may have deleted an ACL meanwhile.
            None => self.fence().obstacle(work).await,
            obstacle => Ok(obstacle),
        }
    }

    async fn attempt(
        &self,
        gate: &Gate<'_>,
        records: &mut [Record],
        wait: &mut Wait,
        lines: &mut Vec<Line>,
    ) -> Result<(), Error> {
        self.fence().finish_lifting(records).await?;
        let missing = self.missing(records).await?;
        self.reversal().create(records, &missing).await?;
        let work = self.work(records)?;
        if !work.is_empty() {
            let fences = self
                .fence()
                .design(self.fenced(&work), self.own().as_deref())
                .await?;
            let chosen = names(&work);
            let is_chosen = |record: &Record| chosen.contains(&record.topic.name);
            let start = |record: &mut Record| {
                if is_chosen(record) {
                    record.note.step = Step::Promoting;
                }
                if let Some(fence) = fences.get(record.name()) {
                    (record.note.has_fence, record.note.fence) = (true, fence.clone());
                }
            };
            self.here().change(records, start).await?;
            self.drain(gate, &those(records, is_chosen), wait, lines)
                .await?;
            let finish = |record: &mut Record| {
                if is_chosen(record) {
                    record.enter(Role::Writable, Step::None);
                    record.topic.target.reverse = self.reverse;
                }
            };
            self.here().change(records, finish).await?;
        }
        self.here()
            .await_roles(records, &mut Wait::for_brokers())
            .await
    }

    async fn undo(&self, records: &mut [Record]) -> Result<Vec<Line>, Error> {
        // This change and the one to "writable" expect the same revision, so only one of them happens.
        let give_up = |record: &mut Record| match record.state() {
            (Role::Mirror, Step::Promoting) => record.note.step = Step::Lifting,
            (_, Step::Promoting) => record.note.step = Step::None,
            _ => {}
        };
        self.here().change(records, give_up).await?;
        self.fence().finish_lifting(records).await?;
        let line = |record: &Record| {
            let fence = if record.note.has_fence {
                "stays fenced"
            } else {
                "is not fenced"
            };
            Line::of(
                record,
                format!(
                    "has the role '{}' here, and the source {fence}",
                    record.role().name()
                ),
            )
        };
        Ok(records.iter().map(line).collect())
    }
}

/// A promotion with the selection of its plan.
struct GatedPromotion<'a> {
    promotion: &'a Promotion,
    gate: Gate<'a>,
}

impl Command for GatedPromotion<'_> {
    async fn attempt(
        &self,
        records: &mut [Record],
        wait: &mut Wait,
        lines: &mut Vec<Line>,
    ) -> Result<(), Error> {
        self.promotion
            .attempt(&self.gate, records, wait, lines)
            .await
    }

    async fn undo(&self, records: &mut [Record]) -> Result<Vec<Line>, Error> {
        self.promotion.undo(records).await
    }
}
