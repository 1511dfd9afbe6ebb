//! The journal gives entries up only when a start would find them in a segment.

use std::time::Duration;

use corelog_rt::OpenMode;

use super::reads::check;
use super::*;

async fn check_all(rt: &Runtime, options: &Options, all: &[Entry]) {
    let log = open(rt, options, &GroupConfig::default()).await;
    let (mut from, end) = (Offset(0), all.last().unwrap().next_offset);
    while from < end {
        let found = read(&log, (from, end), 1 << 20, true).await;
        from = check(all, (from, end), (1 << 20, true), &found);
    }
    log.close().await.unwrap();
}

#[test]
fn a_map_that_is_deleted_while_open_is_written_again() {
    seeds(8, |[host, _], mut random| async move {
        let rt = host.runtime(CoreId(0));
        let options = options(&mut random);
        let log = open(&rt, &options, &GroupConfig::default()).await;
        let mut all = Vec::new();
        write(&log, &mut random, &mut all, 60).await;
        rt.sleep(Duration::from_millis(200)).await;
        let is_map = |path: &Path| path.extension().is_some_and(|e| e == "map");
        let files = host.disk(|disk| disk.files());
        let (map, _) = files.iter().find(|(path, _)| is_map(path)).unwrap();
        host.disk(|disk| disk.delete(map)).unwrap();

        write(&log, &mut random, &mut all, 100).await;
        rt.sleep(Duration::from_millis(200)).await;
        log.close().await.unwrap();
        assert!(host.disk(|disk| disk.peek(map)).is_some());
        check_all(&rt, &options, &all).await;
    });
}

/// A start would believe the map of the failed try, and drop the journal's entries for an empty segment.
#[test]
fn a_retry_removes_the_map_before_it_empties_the_segment() {
    seeds(1, |[host, _], mut random| async move {
        let rt = host.runtime(CoreId(0));
        let options = options(&mut random);
        let log = open(&rt, &options, &GroupConfig::default()).await;
        let folder = Path::new("/data/topics/03030303-0303-0303-0303-030303030303/0");
        rt.create_dir_all(folder).await.unwrap();
        let left = ["map", "log"].map(|ending| folder.join(format!("{:020}.{ending}", 0)));
        for path in &left {
            let file = rt.open(path, OpenMode::CreateNew).await.unwrap();
            file.set_len(4096).await.unwrap();
        }
        let (sender, removed) = std::sync::mpsc::channel();
        host.watch_removals(move |removal| drop(sender.send(removal.file.path.clone())));

        let mut all = Vec::new();
        write(&log, &mut random, &mut all, 60).await;
        log.close().await.unwrap();
        let removed = removed.try_iter().filter(|path| path.starts_with(folder));
        assert_eq!(Vec::from_iter(removed.take(2)), left);
        check_all(&rt, &options, &all).await;
    });
}
