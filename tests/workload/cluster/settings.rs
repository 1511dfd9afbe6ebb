//! The settings of a simulated node.

use corelog_base::{NodeId, Random};
use corelog_cluster::Local;
use corelog_log::{JournalOptions, Options};

use crate::placement::small_options;

/// Each start of a node may have other ones, as an administrator may give it. But the journal files of
/// several nodes are alike: a copy whose files are smaller than a batch stays out.
pub(super) fn log(random: &mut Random, nodes: usize) -> Options {
    let small = small_options();
    let small = Options {
        journal: JournalOptions {
            prewrite_bytes: 128 << 10,
            ..small.journal
        },
        settle_bytes: 32 << 10,
        compaction_bytes_max: 64 << 10,
        ..small
    };
    let mut pick = |of: &[u64]| of[random.below(of.len() as u64) as usize];
    Options {
        journal: JournalOptions {
            file_bytes: if nodes > 1 {
                2 << 20
            } else {
                pick(&[1 << 20, 2 << 20])
            },
            files_max: pick(&[2, 3, 4]) as u32,
            ..small.journal
        },
        tail_cache_bytes_max: pick(&[0, 128 << 10]),
        unsettled_bytes_max: pick(&[512 << 10, 2 << 20]),
        settle_bytes: pick(&[4 << 10, 32 << 10, 64 << 20]),
        ..small
    }
}

/// A configuration file: few partitions of internal topics, and topics that have no durability of
/// their own lose what they can.
pub(super) fn file(node: NodeId, more: &[(&str, &str)]) -> Local {
    let mut local = Local::new(node);
    let common = [
        ("offsets.topic.num.partitions", "2"),
        ("transaction.state.log.num.partitions", "2"),
        // Compacted partitions are looked at in every round of upkeep.
        ("log.cleaner.backoff.ms", "0"),
        // Longer than clocks jump: a producer that is forgotten may write something twice.
        ("producer.id.expiration.ms", "2073600000"),
        // A run ends only when the share group has got back what its members have left.
        ("group.share.record.lock.duration.ms", "3000"),
        ("group.share.min.record.lock.duration.ms", "3000"),
        ("corelog.durability", "memory"),
    ];
    for (name, value) in common.iter().chain(more) {
        local.set(name, value).expect("a value of the table");
    }
    local
}
