//! The flags and the advice that `cluster recover` and `log recover` share.

use std::collections::BTreeSet;

use clap::Args;
use corelog_base::{OffsetNumbering, RecoveryConsent};

/// The flags by which an operator chooses what a recovery gives up, beside the lost nodes.
#[derive(Args)]
pub struct RecoveryFlags {
    /// Give new records the offsets of the lost ones, for tools that count offsets. Consumers that
    /// had read lost records then skip new ones, unless you move them back first.
    #[arg(long)]
    keep_offsets: bool,
    /// Let a tiered partition without records start empty. Its consumers then skip the
    /// records in the bucket, which only 'corelog tier restore' can read.
    #[arg(long)]
    start_empty: bool,
}

impl RecoveryFlags {
    /// Returns what these flags and the value of `--lost` allow.
    pub fn consent(&self, lost_nodes: Option<Vec<i32>>) -> RecoveryConsent {
        RecoveryConsent {
            lost_nodes,
            numbering: if self.keep_offsets {
                OffsetNumbering::Keep
            } else {
                OffsetNumbering::Jump
            },
            allows_empty_start: self.start_empty,
            leaves_other_directories: false,
        }
    }
}

/// The topics for which a recovery needs more than its own command.
#[derive(Default)]
pub struct RecoverySideEffects<'a> {
    /// Whether any partition jumps.
    pub has_jump: bool,
    /// The topics that jump while they are mirrored back to their former source.
    pub mirrored_in_reverse: BTreeSet<&'a str>,
    /// The tiered topics with a partition that would start empty.
    pub starting_empty: BTreeSet<&'a str>,
}

impl RecoverySideEffects<'_> {
    /// Returns the flag that the recovery needs beside `--lost`, after a space, or no text.
    pub fn needed_flag(&self) -> &'static str {
        if self.starting_empty.is_empty() { "" } else { " --start-empty" }
    }

    /// Formats what the recovery breaks, and each remedy. Returns no text if it breaks nothing.
    pub fn format(&self) -> String {
        let names = |topics: &BTreeSet<&str>| Vec::from_iter(topics.iter().copied()).join(", ");
        let mut text = String::new();

        if self.has_jump {
            text += "A jump stalls tools that limit their reads by offsets, such as Spark with \
                maxOffsetsPerTrigger. Remove that limit until they have read a new record.\n";
        }
        if !self.mirrored_in_reverse.is_empty() {
            text += &format!(
                "A jump ends the reverse mirror of {} if it leads to Apache Kafka, which can't skip offsets. The way back is \
                 then 'corelog mirror failback TOPIC --source FILE --new-offsets'. The mirror goes on with --keep-offsets, if \
                 kafka-get-offsets.sh shows no end at Kafka beyond those listed here. With that flag, consumers of all listed \
                 partitions may skip new records.\n",
                names(&self.mirrored_in_reverse)
            );
        }
        if !self.starting_empty.is_empty() {
            text += &format!(
                "Partitions of {} start empty, although the bucket may have their records. That needs --start-empty. \
                 Consumers that lack those records must read them from a topic that 'corelog tier restore' makes.\n",
                names(&self.starting_empty)
            );
        }
        text
    }
}
