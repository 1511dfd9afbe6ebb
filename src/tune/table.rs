//! The table of settings. `tuning/settings.toml` describes its fields.

use std::sync::LazyLock;

use corelog_base::nearest;
use serde::Deserialize;

use crate::error::{Error, Kind};

/// One entry of the table.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Setting {
    pub id: String,
    pub why: String,
    pub detail: String,
    pub risk: String,
    pub survives_reboot: bool,
    pub(crate) name: Option<String>,
    pub(crate) probe: Probe,
    #[serde(default)]
    pub(crate) path: String,
    #[serde(default)]
    pub(crate) want: String,
    #[serde(default)]
    pub(crate) also: Vec<String>,
    #[serde(default)]
    pub(crate) rule: Rule,
    #[serde(default)]
    pub(crate) how: String,
}

/// The code that reads a setting.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Probe {
    Sysctl,
    File,
    Kernel,
    IoUring,
    Seccomp,
    ClockSource,
    Swap,
    OpenFiles,
    LockedMemory,
    Cores,
    Governor,
    IdleStates,
    Numa,
    NetworkInterrupts,
    DiskInterrupts,
    ManagedInterrupts,
    PacketSteering,
    Irqbalance,
    Queue,
    WriteCache,
    DiskKind,
    FileSystem,
    AccessTimes,
    Barriers,
    Trim,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Rule {
    #[default]
    Equal,
    /// Of several numbers, the last one is the limit and decides. No number is ever lowered.
    AtLeast,
}

impl Setting {
    pub(crate) fn all() -> &'static [Self] {
        #[derive(Deserialize)]
        struct Table {
            setting: Vec<Setting>,
        }
        static TABLE: LazyLock<Table> = LazyLock::new(|| {
            toml::from_str(include_str!("../../tuning/settings.toml"))
                .expect("tests read the table")
        });
        &TABLE.setting
    }

    /// `want` first, then the values that are as good.
    pub(crate) fn good_values(&self) -> impl Iterator<Item = &str> {
        [&self.want].into_iter().chain(&self.also).map(|v| &**v)
    }

    /// What to set instead of `now`. None if `now` is good.
    pub(crate) fn instead_of(&self, now: &str) -> Option<String> {
        let numbers = |text: &str| -> Option<Vec<u64>> {
            text.split(' ').map(|number| number.parse().ok()).collect()
        };
        match (self.rule, numbers(now), numbers(&self.want)) {
            (Rule::AtLeast, Some(now), Some(want)) if now.len() == want.len() => {
                let raised = now.iter().zip(&want).map(|(a, b)| a.max(b).to_string());
                (now.last() < want.last()).then(|| raised.collect::<Vec<_>>().join(" "))
            }
            _ if self.good_values().any(|good| good == now) => None,
            _ => Some(self.want.clone()),
        }
    }
}

/// The settings that a command is about. The default is all of them.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    only: Vec<String>,
    skip: Vec<String>,
}

impl Selection {
    /// Only the settings with these ids. No id means all settings.
    ///
    /// # Errors
    /// `Usage` for an id that the table doesn't have.
    pub fn only(ids: &[String]) -> Result<Self, Error> {
        Ok(Self {
            only: known(ids)?,
            skip: Vec::new(),
        })
    }

    /// As [`Selection::only`], and a part of an id stands for all ids that have it.
    pub fn matching(words: &[String]) -> Result<Self, Error> {
        let mut all = Vec::new();
        for word in words {
            let found: Vec<String> = ids()
                .filter(|id| id.contains(word))
                .map(Into::into)
                .collect();
            if found.is_empty() || found.contains(word) {
                all.push(word.clone())
            } else {
                all.extend(found)
            }
        }
        Self::only(&all)
    }

    /// # Errors
    /// `Usage` for an id that the table doesn't have.
    pub fn without(self, ids: &[String]) -> Result<Self, Error> {
        let skip = known(ids)?;
        Ok(Self { skip, ..self })
    }

    pub(crate) fn has(&self, id: &str) -> bool {
        let is_in = |ids: &[String]| ids.iter().any(|one| one == id);
        (self.only.is_empty() || is_in(&self.only)) && !is_in(&self.skip)
    }
}

fn ids<'a>() -> impl Iterator<Item = &'a str> {
    Setting::all().iter().map(|setting| &*setting.id)
}

fn known(given: &[String]) -> Result<Vec<String>, Error> {
    let Some(wrong) = given.iter().find(|id| ids().all(|known| known != *id)) else {
        return Ok(given.to_vec());
    };
    let near = nearest(wrong, ids()).or_else(|| ids().find(|id| id.contains(wrong.as_str())));
    let hint = match near {
        Some(near) => format!("did you mean {near}?"),
        None => "'corelog tune check --all' lists their ids".to_owned(),
    };
    let message = format!("there is no setting {wrong:?}: {hint}");
    Err(Error::new(Kind::Usage, message))
}
