//! Values of the kernel's files. A file often reads otherwise than it was written, so values are compared in one
//! spelling, which the kernel also takes.

use serde::{Deserialize, Serialize};

use crate::cpus::{self, Cpus};
use crate::host::Host;

/// How a file spells its value.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Form {
    /// Words or numbers. Of `none [kyber] bfq`, the value is the choice in brackets.
    Text,
    /// 1 for disabled, 0 for enabled.
    Disabled,
    CpuList,
    CpuMask,
}

impl Form {
    /// None if the file is missing, empty or not of this form.
    pub(crate) fn read(self, host: &Host, path: &str) -> Option<String> {
        let text = host.line(path).filter(|text| !text.is_empty())?;
        match self {
            Self::Text | Self::Disabled => {
                let chosen = text.split_once('[').and_then(|(_, s)| s.split_once(']'));
                Some(chosen.map_or(&*text, |(chosen, _)| chosen).to_owned())
            }
            Self::CpuList | Self::CpuMask => self.cpus(&text).map(|cpus| self.spell(&cpus)),
        }
    }

    pub(crate) fn cpus(self, value: &str) -> Option<Cpus> {
        match self {
            Self::CpuMask => cpus::from_mask(value),
            _ => cpus::from_list(value),
        }
    }

    pub(crate) fn spell(self, cpus: &Cpus) -> String {
        match self {
            Self::CpuMask => cpus::mask(cpus),
            _ => cpus::list(cpus),
        }
    }

    /// The values of several files as one cell of a table.
    pub(crate) fn summary<'a>(self, values: impl Iterator<Item = &'a str>) -> String {
        let mut words: Vec<&str> = match self {
            Self::Text => values.collect(),
            Self::Disabled => {
                let word = |value| if value == "0" { "enabled" } else { "disabled" };
                values.map(word).collect()
            }
            Self::CpuList | Self::CpuMask => {
                let all = values.filter_map(|value| self.cpus(value)).flatten();
                return cpus::named(&all.collect());
            }
        };
        words.sort_unstable();
        words.dedup();
        words.join(", ")
    }
}

/// One file that is to get another value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Change {
    pub(crate) path: String,
    pub(crate) form: Form,
    pub(crate) from: String,
    pub(crate) to: String,
}
