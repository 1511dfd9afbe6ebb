//! What a probe has found out about one setting of one thing.

use crate::table::Setting;
use crate::value::Change;

/// One row of `corelog tune`.
#[derive(Debug)]
pub struct Finding {
    pub setting: &'static Setting,
    /// Such as `interrupts of eth0`.
    pub name: String,
    /// None if the host doesn't show it.
    pub now: Option<String>,
    /// None if nothing is to change.
    pub(crate) proposed: Option<String>,
    pub verdict: Verdict,
}

#[derive(PartialEq, Eq, Debug)]
pub enum Verdict {
    Good,
    /// It deviates, and `apply` changes it.
    Change(Vec<Change>),
    /// It deviates, and a person must do this.
    Manual(String),
    /// Worth knowing; nothing is to be done.
    Note,
    /// This kernel, container or virtual machine doesn't show it.
    Unknown,
}

impl Verdict {
    /// As programs read it.
    pub fn word(&self) -> &'static str {
        match self {
            Self::Good => "ok",
            Self::Change(_) => "change",
            Self::Manual(_) => "manual",
            Self::Note => "note",
            Self::Unknown => "unknown",
        }
    }

    pub fn deviates(&self) -> bool {
        matches!(self, Self::Change(_) | Self::Manual(_))
    }

    /// What a person must do, if anything.
    pub fn by_hand(&self) -> Option<&str> {
        match self {
            Self::Manual(how) => Some(how),
            _ => None,
        }
    }
}

impl Finding {
    /// What the setting should be: a good value is its own proposal. None where there is nothing to judge.
    pub fn proposal(&self) -> Option<&str> {
        match self.verdict {
            Verdict::Good => self.now.as_deref(),
            _ => self.proposed.as_deref(),
        }
    }

    /// Nothing is known yet. `subject` is the disk, card or folder, if the setting's name has a place for one.
    pub(crate) fn about(setting: &'static Setting, subject: &str) -> Self {
        let name = setting.name.as_ref().unwrap_or(&setting.id);
        Self {
            setting,
            name: name.replace("{}", subject),
            now: None,
            proposed: None,
            verdict: Verdict::Unknown,
        }
    }

    pub(crate) fn good(self, now: impl Into<String>) -> Self {
        Self {
            now: Some(now.into()),
            verdict: Verdict::Good,
            ..self
        }
    }

    pub(crate) fn note(self, now: impl Into<String>) -> Self {
        Self {
            verdict: Verdict::Note,
            ..self.good(now)
        }
    }

    /// Good if there are no changes.
    pub(crate) fn change(self, now: String, proposed: String, changes: Vec<Change>) -> Self {
        if changes.is_empty() {
            return self.good(now);
        }
        Self {
            proposed: Some(proposed),
            verdict: Verdict::Change(changes),
            ..self.good(now)
        }
    }

    pub(crate) fn manual(self, now: impl Into<String>, proposed: &str) -> Self {
        Self {
            proposed: Some(proposed.to_owned()),
            verdict: Verdict::Manual(self.setting.how.replace("{}", proposed)),
            ..self.good(now)
        }
    }

    /// Shows the proposal in other words than the remedy has for it.
    pub(crate) fn shown_as(self, proposed: String) -> Self {
        Self {
            proposed: Some(proposed),
            ..self
        }
    }

    /// Good if the table takes `now`; otherwise a person must set one of its values.
    pub(crate) fn good_or_manual(self, now: &str) -> Self {
        let setting = self.setting;
        match setting.instead_of(now) {
            None => self.good(now),
            Some(_) => self.manual(now, &setting.good_values().collect::<Vec<_>>().join(" or ")),
        }
    }
}
