//! Small named values that nodes agree on in order to trust each other. No client can read them.

use std::collections::BTreeMap;
use std::fmt;

use crate::{Error, Kind};

const ENTRIES_MAX: usize = 1024;
/// Of a key and its value.
const ENTRY_BYTES_MAX: usize = 64 << 10;
const BYTES_MAX: usize = 1 << 20;

#[derive(Clone, PartialEq, Eq, Default)]
pub struct SecurityEntries {
    by_key: BTreeMap<String, Vec<u8>>,
    pub(super) revision: u64,
}

/// A key, and its value if it has one. `Debug` leaves the value out.
#[derive(Clone, PartialEq, Eq)]
pub struct SecurityEntry {
    pub key: String,
    pub value: Option<Vec<u8>>,
}

impl SecurityEntries {
    pub fn get(&self, key: &str) -> Option<&[u8]> {
        self.by_key.get(key).map(Vec::as_slice)
    }

    /// By key.
    pub fn with_prefix<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a [u8])> {
        let all = self.by_key.iter();
        let found = all.filter(move |(key, _)| key.starts_with(prefix));
        found.map(|(key, value)| (key.as_str(), value.as_slice()))
    }

    pub fn revision(&self) -> u64 {
        self.revision
    }

    pub(super) fn check_space(&self, entry: &SecurityEntry) -> Result<(), Error> {
        let Some(value) = &entry.value else {
            return Ok(());
        };
        let others = self.by_key.iter().filter(|(key, _)| **key != entry.key);
        let others = others.map(|(key, value)| key.len() + value.len());
        let own = entry.key.len() + value.len();
        let has_place = others.clone().count() < ENTRIES_MAX;
        if has_place && own <= ENTRY_BYTES_MAX && others.sum::<usize>() + own <= BYTES_MAX {
            return Ok(());
        }
        let why = format!(
            "the metadata holds at most {ENTRIES_MAX} security entries of {ENTRY_BYTES_MAX} bytes each, and \
             {BYTES_MAX} bytes in all"
        );
        Err(Error::new(Kind::PolicyViolation, why))
    }

    pub(super) fn set(&mut self, entry: &SecurityEntry) {
        match &entry.value {
            Some(value) => self.by_key.insert(entry.key.clone(), value.clone()),
            None => self.by_key.remove(&entry.key),
        };
    }
}

impl fmt::Debug for SecurityEntries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.by_key.keys()).finish()
    }
}

impl fmt::Debug for SecurityEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SecurityEntry({:?})", self.key)
    }
}
