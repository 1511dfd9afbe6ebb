//! Finds records in the bytes of a disk.
//!
//! The value of each record has a *mark* with the record's number. The mark stands there twice, so that one of both
//! lies within a page, and within one file where a segment continues in its map.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use corelog_base::{CoreId, TopicId};
use corelog_sim::{Host, Options, Sim, StoredFile};
use corelog_simkafka::SimNode;

use crate::placement::DIR;

const MAGIC: &str = "~owd";
const DIGITS: usize = 6;

/// Records are numbered in the order in which they were sent.
pub(super) type RecordId = u32;
pub(super) type Marks = BTreeSet<RecordId>;

/// It is text, so that it can also name a group.
pub(super) fn mark(record: RecordId) -> String {
    format!("{MAGIC}{record:0DIGITS$}{:0DIGITS$}", 999_999 - record).repeat(2)
}

pub(super) fn value(record: RecordId, padding_bytes: usize) -> Vec<u8> {
    let mut value = mark(record).into_bytes();
    value.resize(value.len() + padding_bytes, b'.');
    value
}

pub(super) fn in_bytes(bytes: &[u8]) -> impl Iterator<Item = RecordId> {
    let number = |digits: &[u8]| str::from_utf8(digits).ok()?.parse::<RecordId>().ok();
    memchr::memchr_iter(b'~', bytes).filter_map(move |at| {
        let digits = bytes[at..]
            .strip_prefix(MAGIC.as_bytes())?
            .get(..2 * DIGITS)?;
        let record = number(&digits[..DIGITS])?;
        (record + number(&digits[DIGITS..])? == 999_999).then_some(record)
    })
}

pub(super) fn in_file(file: &StoredFile) -> Marks {
    let mut marks = Marks::new();
    for page in file.pages() {
        marks.extend(in_bytes(&page[..]));
    }
    marks
}

pub(super) fn topic_folder(topic: TopicId) -> PathBuf {
    Path::new(DIR).join("topics").join(topic.to_string())
}

/// The files of a topic, also those of logs that were set aside.
pub(super) fn files_of(host: &Host, topic: TopicId) -> Vec<StoredFile> {
    host.disk(|disk| disk.stored_below(&topic_folder(topic)))
}

/// The records that a start would find in the journals. Their files also have the bytes of frames that were released,
/// so a copy of the disk is scanned, in a simulation of its own. That has the run's `seed`, because a panic prints the latest.
pub(super) fn in_journals(node: &SimNode, seed: u64) -> Marks {
    let journals = node.journals();
    let snapshot = node.host.disk(|disk| disk.snapshot());
    let sim = Sim::new(seed, Options::default());
    let copy = sim.add_host();
    copy.disk(|disk| disk.restore(&snapshot));
    let rt = copy.runtime(CoreId(0));
    let scanning = async move {
        let mut marks = Marks::new();
        if let Ok(scan) = corelog_log::scan(&rt, Path::new(DIR), &journals).await {
            let entries = scan.groups().iter().flat_map(|group| &group.entries);
            entries.for_each(|entry| marks.extend(in_bytes(&entry.data)));
        }
        marks
    };
    let quiet = tracing::subscriber::NoSubscriber::new();
    let marks = tracing::subscriber::with_default(quiet, || sim.block_on(&copy, scanning));
    sim.shut_down();
    marks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_found_wherever_its_value_is_cut() {
        let value = value(77, 5);
        for cut in 0..value.len() {
            let (before, behind) = value.split_at(cut);
            let found: Marks = in_bytes(before).chain(in_bytes(behind)).collect();
            assert_eq!(found, Marks::from([77]), "cut at {cut}");
        }
    }
}
