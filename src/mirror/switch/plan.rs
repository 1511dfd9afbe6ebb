//! What a command will do, and the loop that does it.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::record::{Record, is_unchanged};
use crate::wait::Wait;
use crate::{Difference, Error, Kind, Severity};

/// The topics that a command has chosen. It runs on no others, whatever matches by then.
#[derive(Default)]
pub struct Plan {
    pub lines: Vec<Line>,
    /// The result of the comparison. Each also has a line.
    pub differences: Vec<Difference>,
    pub(super) records: Vec<Record>,
    /// The patterns that chose the topics.
    pub(super) patterns: Vec<String>,
}

/// A sentence for the operator.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Line {
    /// Empty if the sentence is about no single topic.
    pub topic: String,
    pub text: String,
}

impl Line {
    pub(super) fn general(text: impl Into<String>) -> Self {
        Self {
            topic: String::new(),
            text: text.into(),
        }
    }

    /// For a difference that doesn't stop a planned switch.
    pub(super) fn of_difference(difference: &Difference) -> Self {
        let label = match difference.severity {
            Severity::Blocking => "accepted",
            severity => severity.name(),
        };
        Self {
            topic: difference.topic.clone().unwrap_or_default(),
            text: format!("{label}: {difference}"),
        }
    }

    pub(super) fn of(record: &Record, text: impl Into<String>) -> Self {
        Self {
            topic: record.topic.name.clone(),
            text: text.into(),
        }
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.topic.is_empty() {
            return f.write_str(&self.text);
        }
        write!(f, "{}: {}", self.topic, self.text)
    }
}

pub(super) trait Command {
    /// Goes on from wherever the records stand. It keeps its own changes in `records`.
    async fn attempt(
        &self,
        records: &mut [Record],
        wait: &mut Wait,
        lines: &mut Vec<Line>,
    ) -> Result<(), Error>;

    /// Refuses to start over if that would take back what another command has done.
    fn check_restart(&self, _before: &[Record], _now: &[Record]) -> Result<(), Error> {
        Ok(())
    }

    /// Lets producers write again after a failure, where that is safe. Gives sentences on what holds now.
    async fn undo(&self, records: &mut [Record]) -> Result<Vec<Line>, Error>;
}

impl Plan {
    /// A failed attempt starts over if another command has changed a record. Otherwise it is undone.
    pub(super) async fn run(
        self,
        command: &impl Command,
        here: Cluster<'_>,
        timeout: Duration,
    ) -> Result<(Vec<Record>, Vec<Line>), Error> {
        let mut records = here.reread(&self.records).await?;
        let started = Instant::now();
        let mut lines = Vec::new();
        loop {
            let mut wait = Wait::lasting(timeout.saturating_sub(started.elapsed()));
            let Err(error) = command.attempt(&mut records, &mut wait, &mut lines).await else {
                let mut shown = BTreeSet::from_iter(self.lines);
                lines.retain(|line| shown.insert(line.clone()));
                return Ok((records, lines));
            };
            let undone = match here.reread(&records).await {
                Ok(mut now) if !is_unchanged(&records, &now) && started.elapsed() < timeout => {
                    if let Err(error) = command.check_restart(&records, &now) {
                        let undone = command.undo(&mut now).await;
                        return Err(explained(error, &lines, undone));
                    }
                    records = now;
                    continue;
                }
                Ok(mut now) => command.undo(&mut now).await,
                Err(error) => Err(error),
            };
            return Err(explained(error, &lines, undone));
        }
    }
}

fn explained(error: Error, done: &[Line], undone: Result<Vec<Line>, Error>) -> Error {
    let lines = done.iter().chain(undone.iter().flatten());
    let mut more: Vec<String> = lines.map(Line::to_string).collect();
    if let Err(error) = undone {
        more.push(format!(
            "Producers may still be fenced, so run the command again: {error}"
        ));
    }
    if more.is_empty() {
        error
    } else {
        Error::new(Kind::Refused, format!("{error}\n{}", more.join("\n")))
    }
}
