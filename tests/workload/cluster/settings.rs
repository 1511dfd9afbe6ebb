//! The settings of a simulated node.

use std::time::Duration;

use corelog_base::Random;
use corelog_log::{JournalOptions, Options, ScrubOptions};
use corelog_simkafka::SimNode;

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

/// Records get into segments soon, so that there are files to delete.
pub(super) fn eager_log(random: &mut Random) -> Options {
    let small = small_options();
    let mut pick = |of: &[u64]| of[random.below(of.len() as u64) as usize];
    Options {
        journal: JournalOptions {
            files_max: 2,
            prewrite_bytes: 128 << 10,
            ..small.journal
        },
        tail_cache_bytes_max: pick(&[0, 128 << 10]),
        settle_bytes: pick(&[512, 512, 2 << 10, 32 << 10]),
        compaction_bytes_max: 1 << 20,
        scrub: ScrubOptions {
            every: Duration::from_secs(8),
            ..small.scrub
        },
        ..small
    }
}

/// A configuration file: few partitions of internal topics, and topics that have no durability of
/// their own lose what they can.
pub(super) fn file(more: &[(&str, &str)]) -> String {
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
    flags(common.iter().chain(more))
}

/// Kafka's settings on a command line.
pub(super) fn flags<'a>(settings: impl Iterator<Item = &'a (&'a str, &'a str)>) -> String {
    settings
        .map(|(name, value)| format!(" -s broker.{name}={value}"))
        .collect()
}

/// How a node is told who it is, and whom it joins. A node that is to be alone names nobody.
pub(super) fn place<'a>(node: &SimNode, join: impl IntoIterator<Item = &'a SimNode>) -> String {
    let id = node.host.index();
    let address = node.host.address();
    let name = node.name();
    let own = format!("--node-id {id} --listen-peers {address}:9292 --advertise-peers {name}");
    match Vec::from_iter(join.into_iter().map(SimNode::name)).join(",") {
        join if join == name => own,
        join => format!("{own} --join {join}"),
    }
}
