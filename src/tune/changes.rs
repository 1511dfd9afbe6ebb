//! `apply` and `undo`.

use std::collections::BTreeSet;

use crate::error::Error;
use crate::finding::{Finding, Verdict};
use crate::former::{Former, Saved};
use crate::host::Host;
use crate::probes::{Broker, survey};
use crate::table::Selection;
use crate::value::{Change, Form};

/// What a write to a managed interrupt returns: EIO in older kernels, EPERM in newer ones.
const MANAGED: [i32; 2] = [5, 1];

/// What became of the files of one setting. Files that fared differently have an outcome each.
#[derive(Debug)]
pub struct Outcome {
    pub id: String,
    pub name: String,
    pub before: String,
    pub after: String,
    pub effect: Effect,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Effect {
    Changed,
    /// The kernel places this interrupt itself. That is no failure.
    Managed,
    /// Somebody else has changed the value since `apply`, so `undo` leaves it.
    Kept,
    /// The device was removed since `apply`.
    Gone,
    Failed(String),
}

impl Effect {
    /// As programs read it.
    pub fn word(&self) -> &'static str {
        match self {
            Self::Changed => "changed",
            Self::Managed => "managed",
            Self::Kept => "kept",
            Self::Gone => "gone",
            Self::Failed(_) => "failed",
        }
    }

    /// Why the value was not changed.
    pub fn reason(&self) -> Option<&str> {
        match self {
            Self::Changed => None,
            Self::Managed => Some("the kernel refuses to move them"),
            Self::Kept => Some("somebody else has changed it since"),
            Self::Gone => Some("the host no longer has it"),
            Self::Failed(why) => Some(why),
        }
    }
}

#[derive(Debug)]
pub struct Applied {
    pub outcomes: Vec<Outcome>,
    /// What still deviates, and only a person can change.
    pub by_hand: Vec<Finding>,
}

#[derive(Debug)]
pub struct Undone {
    pub outcomes: Vec<Outcome>,
    /// The last `apply` was in an earlier boot, so nothing is left of it.
    pub has_rebooted: bool,
}

/// Changes what deviates. A value that the kernel refuses holds up no other.
///
/// # Errors
/// `Forbidden`, or `Storage` if the former values can't be saved. No value is changed unless it is saved.
pub fn apply(host: &Host, broker: &Broker, selection: &Selection) -> Result<Applied, Error> {
    host.check_may_change()?;
    let _lock = Former::lock(host)?;
    let mut former = Former::load(host)?;
    let findings = survey(host, broker, selection).findings;
    let mut planned: Vec<(&Finding, &Change)> = Vec::new();
    for finding in &findings {
        if let Verdict::Change(changes) = &finding.verdict {
            planned.extend(changes.iter().map(|change| (finding, change)));
        }
    }
    // Two disks of one controller have the same interrupts.
    let mut paths = BTreeSet::new();
    planned.retain(|(_, change)| paths.insert(change.path.clone()));
    for (finding, change) in &planned {
        former.note(finding, change);
        if let Some(preference) = energy_preference(host, change) {
            let name = "CPU energy preference".to_owned();
            former.note(
                &Finding {
                    name,
                    ..Finding::about(finding.setting, "")
                },
                &preference,
            );
        }
    }
    former.save(host)?;
    let mut steps = Vec::new();
    for (finding, change) in planned {
        let (after, effect) = write(host, change);
        if effect == Effect::Managed {
            former.managed.insert(change.path.clone());
        } else if after != change.from {
            // The kernel may have rounded the value. `undo` must know that as ours too.
            let to = after.clone();
            former.note(
                finding,
                &Change {
                    to,
                    ..change.clone()
                },
            );
        }
        let outcome = Outcome {
            id: finding.setting.id.clone(),
            name: finding.name.clone(),
            before: change.from.clone(),
            after,
            effect,
        };
        steps.push((change.form, outcome));
    }
    let is_former = |s: &Saved| s.form.read(host, &s.path).as_ref() == Some(&s.former);
    former.values.retain(|saved| !is_former(saved));
    former.save(host)?;
    let mut by_hand = survey(host, broker, selection).findings;
    by_hand.retain(|finding| finding.verdict.by_hand().is_some());
    let outcomes = merged(steps);
    Ok(Applied { outcomes, by_hand })
}

/// Brings back the values from before the first `apply` of this boot. What fails stays saved for the next `undo`.
///
/// # Errors
/// `Forbidden` or `Storage`.
pub fn undo(host: &Host, selection: &Selection) -> Result<Undone, Error> {
    host.check_may_change()?;
    let _lock = Former::lock(host)?;
    let mut former = Former::load(host)?;
    let mut steps = Vec::new();
    former.values.retain(|saved| {
        if !selection.has(&saved.id) {
            return true;
        }
        let Some(outcome) = restore(host, saved) else {
            return false;
        };
        let has_failed = matches!(outcome.effect, Effect::Failed(_));
        steps.push((saved.form, outcome));
        has_failed
    });
    former.save(host)?;
    Ok(Undone {
        outcomes: merged(steps),
        has_rebooted: former.has_rebooted,
    })
}

/// What the kernel changes together with a governor. amd-pstate doesn't change it back, and refuses another preference
/// while the governor is `performance`. So this is saved, and restored, after the governor.
fn energy_preference(host: &Host, governor: &Change) -> Option<Change> {
    let folder = governor.path.strip_suffix("/scaling_governor")?;
    let path = format!("{folder}/energy_performance_preference");
    let from = governor.form.read(host, &path)?;
    Some(Change {
        path,
        from,
        ..governor.clone()
    })
}

/// None if the file has its former value already.
fn restore(host: &Host, saved: &Saved) -> Option<Outcome> {
    let now = saved.form.read(host, &saved.path);
    let (after, effect) = match &now {
        None if host.has(&saved.path) => {
            let why = format!("{} can't be read", saved.path);
            (String::new(), Effect::Failed(why))
        }
        None => (String::new(), Effect::Gone),
        Some(now) if *now == saved.former => return None,
        Some(now) if !saved.applied.contains(now) => (now.clone(), Effect::Kept),
        Some(now) => {
            let change = Change {
                path: saved.path.clone(),
                form: saved.form,
                from: now.clone(),
                to: saved.former.clone(),
            };
            write(host, &change)
        }
    };
    Some(Outcome {
        id: saved.id.clone(),
        name: saved.name.clone(),
        before: now.unwrap_or_default(),
        after,
        effect,
    })
}

/// Gives the value that the file has afterwards. The kernel takes some values without an error and without effect.
fn write(host: &Host, change: &Change) -> (String, Effect) {
    let written = host.write(&change.path, &change.to);
    let after = change.form.read(host, &change.path).unwrap_or_default();
    let is_interrupt = change.path.starts_with("/proc/irq/");
    let effect = match written {
        Ok(()) if after == change.to => Effect::Changed,
        Ok(()) => Effect::Failed(format!("{} didn't keep {}", change.path, change.to)),
        Err(e) if is_interrupt && e.raw_os_error().is_some_and(|n| MANAGED.contains(&n)) => {
            Effect::Managed
        }
        Err(error) => Effect::Failed(format!("write {}: {error}", change.path)),
    };
    (after, effect)
}

/// Makes one outcome of the files that have the same name and kind of effect. The first reason stands for all.
fn merged(mut steps: Vec<(Form, Outcome)>) -> Vec<Outcome> {
    let mut outcomes = Vec::new();
    while !steps.is_empty() {
        let (form, first) = steps.remove(0);
        let is_alike = |(_, other): &mut (Form, Outcome)| {
            other.name == first.name && other.effect.word() == first.effect.word()
        };
        let alike: Vec<Outcome> = steps.extract_if(.., is_alike).map(|(_, o)| o).collect();
        let cell = |value: fn(&Outcome) -> &str| {
            let values = alike.iter().chain([&first]).map(value);
            let mut known = values.filter(|value| !value.is_empty()).peekable();
            match known.peek() {
                Some(_) => form.summary(known),
                None => "-".to_owned(),
            }
        };
        let before = cell(|o| &o.before);
        let after = cell(|o| &o.after);
        outcomes.push(Outcome {
            before,
            after,
            ..first
        });
    }
    outcomes
}
