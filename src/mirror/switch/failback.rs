//! Gives promoted topics back to their source.

use std::time::Duration;

use corelog_base::Role;

use super::cluster::Cluster;
use super::fence::Fence;
use super::plan::{Command, Line, Plan};
use super::quiescence::{Barrier, PATIENCE, Quiescence};
use super::record::{Record, names, those};
use super::rules::{
    busy_group, check_not_reopened, check_owner, check_same_topic, needs_failback, offsets, refuse,
    unconfirmed, unequal, unmoved_group,
};
use super::wait::{Obstacle, Wait};
use crate::{Error, Sides, Step, back, groups};

const DRAINING: (Role, Step) = (Role::Fenced, Step::FailingBack);
const TURNED: (Role, Step) = (Role::Mirror, Step::FailingBack);

pub struct Failback {
    pub sides: Sides,
    /// The records that the source lacks are appended at whatever offsets it gives them.
    pub new_offsets: bool,
    /// After this time a topic that still waits becomes writable again. It doesn't bound writing with new offsets.
    pub timeout: Duration,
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
                say(match self.new_offsets {
                    true => {
                        "the source will get the missing records at new offsets, each at least once. Groups may pass over records that only the source has. Offsets that applications store themselves will be wrong"
                    }
                    false => {
                        "will be a mirror again once the source has all its records and group offsets"
                    }
                });
            } else {
                say("takes no writes here already");
            }
            if record.note.has_fence {
                say("the source's fence will be lifted");
            }
        }
        // An interrupted failback is not refused here: it must go on to its end, or to taking writes again.
        self.check_ready(&those(&records, |record| record.role() == Role::Writable))
            .await?;
        Ok(Plan { lines, records })
    }

    /// # Errors
    /// What has kept a topic from going back. The text says where it takes writes.
    pub async fn run(&self, plan: Plan) -> Result<Vec<Line>, Error> {
        let (records, mut lines) = plan.run(self, self.here(), self.timeout).await?;
        lines.extend(records.iter().map(outcome));
        Ok(lines)
    }

    fn here(&self) -> Cluster<'_> {
        Cluster::destination(&self.sides.destination)
    }

    fn there(&self) -> Cluster<'_> {
        Cluster::source(&self.sides.source)
    }

    async fn check_ready(&self, work: &[Record]) -> Result<(), Error> {
        if work.is_empty() {
            return Ok(());
        }
        self.check_source(work).await?;
        match (self.new_offsets, self.sides.source_has_roles) {
            (true, _) => {}
            (false, true) => {
                let twins = Fence::of(&self.sides).twins(work).await?;
                self.there().await_reports(&twins).await?;
            }
            (false, false) => self.here().await_reports(work).await?,
        }
        let topics = names(work);
        let found = groups::compare(&self.sides.destination, &self.sides.source, &topics).await?;
        refuse(busy_group(&found, "destination"))
    }

    async fn check_source(&self, work: &[Record]) -> Result<(), Error> {
        let topics = self.there().topics(work).await?;
        work.iter()
            .try_for_each(|record| check_same_topic(record, topics.get(record.name())))?;
        let twins = Fence::of(&self.sides).twins(work).await?;
        for (record, twin) in work.iter().zip(&twins) {
            if self.new_offsets && twin.role() != Role::Writable {
                return Err(record.refusal("the source takes no writes. Keep the offsets with 'corelog mirror promote --reverse', or run 'corelog mirror failover' at the source first"));
            }
            if !self.new_offsets && !twin.mirrors(record) {
                return Err(record.refusal("the source is no longer its mirror, and may have other records. Add --new-offsets"));
            }
        }
        Ok(())
    }

    async fn obstacle(
        &self,
        work: &[Record],
        local: &mut Quiescence<'_>,
        lines: &mut Vec<Line>,
    ) -> Result<Obstacle, Error> {
        self.here().check_unchanged(work).await?;
        self.check_source(work).await?;
        // A mirror takes no local marker, so a transaction that is open now would stay open for good.
        let open = local.look(lines).await?;
        if open.is_some() || self.new_offsets {
            return Ok(open);
        }
        let ends = self.there().log_ends(work).await?;
        let asked: Vec<_> = ends.keys().cloned().collect();
        let stable = self.there().last_stable(&asked).await?;
        for (at, end) in local.ends() {
            let differs = [&ends, &stable]
                .into_iter()
                .find_map(|there| unequal(there.get(at).copied(), Some(*end)));
            if let Some(why) = differs {
                return Ok(Some(format!("{at}: {why}")));
            }
        }
        if !self.sides.source_has_roles {
            let standings = self.here().standings(work).await?;
            if let Some(why) = standings
                .iter()
                .find_map(|(at, standing)| Some(format!("{at}: {}", unconfirmed(standing)?)))
            {
                return Ok(Some(why));
            }
        }
        let topics = names(work);
        let found = groups::sync(&self.sides.destination, &self.sides.source, &topics).await?;
        Ok(unmoved_group(&found, "destination"))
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

    async fn append(&self, records: &mut [Record]) -> Result<(), Error> {
        let stop = |record: &mut Record| record.topic.target.reverse = false;
        self.here().change(records, stop).await?;
        for record in records
            .iter_mut()
            .filter(|record| record.state() == DRAINING)
        {
            let check = async || self.check_source(std::slice::from_ref(record)).await;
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
}

impl Command for Failback {
    async fn attempt(
        &self,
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
            let mut local = Quiescence::of(self.here(), &work, Barrier::Role);
            while wait
                .goes_on(self.obstacle(&work, &mut local, lines))
                .await?
            {}
            match self.new_offsets {
                true => self.append(records).await?,
                false => self.advance(records, DRAINING, TURNED).await?,
            }
        }
        self.check_turned(&those(records, |record| record.state() == TURNED))
            .await?;
        self.advance(records, TURNED, (Role::Mirror, Step::Lifting))
            .await?;
        Fence::of(&self.sides).finish_lifting(records).await
    }

    fn check_restart(&self, before: &[Record], now: &[Record]) -> Result<(), Error> {
        before
            .iter()
            .zip(now)
            .try_for_each(|(before, now)| check_not_reopened(before, now))
    }

    async fn undo(&self, records: &mut [Record]) -> Result<Vec<Line>, Error> {
        self.advance(records, DRAINING, (Role::Writable, Step::None))
            .await?;
        Ok(records.iter().map(outcome).collect())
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
            "stays fenced here, because its offsets differ. Restart its clients with the source's address. To mirror it again, delete it here"
        }
        _ => {
            "may be fenced in both clusters. Run the command again, or make it writable here with 'corelog mirror failover'"
        }
    };
    Line::of(record, text)
}
