//! Bulk writes, which bypass the journal.

use std::time::Duration;

use super::*;

/// Builds the entry at `index` of a log that has only batches.
pub(super) fn batch_entry(index: u64, size: usize) -> LogEntry {
    common::batch_entry(index, RECORDS, |base| batch(base, size))
}

/// Appends all entries, and commits each once it is durable.
pub(super) async fn write_ahead(log: &Log, indexes: std::ops::RangeInclusive<u64>, size: usize) {
    let last = LogIndex(*indexes.end());
    for index in indexes {
        log.append(GROUP, vec![batch_entry(index, size)], None).unwrap();
    }
    commit_through(log, last).await;
}

/// Returns options with which batches of a few kilobytes bypass the journal.
fn bulk_options(dir: &Path) -> LogOptions {
    let mut options = options(dir);
    options.bulk.entry_bytes_min = 1 << 10;
    options.bulk.bytes_ahead_min = 1 << 16;
    options
}

#[test]
fn bulk_goes_on_from_segment_to_segment() {
    const SIZE: usize = 20_000;
    in_temp_dir(|rt, path| async move {
        let mut options = bulk_options(&path);
        options.bulk.bytes_per_second_min = 0;
        let log = create(&rt, options, 300 << 10).await;

        // Single batches go through the journal, and create the first segment.
        for index in 1..=3 {
            write_ahead(&log, index..=index, SIZE).await;
        }
        while log.group_stats(GROUP).unwrap().segments == 0 {
            rt.sleep(Duration::from_millis(1)).await;
        }

        // Appends don't wait for the next segment, which a busy machine may be slow to create.
        for index in 4..=60 {
            log.settle_all(GROUP).await.unwrap();
            write_ahead(&log, index..=index, SIZE).await;
        }

        let all: Vec<u8> = (1..=60).flat_map(|i| batch_entry(i, SIZE).data.to_vec()).collect();
        // The first of the five batches in each segment goes through the journal.
        let bulk = log.core_stats().bulk_bytes_written;
        assert!(bulk > all.len() as u64 / 3 * 2, "{:?}", log.core_stats());
        assert!(log.group_stats(GROUP).unwrap().segments > 8);
        assert!(read_all(&log, 0, 180).await == all);

        log.close().await.unwrap();
        drop(log);

        let log = again(&rt, &path).await;
        assert!(read_all(&log, 0, 180).await == all);
        log.close().await.unwrap();
        assert_eq!(verify(&rt, &path).await.unwrap(), vec![]);
    });
}

/// The journal has only references to these batches, so the segment's file is their only copy.
#[test]
fn batches_outlive_the_map_of_a_segment_in_which_nothing_is_settled() {
    const SIZE: usize = 20_000;
    in_temp_dir(|rt, path| async move {
        let log = create(&rt, bulk_options(&path), 1 << 20).await;
        write_ahead(&log, 1..=1, SIZE).await;
        log.settle_all(GROUP).await.unwrap();

        // The first segment is closed for its age, and an empty one begins.
        while log.group_stats(GROUP).unwrap().segments < 2 {
            log.request_compaction(GROUP, TimestampMs(i64::MAX / 2), Offset(0));
            rt.sleep(Duration::from_millis(1)).await;
        }
        // While the roll still holds the group's files, batches would go through the journal.
        log.settle_all(GROUP).await.unwrap();

        let entries = (2..=6).map(|index| batch_entry(index, SIZE)).collect();
        log.append(GROUP, entries, None).unwrap();
        wait_until_persisted(&log, LogIndex(6)).await;
        assert!(log.core_stats().bulk_bytes_written > 0);

        log.close().await.unwrap();
        drop(log);

        let newest = crate::mend::segments(&path).pop().unwrap().1;
        fs::remove_file(newest.with_extension("map")).unwrap();
        again(&rt, &path).await.close().await.unwrap();

        let log = again(&rt, &path).await;
        log.commit(GROUP, LogIndex(6));
        log.settle_all(GROUP).await.unwrap();
        log.close().await.unwrap();
        drop(log);
        assert_eq!(verify(&rt, &path).await.unwrap(), vec![]);

        let log = again(&rt, &path).await;
        let all = (1..=6).flat_map(|index| batch_entry(index, SIZE).data.to_vec());
        assert!(read_all(&log, 0, 6 * RECORDS).await == all.collect::<Vec<u8>>());
        log.close().await.unwrap();
    });
}

/// A log whose journal is lost is set aside unchanged.
#[test]
fn a_kept_log_ends_behind_the_batches_that_no_map_names() {
    const SIZE: usize = 20_000;
    in_temp_dir(|rt, path| async move {
        let log = create(&rt, bulk_options(&path), 1 << 20).await;
        write_ahead(&log, 1..=1, SIZE).await;
        log.settle_all(GROUP).await.unwrap();

        let entries = (2..=6).map(|index| batch_entry(index, SIZE)).collect();
        log.append(GROUP, entries, None).unwrap();
        wait_until_persisted(&log, LogIndex(6)).await;

        let segment = crate::mend::segments(&path).pop().unwrap().1;
        let kept = corelog_log::KeptLog {
            topic: TOPIC,
            partition: PARTITION,
            path: segment.parent().unwrap().into(),
        };
        assert_eq!(log.kept_log_end(&kept).await.unwrap().unwrap().offset, Offset(6 * RECORDS));
        let newest = corelog_base::TimestampMs(999 + 6 * RECORDS);
        assert_eq!(log.kept_log_max_timestamp(&kept).await.unwrap(), Some(newest));

        log.close().await.unwrap();
    });
}
