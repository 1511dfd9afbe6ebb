//! `--during`: what is done to a cluster while it is measured, and how long producers feel it.

use std::collections::BTreeMap;
use std::io;
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use corelog_base::Monotonic;
use serde::Serialize;

use crate::settings::seconds;
use crate::stop::Stop;
use crate::tally::{SLOT, Slot, Window};
use crate::{Error, clock};

/// How often it is looked whether the run was stopped.
const LOOK: Duration = Duration::from_millis(100);

/// A command that runs once, or again and again.
#[derive(Clone, Debug, Serialize)]
pub struct During {
    /// For `sh`. Its variable `CORELOG_BOOTSTRAP` names the brokers that are measured.
    pub command: String,
    /// From the beginning of the measured time to the first start.
    #[serde(rename = "at_s", serialize_with = "seconds")]
    pub at: Duration,
    /// From each start to the next; a run that takes longer leaves some out.
    #[serde(rename = "every_s", serialize_with = "seconds_if_any")]
    pub every: Option<Duration>,
}

fn seconds_if_any<S: serde::Serializer>(
    time: &Option<Duration>,
    out: S,
) -> Result<S::Ok, S::Error> {
    time.map(|time| time.as_secs_f64()).serialize(out)
}

/// One run of the command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Done {
    pub begun: Monotonic,
    pub ended: Monotonic,
    pub status: ExitStatus,
}

/// One run of the command, and what producers felt of it.
#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
pub struct Event {
    /// Since the measured time began.
    pub at_s: f64,
    pub took_s: f64,
    /// The longest that a request waited for its acknowledgement, of those that came before the next event.
    pub pause_ms: f64,
}

/// The pauses of all events, in milliseconds. A percentile is the smallest pause that so many of them
/// do not exceed.
#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
pub struct Pauses {
    pub count: usize,
    pub p50: f64,
    pub p99: f64,
    pub max: f64,
}

impl During {
    /// Runs the command as often as the window has room for, and waits for each run to end.
    ///
    /// # Errors
    /// `Io` if there is no shell.
    pub(crate) fn run(
        &self,
        bootstrap: &[String],
        window: Window,
        stop: &Stop,
    ) -> Result<Vec<Done>, Error> {
        let mut done = Vec::new();
        let mut next = window.begin + self.at;
        while next < window.end {
            while clock::now() < next {
                if stop.is_requested() {
                    return Ok(done);
                }
                clock::sleep_until(next.min(clock::now() + LOOK));
            }
            let begun = clock::now();
            let status = Command::new("sh")
                .args(["-c", &self.command])
                .env("CORELOG_BOOTSTRAP", bootstrap.join(","))
                .stdin(Stdio::null())
                // What is printed there is the result of the run.
                .stdout(io::stderr())
                .status()
                .map_err(Error::io("run the command of an event"))?;
            let ended = clock::now();
            done.push(Done {
                begun,
                ended,
                status,
            });
            let Some(every) = self.every else { break };
            while next <= ended {
                next = next + every;
            }
        }
        Ok(done)
    }
}

/// Why the pauses say nothing.
pub(crate) fn failures(done: &[Done], window: Window) -> Vec<String> {
    let mut failures = Vec::new();
    for done in done {
        if !done.status.success() {
            failures.push(format!("the command failed: {}", done.status));
        }
        if done.ended > window.end {
            failures.push("the command was not done when the measured time was over".to_owned());
        }
    }
    failures
}

/// What producers felt of each run of the command.
pub(crate) fn events(window: Window, slots: &BTreeMap<u64, Slot>, done: &[Done]) -> Vec<Event> {
    let starts = done.iter().map(|done| done.begun.since(window.begin));
    let next = starts.clone().skip(1).chain([Duration::MAX]);
    let each = done.iter().zip(starts.zip(next));
    each.map(|(done, (at, next))| Event {
        at_s: at.as_secs_f64(),
        took_s: done.ended.since(done.begun).as_secs_f64(),
        pause_ms: pause(slots, at, next).as_secs_f64() * 1e3,
    })
    .collect()
}

/// The slowest of the requests that were acknowledged after `from`, up to `until`. A slot does not know
/// when in it a request began: it counts as its end.
fn pause(slots: &BTreeMap<u64, Slot>, from: Duration, until: Duration) -> Duration {
    let of_event = slots.iter().filter_map(|(number, slot)| {
        let end = SLOT.saturating_mul(u32::try_from(number.saturating_add(1)).unwrap_or(u32::MAX));
        let acknowledged = end.saturating_add(slot.slowest);
        (from < acknowledged && acknowledged <= until).then_some(slot.slowest)
    });
    of_event.max().unwrap_or_default()
}

impl Pauses {
    /// None without an event.
    pub(crate) fn of(events: &[Event]) -> Option<Self> {
        let mut all: Vec<f64> = events.iter().map(|event| event.pause_ms).collect();
        all.sort_by(f64::total_cmp);
        let percentile = |percent: usize| {
            let rank = (all.len() * percent).div_ceil(100).max(1);
            all.get(rank - 1).copied()
        };
        Some(Self {
            count: all.len(),
            p50: percentile(50)?,
            p99: percentile(99)?,
            max: percentile(100)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(pause_ms: f64) -> Event {
        Event {
            at_s: 0.0,
            took_s: 0.0,
            pause_ms,
        }
    }

    #[test]
    fn pauses_are_told_by_rank() {
        assert_eq!(Pauses::of(&[]), None);
        let one = Pauses::of(&[event(7.0)]).unwrap();
        assert_eq!((one.p50, one.p99, one.max), (7.0, 7.0, 7.0));
        let events: Vec<Event> = (1..=200).rev().map(|ms| event(f64::from(ms))).collect();
        let all = Pauses::of(&events).unwrap();
        assert_eq!((all.p50, all.p99, all.max), (100.0, 198.0, 200.0));
    }

    /// The command runs at 0.5, 1 and 1.5 s. What is on its way then is held up.
    #[test]
    fn a_pause_belongs_to_the_event_before_its_end() {
        let slot = |ms| Slot {
            requests: 1,
            slowest: Duration::from_millis(ms),
        };
        let mut slots: BTreeMap<u64, Slot> = (0..20).map(|number| (number, slot(2))).collect();
        slots.insert(1, slot(90));
        slots.insert(4, slot(300));
        slots.insert(9, slot(70));
        slots.insert(19, slot(5000));
        let ms = Duration::from_millis;
        assert_eq!(pause(&slots, ms(500), ms(1000)), ms(300));
        assert_eq!(pause(&slots, ms(1000), ms(1500)), ms(70));
        assert_eq!(pause(&slots, ms(1500), Duration::MAX), ms(5000));
        assert_eq!(pause(&slots, ms(9000), Duration::MAX), ms(0));
    }
}
