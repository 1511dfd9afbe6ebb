//! A planned promotion: fences the source, waits for its last record, and makes the mirror
//! writable.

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

/// The command `mirror promote`, which makes the destination the primary without losing records.
pub struct Promotion {
    pub sides: Sides,
    /// Whether new records are mirrored back to the source.
    pub reverse: bool,
    /// Whether to skip the fence, because the operator has stopped the producers.
    pub no_fence: bool,
    /// The mirror's principal at the source, which the fence exempts. The default is the user of
    /// the source's login.
    pub principal: Option<String>,
    /// The time after which the fence is lifted again, unless the role has changed.
    pub timeout: Duration,
    /// The kinds of blocking differences that don't stop the promotion (`--accept`).
    pub accept: Vec<DifferenceKind>,
}

impl Promotion {
    /// Compares the clusters, and plans the promotion of the matching topics. It changes nothing.
    ///
    /// # Errors
    /// `Refused` if one of the topics is not ready. `Client` if a request fails.
    pub async fn plan(&self, patterns: &[String]) -> Result<Plan, Error> {
        let records = self.here().select(patterns).await?;
        let missing = self.missing(&records).await?;
        let mut pending = self.work(&records)?;
        pending.retain(|record| !missing.contains(&record.topic.name));
        // An interrupted promotion is compared only after fencing. A refusal here would leave it
        // neither finished nor rolled back.
        let unstarted = those(&pending, |record| record.note.step == Step::None);
        let differences = if unstarted.is_empty() && !pending.is_empty() {
            Vec::new()
        } else {
            Box::pin(self.gate(patterns, &records)?.admit(&unstarted)).await?
        };
        let fences = self
            .fence()
            .design(self.fenced(&pending), self.own().as_deref())
            .await?;
        let mut lines = Vec::new();
        for record in &records {
            let mut add_line = |text: &str| lines.push(Line::of(record, text));
            if missing.contains(&record.topic.name) {
                add_line("will be created at the source, as a mirror of this cluster");
            } else if needs_promotion(record, self.reverse)? {
                add_line(&self.fence_text(fences.get(record.name()).map(Vec::as_slice)));
                if record.role() == Role::Mirror {
                    add_line(
                        "will become writable once it has all of the source's records, group offsets and settings",
                    );
                }
                if self.reverse {
                    add_line("its new records will go back to the source");
                }
            } else {
                add_line(&already(record, "is promoted already"));
            }
        }
        lines.extend(differences.iter().map(Line::of_difference));
        if pending.iter().any(|record| record.role() == Role::Mirror) {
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
    /// If a topic could not be promoted. The message states whether its fence was lifted.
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
            Ok(divergences) => lines.extend(divergences),
            Err(error) => lines.extend(one_way.iter().map(|record| {
                Line::of(record, format!("stranded offsets are not known: {error}"))
            })),
        }
        Ok(lines)
    }

    /// Creates the gate that decides whether this promotion may start and finish.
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

    /// Returns advice on the order in which to move clients without losing a send.
    fn order_text/*>client_instructions*/(&self) -> String {
        let outcome = if self.no_fence && !self.turns_source() {
            "are stranded there"
        } else if self.sides.source_has_roles {
            "fail for good after that time"
        } else {
            "fail for good at the fence, with TOPIC_AUTHORIZATION_FAILED"
        };
        format!(
            "Move plain producers to this cluster before the promotion. They retry here for their \
             delivery.timeout.ms, by default 2 minutes in Java. Sends to the source {outcome}. Stop an \
             application that reads and writes, promote all of its topics together, and then start it."
        )
    }

    fn here/*>destination*/(&self) -> Cluster<'_> {
        Cluster::destination(&self.sides.destination)
    }

    fn fence(&self) -> Fence<'_> {
        Fence::of(&self.sides)
    }

    fn reversal(&self) -> Reversal<'_> {
        Reversal::of(&self.sides)
    }

    /// Returns the mirror's principal at the source, from the flag or else from the login.
    fn own/*>mirror_principal*/(&self) -> Option<String> {
        let from_login = || {
            Some(format!(
                "User:{}",
                self.sides.source.security().login()?.user()?
            ))
        };
        self.principal.clone().or_else(from_login)
    }

    /// Returns whether the topics of a corelog source become mirrors of the promoted ones.
    fn turns_source/*>demotes_source*/(&self) -> bool {
        self.reverse && self.sides.source_has_roles
    }

    /// Returns all `pending` topics, or none with `--no-fence`. A corelog topic is always fenced
    /// before it becomes a mirror.
    fn fenced/*>topics_to_fence*/<'r>(&self, pending: &'r [Record]) -> &'r [Record] {
        if self.no_fence && !self.turns_source() {
            &[]
        } else {
            pending
        }
    }

    /// Describes a topic's fence for the plan. `principals` is `None` if there will be no fence.
    fn fence_text/*>describe_fence*/(&self, principals: Option<&[String]>) -> String {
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

    /// Returns the names of the promoted topics that `--reverse` must create at a corelog source.
    async fn missing/*>missing_at_source*/(&self, records: &[Record]) -> Result<Vec<String>, Error> {
        if self.turns_source() {
            self.reversal().missing(records).await
        } else {
            Ok(Vec::new())
        }
    }

    /// Returns the topics for which the promotion has work to do. Fails if a topic belongs to
    /// another source, or its state allows no promotion.
    fn work/*>topics_to_promote*/(&self, records: &[Record]) -> Result<Vec<Record>, Error> {
        let mut pending = Vec::new();
        for record in records {
            check_owner(record, &self.sides.source_cluster)?;
            if needs_promotion(record, self.reverse)? {
                pending.push(record.clone());
            }
        }
        Ok(pending)
    }

    /// Fences the source, and waits until it is quiescent and the destination has caught up. With
    /// `--reverse`, it also makes mirrors of a corelog source's topics.
    async fn drain/*>fence_and_drain*/(
        &self,
        gate: &Gate<'_>,
        pending: &[Record],
        poller: &mut Wait,
        lines: &mut Vec<Line>,
    ) -> Result<(), Error> {
        gate.check_identity(pending).await?;
        self.fence().align(pending).await?;
        self.fence().await_effect(pending, poller).await?;
        if self.reverse && !self.sides.source_has_roles {
            self.reversal().check_kafka_takes_writes(pending).await?;
        }
        let is_exact = self.sides.source_has_roles && pending.iter().all(Record::wants_fence);
        let barrier = if is_exact {
            Barrier::Role
        } else {
            Barrier::Other
        };
        let mut drain = gate.drain(pending, barrier);
        while poller.goes_on(self.obstacle(pending, &mut drain, lines)).await? {}
        if self.turns_source() {
            self.reversal().turn_source(pending, poller).await?;
            // A fenced partition still accepts markers, so its log end is final only now.
            while poller.goes_on(self.obstacle(pending, &mut drain, lines)).await? {}
        }
        lines.extend(drain.lines());
        Ok(())
    }

    /// Checks once that the destination has caught up, and that the fence still holds.
    async fn obstacle/*>check_drained*/(
        &self,
        pending: &[Record],
        drain: &mut Drain<'_>,
        lines: &mut Vec<Line>,
    ) -> Result<Obstacle, Error> {
        match Box::pin(drain.look(lines)).await? {
            // Somebody may have deleted an ACL meanwhile.
            None => self.fence().obstacle(pending).await,
            obstacle => Ok(obstacle),
        }
    }

    /// Performs the remaining steps: records the fence, sets it, waits for the destination to catch
    /// up, and makes its topics writable.
    async fn attempt(
        &self,
        gate: &Gate<'_>,
        records: &mut [Record],
        poller: &mut Wait,
        lines: &mut Vec<Line>,
    ) -> Result<(), Error> {
        // An interrupted command may have left a fence half lifted.
        self.fence().finish_lifting(records).await?;
        let missing = self.missing(records).await?;
        self.reversal().create(records, &missing).await?;
        let pending = self.work(records)?;
        if !pending.is_empty() {
            let fences = self
                .fence()
                .design(self.fenced(&pending), self.own().as_deref())
                .await?;
            let pending_names = names(&pending);
            let is_pending = |record: &Record| pending_names.contains(&record.topic.name);
            let start = |record: &mut Record| {
                if is_pending(record) {
                    record.note.step = Step::Promoting;
                }
                if let Some(fence) = fences.get(record.name()) {
                    record.note.has_fence = true;
                    record.note.fence = fence.clone();
                }
            };
            self.here().change(records, start).await?;
            self.drain(gate, &those(records, is_pending), poller, lines)
                .await?;
            let finish = |record: &mut Record| {
                if is_pending(record) {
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

    /// Cancels the promotion, lifts the fences of the topics that are still mirrors, and describes
    /// each topic's state.
    async fn undo/*>roll_back*/(&self, records: &mut [Record]) -> Result<Vec<Line>, Error> {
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

/// A promotion together with the gate for its plan's topics.
struct GatedPromotion<'a> {
    promotion: &'a Promotion,
    gate: Gate<'a>,
}

impl Command for GatedPromotion<'_> {
    async fn attempt(
        &self,
        records: &mut [Record],
        poller: &mut Wait,
        lines: &mut Vec<Line>,
    ) -> Result<(), Error> {
        self.promotion
            .attempt(&self.gate, records, poller, lines)
            .await
    }

    async fn undo(&self, records: &mut [Record]) -> Result<Vec<Line>, Error> {
        self.promotion.undo(records).await
    }
}
