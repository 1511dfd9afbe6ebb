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

const MAGIC: [u8; 4] = [0xC7, b'o', b'w', b'd'];
const MARK_BYTES: usize = 12;

/// Records are numbered in the order in which they were sent.
pub(super) type RecordId = u32;
pub(super) type Marks = BTreeSet<RecordId>;

pub(super) fn value(record: RecordId, padding_bytes: usize) -> Vec<u8> {
    let mark = [MAGIC, record.to_le_bytes(), (!record).to_le_bytes()].concat();
    let mut value = mark.repeat(2);
    value.resize(value.len() + padding_bytes, b'.');
    value
}

pub(super) fn in_bytes(bytes: &[u8]) -> impl Iterator<Item = RecordId> {
    let found = bytes.array_windows::<MARK_BYTES>();
    found.filter_map(|mark| {
        let [magic, record, check] = mark.as_chunks::<4>().0 else {
            return None;
        };
        let record = u32::from_le_bytes(*record);
        (*magic == MAGIC && *check == (!record).to_le_bytes()).then_some(record)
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
