//! A planned promotion: fence the source, wait for its last record, and take the writes.

use std::time::Duration;

use corelog_base::{MirrorStanding, Offset, Role};

use super::cluster::{Cluster, Each};
use super::fence::Fence;
use super::history::check_history;
use super::plan::{Command, Line, Plan};
use super::quiescence::{Barrier, PATIENCE, Quiescence};
use super::record::{Record, names, those};
use super::reversal::Reversal;
use super::rules::{
    busy_group, check_owner, check_same_topic, needs_promotion, refuse, unequal, unmoved_group,
    unready,
};
use super::wait::{Obstacle, Wait};
use crate::{Error, Sides, Step, groups};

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
}

impl Promotion {
    /// # Errors
    /// `Refused` if one of the topics is not ready; what a cluster refuses.
    pub async fn plan(&self, patterns: &[String]) -> Result<Plan, Error> {
        let records = self.here().select(patterns).await?;
        let missing = self.missing(&records).await?;
        let mut work = self.work(&records)?;
        work.retain(|record| !missing.contains(&record.topic.name));
        // An interrupted promotion is not refused here: it must go on to its end, or to lifting its fence.
        self.check_ready(&those(&work, |record| record.note.step == Step::None))
            .await?;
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
                        "will become writable once it has all of the source's records and group offsets",
                    );
                }
                if self.reverse {
                    say("its new records will go back to the source");
                }
            } else {
                say("is promoted already");
            }
        }
        Ok(Plan { lines, records })
    }

    /// # Errors
    /// What has kept a topic from being promoted. The text says whether its fence was lifted.
    pub async fn run(&self, plan: Plan) -> Result<Vec<Line>, Error> {
        let (records, mut lines) = plan.run(self, self.here(), self.timeout).await?;
        for record in &records {
            lines.push(Line::of(
                record,
                "is writable. Restart its producers with this cluster's address",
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

    fn here(&self) -> Cluster<'_> {
        Cluster::destination(&self.sides.destination)
    }

    fn there(&self) -> Cluster<'_> {
        Cluster::source(&self.sides.source)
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
        match self.turns_source() {
            true => self.reversal().missing(records).await,
            false => Ok(Vec::new()),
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

    async fn check_topics(&self, work: &[Record]) -> Result<(), Error> {
        let topics = self.there().topics(work).await?;
        work.iter()
            .try_for_each(|record| check_same_topic(record, topics.get(record.name())))
    }

    async fn check_ready(&self, work: &[Record]) -> Result<(), Error> {
        self.check_topics(work).await?;
        let mirrors = those(work, is_mirror);
        if !mirrors.is_empty() {
            self.here().await_reports(&mirrors).await?;
            let topics = names(&mirrors);
            let found =
                groups::compare(&self.sides.source, &self.sides.destination, &topics).await?;
            refuse(busy_group(&found, "source"))?;
        }
        if self.reverse {
            self.reversal().check_allowed(work).await?;
            self.reversal()
                .check_ends(&those(work, |record| !is_mirror(record)))
                .await?;
        }
        Ok(())
    }

    /// Ends when the source has stopped, and this cluster has all that the source has.
    async fn drain(
        &self,
        work: &[Record],
        wait: &mut Wait,
        lines: &mut Vec<Line>,
    ) -> Result<(), Error> {
        self.check_topics(work).await?;
        self.fence().align(work).await?;
        self.fence().await_effect(work, wait).await?;
        if self.reverse {
            self.reversal().check_allowed(work).await?;
        }
        let is_exact = self.sides.source_has_roles && work.iter().all(Record::wants_fence);
        let barrier = if is_exact {
            Barrier::Role
        } else {
            Barrier::Other
        };
        let mut source = Quiescence::of(self.there(), work, barrier);
        while wait
            .goes_on(self.obstacle(work, &mut source, lines))
            .await?
        {}
        if self.turns_source() {
            self.reversal().turn_source(work, wait).await?;
            // A fenced partition takes markers, so only now are its ends final.
            while wait
                .goes_on(self.obstacle(work, &mut source, lines))
                .await?
            {}
        }
        Ok(())
    }

    async fn obstacle(
        &self,
        work: &[Record],
        source: &mut Quiescence<'_>,
        lines: &mut Vec<Line>,
    ) -> Result<Obstacle, Error> {
        self.here().check_unchanged(work).await?;
        if let Some(why) = source.look(lines).await? {
            return Ok(Some(why));
        }
        let standings = self.here().standings(work).await?;
        let mirrors = names(&those(work, is_mirror));
        if let Some(why) = lacking(&mirrors, source.ends(), &standings) {
            return Ok(Some(why));
        }
        self.reversal()
            .check_ends(&those(work, |record| !is_mirror(record)))
            .await?;
        if !mirrors.is_empty() {
            let found = groups::sync(&self.sides.source, &self.sides.destination, &mirrors).await?;
            if let Some(why) = unmoved_group(&found, "source") {
                return Ok(Some(why));
            }
        }
        check_history(&self.sides, &standings).await?;
        self.check_topics(work).await?;
        // Those calls took time, in which somebody may have written, or deleted an ACL.
        if self.there().log_ends(work).await? != *source.ends() {
            return Ok(Some("the source is still being written to".to_owned()));
        }
        self.fence().obstacle(work).await
    }
}

impl Command for Promotion {
    async fn attempt(
        &self,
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
            self.drain(&those(records, is_chosen), wait, lines).await?;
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

fn is_mirror(record: &Record) -> bool {
    record.role() == Role::Mirror
}

/// The first partition of these topics, in either cluster, that is not completely mirrored. `topics` is sorted.
fn lacking(topics: &[String], ends: &Each<Offset>, standings: &Each<MirrorStanding>) -> Obstacle {
    let both = ends.keys().chain(standings.keys());
    both.filter(|at| topics.binary_search(&at.topic).is_ok())
        .find_map(|at| {
            let standing = standings.get(at);
            let why = unequal(ends.get(at).copied(), standing.map(|standing| standing.end));
            Some(format!(
                "{at}: {}",
                why.or_else(|| standing.and_then(unready))?
            ))
        })
}
