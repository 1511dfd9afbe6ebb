//! Values of kernel files. A file often reads back differently from how it was written, so values
//! are compared in a canonical format that the kernel also accepts.

use serde::{Deserialize, Serialize};

use crate::cpus::{self, CpuSet};
use crate::host::Host;

/// The format of the value in a kernel file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ValueFormat {
    /// Words or numbers. In a list such as `none [kyber] bfq`, the value is the choice in brackets.
    Text,
    /// A flag that is 1 for disabled, and 0 for enabled.
    Disabled,
    /// A list of CPUs, such as `0-3,8`.
    CpuList,
    /// A hexadecimal mask of CPUs, such as `0000010f`.
    CpuMask,
}

impl ValueFormat {
    /// Reads a file's value in canonical form. Returns `None` if the file is missing, empty or not
    /// in this format.
    pub(crate) fn read(self, host: &Host, path: &str) -> Option<String> {
        let text = host.read_line(path).filter(|text| !text.is_empty())?;
        match self {
            Self::Text | Self::Disabled => {
                let chosen = text.split_once('[').and_then(|(_, s)| s.split_once(']'));
                Some(chosen.map_or(&*text, |(chosen, _)| chosen).to_owned())
            }
            Self::CpuList | Self::CpuMask => {
                self.parse_cpus(&text).map(|cpus| self.format_cpus(&cpus))
            }
        }
    }

    /// Parses `value` as a CPU mask or as a CPU list, depending on the format.
    pub(crate) fn parse_cpus(self, value: &str) -> Option<CpuSet> {
        match self {
            Self::CpuMask => cpus::parse_mask(value),
            _ => cpus::parse_list(value),
        }
    }

    /// Formats `cpus` as a mask or as a list, depending on the format.
    pub(crate) fn format_cpus(self, cpus: &CpuSet) -> String {
        match self {
            Self::CpuMask => cpus::format_mask(cpus),
            _ => cpus::format_list(cpus),
        }
    }

    /// Combines the values of several files into one text for display, without duplicates.
    pub(crate) fn summarize<'a>(self, values: impl Iterator<Item = &'a str>) -> String {
        let mut words: Vec<&str> = match self {
            Self::Text => values.collect(),
            Self::Disabled => {
                let word = |value| if value == "0" { "enabled" } else { "disabled" };
                values.map(word).collect()
            }
            Self::CpuList | Self::CpuMask => {
                let union = values.filter_map(|value| self.parse_cpus(value)).flatten();
                return cpus::describe(&union.collect());
            }
        };

        words.sort_unstable();
        words.dedup();
        words.join(", ")
    }
}

/// A planned change to the value of one kernel file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PlannedWrite {
    pub(crate) path: String,
    pub(crate) format: ValueFormat,
    /// The file's current value.
    pub(crate) from: String,
    /// The value to write.
    pub(crate) to: String,
}
