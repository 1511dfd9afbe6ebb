//! The reasons for which the mirroring of a partition stalls or stops, and the remedy for each.

use crate::{MirrorReport, MirrorRole};

/// The kind of problem that a mirror report describes. The numbers are sent, so they must not
/// change.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub enum MirrorCause {
    /// There is no problem, or only the report's message describes it.
    #[default]
    Other = 0,
    /// The source's log ends before the mirror's.
    Truncated = 1,
    /// The logs have different batches at one offset.
    Diverged = 2,
    /// The source may have removed tombstones or markers that the mirror lacks.
    Tombstones = 3,
    /// A gap has too few offsets for the markers that abort the open transactions.
    OpenTransactions = 4,
    /// A batch of the source can't be read.
    Unreadable = 5,
    /// The source's topic was deleted.
    Deleted = 6,
    /// The source's topic was deleted and created again, so it has a different id.
    Recreated = 7,
    /// A batch exceeds the receiving cluster's maximum request size.
    BatchTooLarge = 8,
    /// An ACL is missing, which the message names.
    Forbidden = 9,
    /// The partition is behind, and receives no records.
    NoProgress = 10,
    /// Reverse mirroring to Kafka can no longer preserve the offsets.
    UnequalOffsets = 11,
    /// Kafka refuses the timestamp of a record during reverse mirroring.
    TimestampRefused = 12,
}

impl MirrorCause {
    /// Decodes a received cause. An unknown number, as a later version may send, becomes `Other`.
    pub fn from_number(number: u8) -> Self {
        match number {
            1 => Self::Truncated,
            2 => Self::Diverged,
            3 => Self::Tombstones,
            4 => Self::OpenTransactions,
            5 => Self::Unreadable,
            6 => Self::Deleted,
            7 => Self::Recreated,
            8 => Self::BatchTooLarge,
            9 => Self::Forbidden,
            10 => Self::NoProgress,
            11 => Self::UnequalOffsets,
            12 => Self::TimestampRefused,
            _ => Self::Other,
        }
    }

    /// Returns advice for the operator, if there is any. `role` is the topic's role in the cluster
    /// `cluster_id`.
    fn remedy(self, role: MirrorRole, cluster_id: &str) -> Option<String> {
        let local = format!("cluster {cluster_id}");
        let (sender, receiver) = if role == MirrorRole::Mirror {
            ("the source", local.as_str())
        } else {
            (local.as_str(), "the other cluster")
        };

        Some(match self {
            Self::Other => return None,
            Self::Truncated
            | Self::Diverged
            | Self::OpenTransactions
            | Self::Deleted
            | Self::Recreated => start_over_remedy(role, cluster_id),
            Self::Tombstones => format!(
                "{}. Before that, raise delete.retention.ms at {sender} above the time that a \
                 full copy takes",
                start_over_remedy(role, cluster_id)
            ),
            Self::Unreadable => format!(
                "Delete these records at {sender} and restart `corelog mirror run`, or leave the \
                 topic out"
            ),
            Self::BatchTooLarge => format!("Raise socket.request.max.bytes at {receiver}"),
            Self::Forbidden => "Mirroring resumes once the mirror's user has the ACL".to_owned(),
            Self::NoProgress => format!("Check that a consumer can read the partition at {sender}"),
            Self::UnequalOffsets => "To go back, use `corelog mirror failback --new-offsets`. \
                 To stay, use `corelog mirror end-reverse`"
                .to_owned(),
            Self::TimestampRefused => "Raise message.timestamp.before.max.ms of Kafka's topic, or \
                 message.timestamp.after.max.ms for a record from the future. Before Kafka 3.6, \
                 both are message.timestamp.difference.max.ms"
                .to_owned(),
        })
    }
}

impl MirrorReport {
    /// Returns the message followed by its remedy, for the cluster in which the topic has `role`.
    pub fn explain(&self, role: MirrorRole, cluster_id: &str) -> String {
        match self.cause.remedy(role, cluster_id) {
            Some(remedy) => format!("{}. {remedy}", self.message.trim_end_matches('.')),
            None => self.message.clone(),
        }
    }
}

/// Returns the instructions for mirroring a topic again from the beginning.
fn start_over_remedy(role: MirrorRole, cluster_id: &str) -> String {
    if role == MirrorRole::Mirror {
        format!(
            "The mirror keeps its records: use them with `corelog mirror failover`. To start over, \
             delete the mirrored topic at cluster {cluster_id}, and run `corelog mirror include`, \
             or `promote --reverse` again if that made it a standby"
        )
    } else {
        format!(
            "Keep the topic at cluster {cluster_id}, which has the newest records. To start over, \
             delete the standby's topic at the other cluster, and run `corelog mirror promote \
             --reverse` again"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_primary_is_never_advised_to_delete_its_topic() {
        let cause = MirrorCause::Tombstones;
        let report = MirrorReport { cause, message: "a gap".to_owned(), ..MirrorReport::default() };

        let at_standby = report.explain(MirrorRole::Mirror, "A");
        assert!(at_standby.contains("delete the mirrored topic at cluster A"));

        let at_primary = report.explain(MirrorRole::Writable, "B");
        assert!(at_primary.starts_with("a gap. Keep the topic at cluster B"));
        assert!(!at_primary.contains("delete the mirrored topic"));
    }
}
