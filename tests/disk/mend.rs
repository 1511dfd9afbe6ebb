//! Repairs a corrupt log from another replica's log.

use std::fs;
use std::path::{Path, PathBuf};

use corelog_barelog::wait_until_persisted;
use corelog_base::{HardState, LogIndex, LogStart, Offset, Term, TimestampMs};
use corelog_log::{BatchRead, ErrorKind, Log, LogEvent, SegmentHole, salvage, verify};
use corelog_rt::Runtime;

use crate::common::{GROUP, PARTITION, TOPIC, in_temp_dir, partition_dir};
use crate::compact::{ENTRIES, RECORDS, entry, larger, open, read_all, write, write_from};

const END: Offset = Offset(ENTRIES as i64 * RECORDS);

/// A log of segments with several chunks each.
pub(crate) async fn log(rt: &Runtime, path: &Path) -> Log {
    fs::create_dir_all(path).unwrap();
    let log = open(rt, path, true).await;
    log.configure(GROUP, larger());
    write(&log).await;
    log.close().await.unwrap();
    drop(log);
    open(rt, path, false).await
}

/// Appends `count` entries that stay in the journal, because they are not committed.
async fn write_to_journal(log: &Log, count: u64) {
    let last = ENTRIES + count;
    log.append(GROUP, (ENTRIES + 1..=last).map(entry).collect(), None).unwrap();
    wait_until_persisted(log, LogIndex(last)).await;
}

/// Returns the base offset and the path of each segment that is not empty.
pub(crate) fn segments(path: &Path) -> Vec<(Offset, PathBuf)> {
    let files = fs::read_dir(partition_dir(path)).unwrap();
    let files = files.map(|file| file.unwrap().path()).filter(|path| {
        let is_segment = path.extension().is_some_and(|end| end == "log");
        // The file may have been deleted since it was listed.
        is_segment && fs::metadata(path).is_ok_and(|file| file.len() > 0)
    });

    let base = |path: &Path| path.file_stem().unwrap().to_str().unwrap().parse();
    let mut segments: Vec<(Offset, PathBuf)> =
        files.map(|path| (Offset(base(&path).unwrap()), path)).collect();
    segments.sort();
    segments
}

async fn holes(log: &Log, path: &Path) -> Vec<SegmentHole> {
    let mut found = Vec::new();
    for (base, _) in segments(path) {
        found.extend(log.find_holes(GROUP, base..END).await.unwrap());
    }
    found
}

/// Flips a bit in the first segment, and destroys all of the second and half of the third.
fn corruption(path: &Path) {
    let segments = segments(path);
    let change = |at: usize, change: fn(&mut Vec<u8>)| {
        let path = &segments[at].1;
        let mut bytes = fs::read(path).unwrap();
        change(&mut bytes);
        fs::write(path, bytes).unwrap();
    };

    change(0, |bytes| bytes[100_000] ^= 4);
    change(1, |bytes| bytes.fill(0));
    change(2, |bytes| bytes.truncate(bytes.len() / 2 + 1));
}

#[test]
fn what_another_log_has_fills_the_holes() {
    in_temp_dir(|rt, path| async move {
        let other = log(&rt, &path.join("other")).await;
        let expected = read_all(&other).await;

        let path = path.join("damaged");
        let damaged = log(&rt, &path).await;
        assert_eq!(holes(&damaged, &path).await, []);

        corruption(&path);
        let found = holes(&damaged, &path).await;
        assert!(found.len() >= 3, "{found:?}");

        for hole in found {
            let read =
                other.read_for_repair(GROUP, hole.offsets.start, hole.skip_bytes, hole.bytes);
            let bytes = read.await.unwrap();

            let mut flipped = bytes.to_vec();
            flipped[bytes.len() / 2] ^= 1;
            let refused = damaged.repair_hole(hole.clone(), flipped.into()).await;
            assert_eq!(refused.unwrap_err().kind, ErrorKind::Corrupt);

            damaged.repair_hole(hole, bytes).await.unwrap();
        }

        assert_eq!(holes(&damaged, &path).await, []);
        assert!(read_all(&damaged).await == expected);

        damaged.close().await.unwrap();
        assert_eq!(verify(&rt, &path).await.unwrap(), vec![]);
        other.close().await.unwrap();
    });
}

/// The disk returns no data, as for a lost sector.
#[test]
fn what_cannot_be_read_is_named() {
    in_temp_dir(|rt, path| async move {
        let log = log(&rt, &path).await;
        let segments = segments(&path);
        fs::remove_file(&segments[0].1).unwrap();
        fs::write(segments[1].1.with_extension("map"), []).unwrap();

        for ((from, _), kind) in segments.into_iter().zip([ErrorKind::Io, ErrorKind::Corrupt]) {
            let BatchRead::Disk(plan) = log.read(GROUP, from, END, 1, true).unwrap() else {
                panic!("it is in no memory");
            };
            assert_eq!(plan.run(&log).await.unwrap_err().kind, kind);

            let is_named = |event: &LogEvent| matches!(event, LogEvent::Unreadable { group: GROUP, range } if range.start == from);
            while !log.events().await.iter().any(is_named) {}
        }

        log.close().await.unwrap();
    });
}

/// The log starts within the second chunk. Deleted records share chunks with live ones, and
/// compaction reads them.
#[test]
fn what_clients_have_deleted_is_mended_too() {
    in_temp_dir(|rt, path| async move {
        let other = log(&rt, &path.join("other")).await;
        let path = path.join("damaged");
        let damaged = log(&rt, &path).await;

        let start =
            LogStart { index: LogIndex(101), term_before: Term(1), offset: Offset(100 * RECORDS) };
        for log in [&other, &damaged] {
            log.advance_log_start(GROUP, start);
        }

        let (_, file) = &segments(&path)[0];
        let mut bytes = fs::read(file).unwrap();
        for chunk in [0, 2] {
            bytes[(chunk << 16) + 5_000] ^= 1;
        }
        fs::write(file, bytes).unwrap();

        let found = holes(&damaged, &path).await;
        let is_needed: Vec<bool> = found.iter().map(|hole| hole.is_needed).collect();
        assert_eq!(is_needed, [false, true]);

        for hole in found {
            assert!(hole.offsets.start < start.offset);
            let read =
                other.read_for_repair(GROUP, hole.offsets.start, hole.skip_bytes, hole.bytes);
            damaged.repair_hole(hole, read.await.unwrap()).await.unwrap();
        }
        assert_eq!(holes(&damaged, &path).await, []);

        damaged.close().await.unwrap();
        other.close().await.unwrap();
    });
}

/// One segment of the former log has lost its map.
#[test]
fn what_a_log_has_given_up_fills_the_holes_of_others_until_it_is_whole() {
    in_temp_dir(|rt, path| async move {
        let (path, others) = (path.join("damaged"), path.join("other"));
        let damaged = log(&rt, &path).await;
        let expected = read_all(&damaged).await;
        corruption(&path);
        let found = holes(&damaged, &path).await;

        log(&rt, &others).await.close().await.unwrap();
        fs::write(segments(&others)[1].1.with_extension("map"), []).unwrap();
        let mut other = open(&rt, &others, false).await;
        other.commit(GROUP, LogIndex(ENTRIES));

        let folder = segments(&others)[0].1.parent().unwrap().to_path_buf();
        let old = folder.with_extension("old");
        for has_begun in [false, true, true] {
            if has_begun {
                other.set_lost_state(GROUP, true);
                let start = LogStart::default();
                let begun =
                    other.install_snapshot(GROUP, start, Offset(0), HardState::default(), None);
                begun.await.unwrap();
                other.close().await.unwrap();
                other = open(&rt, &others, false).await;
                assert_eq!(other.last_position(GROUP).unwrap().index, LogIndex(0));
            }
            assert_eq!(old.exists(), has_begun);

            for hole in &found {
                let read =
                    other.read_for_repair(GROUP, hole.offsets.start, hole.skip_bytes, hole.bytes);
                let mended = damaged.repair_hole(hole.clone(), read.await.unwrap());
                mended.await.unwrap();
            }
            assert!(read_all(&damaged).await == expected);
        }

        other.set_lost_state(GROUP, false);
        while old.exists() {
            crate::common::poll_pause(&rt).await;
        }

        other.close().await.unwrap();
        damaged.close().await.unwrap();
    });
}

/// A scan of a segment without a map resumes where an earlier scan has been, because the segment
/// may have a gigabyte.
#[test]
fn nobody_walks_twice_through_a_segment_without_a_map() {
    in_temp_dir(|rt, path| async move {
        let log = crate::create(&rt, crate::options(&path), 16 << 20).await;
        crate::write(&log, 1..=59, 30_000).await;
        log.close().await.unwrap();
        drop(log);

        let (_, file) = segments(&path).remove(0);
        let log = open(&rt, &path, false).await;
        fs::write(file.with_extension("map"), []).unwrap();

        let late = crate::entry(58, 1).base_offset;
        let read = async || log.read_for_repair(GROUP, late, 0, 1000).await;
        let found = read().await.unwrap();

        // Corrupt the first batch's length. A second walk from the start would fail there.
        let mut bytes = fs::read(&file).unwrap();
        bytes[8] ^= 1;
        fs::write(&file, bytes).unwrap();
        assert_eq!(read().await.unwrap(), found);

        log.close().await.unwrap();
    });
}

/// Truncates each segment map in `dir` to zero bytes.
fn empty_map_files(dir: &Path) {
    for file in fs::read_dir(dir).unwrap() {
        let path = file.unwrap().path();
        if path.extension().is_some_and(|ending| ending == "map") {
            fs::write(path, []).unwrap();
        }
    }
}

/// The other replicas with these records are lost. Otherwise the current log would have them.
#[test]
fn a_log_that_was_given_up_stays_if_it_has_more_than_the_present_one() {
    in_temp_dir(|rt, path| async move {
        for (is_whole, has_map) in [(true, true), (false, true), (false, false)] {
            let path = path.join(format!("{is_whole} {has_map}"));
            let log = log(&rt, &path).await;
            let folder = segments(&path)[0].1.parent().unwrap().to_path_buf();
            let old = folder.with_extension("old");
            let kept = folder.with_extension("kept");

            log.commit(GROUP, LogIndex(ENTRIES));
            log.set_lost_state(GROUP, true);
            let start = LogStart::default();
            let begun = log.install_snapshot(GROUP, start, Offset(0), HardState::default(), None);
            begun.await.unwrap();

            let count = if is_whole { ENTRIES } else { ENTRIES / 2 };
            write_from(&log, 1, count).await;
            log.commit(GROUP, LogIndex(count));
            assert!(old.exists());

            if !has_map {
                empty_map_files(&old);
            }
            log.set_lost_state(GROUP, false);
            while old.exists() {
                crate::common::poll_pause(&rt).await;
            }

            let found = log.kept_logs(Some(TOPIC)).await.unwrap().remove(0);
            // Without its map, a segment may end within a batch's header.
            let end = log.kept_log_end(&found).await.unwrap();
            assert!(end.is_some() || !has_map);
            let confirmed = end.filter(|end| log.has_committed(GROUP, *end));
            assert_eq!(confirmed.is_some(), is_whole, "{end:?}");

            if let Some(end) = confirmed {
                let mut other = end;
                other.term.0 += 1;
                assert!(!log.has_committed(GROUP, other));
                log.delete_kept_log(&found, Some((GROUP, other))).await.unwrap();
                assert!(kept.exists(), "it is not the log that was confirmed");
                log.delete_kept_log(&found, Some((GROUP, end))).await.unwrap();
            }

            log.close().await.unwrap();
            assert_eq!(kept.exists(), !is_whole);
            if is_whole {
                continue;
            }

            // Killed just before.
            fs::rename(&kept, &old).unwrap();
            let log = open(&rt, &path, false).await;
            while old.exists() {
                crate::common::poll_pause(&rt).await;
            }

            // The replica moves to another node.
            log.remove_group(GROUP, TOPIC, PARTITION).await.unwrap();
            log.close().await.unwrap();

            let saved = salvage(&rt, &path, &path.join("out")).await.unwrap();
            let saved: Vec<_> = saved.iter().filter(|s| s.name.ends_with(".kept")).collect();
            // The map has the last block's bytes.
            let lost = if has_map { 0 } else { ENTRIES - saved[0].batches };
            assert_eq!((saved.len(), saved[0].batches), (1, ENTRIES - lost));
            assert!(lost < 10, "{lost}");
            assert_eq!(saved[0].lost, []);
        }
    });
}

#[test]
fn salvage_reports_the_corrupt_end_of_a_kept_log() {
    in_temp_dir(|rt, path| async move {
        let log = log(&rt, &path).await;
        log.settle_all(GROUP).await.unwrap();
        write_to_journal(&log, 2).await;
        let first_segment = segments(&path)[0].1.file_name().unwrap().to_owned();
        log.set_group_aside(GROUP, TOPIC, PARTITION, None).await.unwrap();
        let kept_logs = log.kept_logs(Some(TOPIC)).await.unwrap();
        log.close().await.unwrap();

        let saved = salvage(&rt, &path, &path.join("intact")).await.unwrap();
        assert_eq!(saved.iter().filter(|saved| saved.may_lack_end).count(), 0);

        // The last two batches have a kept log of their own, without a map.
        let unmapped = kept_logs.iter().find(|kept| !kept.path.join(&first_segment).exists());
        for entry in fs::read_dir(&unmapped.unwrap().path).unwrap() {
            let file = entry.unwrap().path();
            if file.extension().is_some_and(|extension| extension == "log") {
                let bytes = fs::read(&file).unwrap();
                fs::write(&file, &bytes[..bytes.len() - 1]).unwrap();
            }
        }

        let saved = salvage(&rt, &path, &path.join("truncated")).await.unwrap();
        assert_eq!(saved.iter().filter(|saved| saved.may_lack_end).count(), 1);
    });
}

/// The records that only the journal has become a second kept log, which has no map.
#[test]
fn a_kept_log_is_dated_by_its_newest_record() {
    in_temp_dir(|rt, path| async move {
        let log = log(&rt, &path).await;
        log.settle_all(GROUP).await.unwrap();
        write_to_journal(&log, 1).await;
        let first_segment = segments(&path)[0].1.file_name().unwrap().to_owned();
        let removed = log.set_group_aside(GROUP, TOPIC, PARTITION, None);
        removed.await.unwrap();

        let mut kept_logs = log.kept_logs(Some(TOPIC)).await.unwrap();
        assert_eq!(kept_logs.len(), 2);
        for kept in &kept_logs {
            let end = log.kept_log_end(kept).await.unwrap().unwrap();
            let newest = log.kept_log_max_timestamp(kept).await.unwrap();
            assert_eq!(newest, Some(TimestampMs(999 + end.offset.0)));
        }

        // Any segment may have the newest record.
        kept_logs.retain(|kept| kept.path.join(&first_segment).exists());
        let segment = kept_logs[0].path.join(&first_segment);
        fs::remove_file(segment.with_extension("map")).unwrap();
        let with_zeroed_block = [&entry(1).data[..], &[0; 4096], &entry(7).data[..]].concat();
        for corrupt in [vec![0xff; 4096], with_zeroed_block] {
            fs::write(&segment, corrupt).unwrap();
            assert_eq!(log.kept_log_max_timestamp(&kept_logs[0]).await.unwrap(), None);
        }
        log.close().await.unwrap();
    });
}

/// The replica leaves its node before its leader has sent it anything.
#[test]
fn a_confirmed_end_says_nothing_of_the_former_log() {
    in_temp_dir(|rt, path| async move {
        let log = log(&rt, &path).await;
        log.commit(GROUP, LogIndex(ENTRIES));
        let before = log.log_end(GROUP);

        log.set_lost_state(GROUP, true);
        let start = LogStart::default();
        let begun = log.install_snapshot(GROUP, start, Offset(0), HardState::default(), None);
        begun.await.unwrap();
        let end = log.log_end(GROUP);
        assert_eq!(end.unwrap().offset, Offset(0));

        let removed = log.set_group_aside(GROUP, TOPIC, PARTITION, end);
        removed.await.unwrap();
        let kept = log.kept_logs(Some(TOPIC)).await.unwrap();
        assert_eq!(kept.len(), 1);
        assert_eq!(log.kept_log_end(&kept[0]).await.unwrap(), before);

        // A log whose end is unknown can't be confirmed.
        log.create_corrupt_group(GROUP, TOPIC, PARTITION).unwrap();
        assert_eq!(log.log_end(GROUP), None);
        log.close().await.unwrap();
    });
}

/// A chunk's checksum continues from the bytes that the chunk should have.
#[test]
fn nothing_is_added_to_a_damaged_chunk() {
    in_temp_dir(|rt, path| async move {
        let log = open(&rt, &path, true).await;
        write_from(&log, 1, 30).await;
        log.close().await.unwrap();

        let file = &segments(&path)[0].1;
        let mut bytes = fs::read(file).unwrap();
        bytes[100] ^= 1;
        fs::write(file, bytes).unwrap();

        let log = open(&rt, &path, false).await;
        let damaged = Offset(0)..Offset(1);
        log.roll_corrupt_segment(GROUP, &damaged);
        write_from(&log, 31, 30).await;
        log.close().await.unwrap();

        let log = open(&rt, &path, false).await;
        let from = 30 * RECORDS;
        let end = 60 * RECORDS;
        assert!(!crate::read_all(&log, from, end).await.is_empty());
        log.close().await.unwrap();
    });
}

/// An empty result shows the requesting replica that these bytes will never arrive.
#[test]
fn what_has_gone_is_empty_and_what_is_to_come_is_refused() {
    in_temp_dir(|rt, path| async move {
        let log = log(&rt, &path).await;
        let last = LogStart {
            index: LogIndex(ENTRIES),
            term_before: Term(1),
            offset: Offset((ENTRIES as i64 - 1) * RECORDS),
        };
        log.advance_log_start(GROUP, last);
        while segments(&path)[0].0 == Offset(0) {
            crate::common::poll_pause(&rt).await;
        }

        let gone = log.read_for_repair(GROUP, Offset(0), 0, 100).await;
        assert!(gone.unwrap().is_empty());

        let early = log.read_for_repair(GROUP, END, 0, 100).await;
        assert_eq!(early.unwrap_err().kind, ErrorKind::OutOfRange);
        log.close().await.unwrap();
    });
}

/// A start skips a segment without a map. The intact segment before it must not hide the gap.
#[test]
fn a_segment_that_is_gone_is_not_whole() {
    in_temp_dir(|rt, path| async move {
        log(&rt, &path).await.close().await.unwrap();
        let found = segments(&path);
        let lost = found[1].0;
        let next = found[2].0;
        fs::remove_file(found[1].1.with_extension("map")).unwrap();

        let log = open(&rt, &path, false).await;
        let error = log.find_holes(GROUP, lost..END).await.unwrap_err();
        assert_eq!((error.kind, error.range), (ErrorKind::Corrupt, Some(lost..next)));
        assert_eq!(log.find_holes(GROUP, Offset(0)..END).await.unwrap(), []);
        log.close().await.unwrap();
    });
}

#[test]
fn a_log_that_has_lost_a_file_unnoticed_does_not_have_all_files() {
    in_temp_dir(|rt, path| async move {
        let losses: [fn(&Path); 3] = [
            |file| fs::remove_file(file).unwrap(),
            |file| fs::remove_file(file.with_extension("map")).unwrap(),
            |file| fs::write(file, []).unwrap(),
        ];
        for (number, lose) in losses.into_iter().enumerate() {
            let path = path.join(number.to_string());
            let log = log(&rt, &path).await;

            // Files and maps are in the caches from now on.
            assert_eq!(holes(&log, &path).await, []);
            assert!(log.has_all_files(GROUP).await);

            lose(&segments(&path)[1].1);
            assert!(!log.has_all_files(GROUP).await, "loss {number}");
            log.close().await.unwrap();
        }
    });
}

/// The map holds the last partial block, so the newest file is shorter than its segment.
#[test]
fn a_log_whose_newest_segment_ends_inside_a_block_has_all_files() {
    in_temp_dir(|rt, path| async move {
        let log = crate::first(&rt, &path).await;
        crate::write(&log, 1..=900, 1_501).await;
        log.close().await.unwrap();
        drop(log);

        let log = crate::again(&rt, &path).await;
        assert!(log.has_all_files(GROUP).await);

        let (_, newest) = segments(&path).pop().unwrap();
        let bytes = fs::metadata(&newest).unwrap().len();
        assert!(bytes.is_multiple_of(512), "it is not sealed: {bytes}");

        fs::write(newest, []).unwrap();
        assert!(!log.has_all_files(GROUP).await);
        log.close().await.unwrap();
    });
}

/// A recovery has chosen a replica between a snapshot and the entry whose members that snapshot
/// named.
#[test]
fn members_that_a_log_never_reaches_give_way_to_its_next_ones() {
    in_temp_dir(|rt, path| async move {
        let log = log(&rt, &path).await;
        log.set_members(GROUP, Some((LogIndex(ENTRIES + 50), "lost".into())));
        log.backdate_members(GROUP, |members| members == "lost");

        let next = corelog_base::LogEntry {
            index: LogIndex(ENTRIES + 1),
            term: Term(1),
            kind: corelog_base::EntryKind::Members,
            base_offset: END,
            next_offset: END,
            data: "alone".into(),
        };
        log.append(GROUP, vec![next.clone()], None).unwrap();
        assert!(log.flush().await);
        log.commit(GROUP, next.index);
        log.settle_all(GROUP).await.unwrap();
        log.close().await.unwrap();

        let found = corelog_log::scan(&rt, &path, &[corelog_log::JournalId(1)]).await;
        assert_eq!(found.unwrap().groups()[0].members, Some((next.index, next.data)));
    });
}
