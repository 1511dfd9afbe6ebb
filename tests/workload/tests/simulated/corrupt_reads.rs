//! Fetches of records that are corrupt on the disk of their only replica.

use corelog_base::Offset;
use corelog_broker::{Error, Isolation};
use corelog_workload::cluster::tiered::{TieredOptions, run_tiered};

/// A fetch session skips a partition that has no more records, and would never report the error.
#[test]
fn a_read_that_ends_before_corrupt_records_has_not_reached_the_end() {
    run_tiered(1, TieredOptions::new(1), async |cluster| {
        let configs = [("remote.storage.enable", "false")];
        let topic = cluster.create_topic("orders", &configs).await;
        topic.produce(40).await;
        cluster.sleep_ms(5000).await;

        // Only the journal has these records, and the first of them becomes corrupt.
        let corrupt = topic.try_produce(0).await.unwrap();
        for _ in 0..2 {
            topic.try_produce(0).await.unwrap();
        }
        cluster.node(0).kill();
        let value = topic.committed_records()[&corrupt].to_le_bytes();
        cluster.node(0).host.disk(|disk| {
            for (path, _) in disk.files() {
                let content = disk.peek(&path).unwrap();
                if let Some(position) = content.windows(8).position(|bytes| bytes == value) {
                    disk.flip_bits(&path, position as u64, 1);
                }
            }
        });
        cluster.start(0);
        cluster.sleep_ms(5000).await;

        let mut next = Offset(0);
        let error = loop {
            let fetched = match topic.fetch(next, Isolation::Uncommitted).await {
                Ok(fetched) => fetched,
                Err(error) => break error,
            };
            assert!(fetched.has_more, "up to {:?}", fetched.next_offset());
            next = fetched.next_offset().unwrap();
        };
        assert!(
            matches!(error, Error::Storage(_)) && next == corrupt,
            "{error}"
        );
    });
}
