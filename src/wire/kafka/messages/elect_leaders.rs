//! ElectLeaders.

use crate::kafka::table::message;
use crate::kafka::{Array, ErrorCode};

message! {
    request ElectLeaders => ElectLeadersResponse<'a>;

    /// Starts preferred or unclean leader elections.
    ElectLeadersRequest<'a> {
        /// The kind of election: 0 preferred, 1 unclean. corelog adds 100, which elects nobody and
        /// describes in the messages what is left of offline partitions. Other brokers reject it.
        election_type: i8 [1..],
        /// The partitions to elect leaders for, or null for all.
        topic_partitions: Option<Array<'a, ElectLeadersTopicPartitions<'a>>> [0..] nullable [0..],
        timeout_ms: i32 [0..] = 60000,
        @tagged {
            /// Whether new records get the offsets of those that an unclean election gives up (a
            /// corelog extension).
            10_000: corelog_keep_offsets: bool [2..],
            /// The only nodes whose records an unclean election may give up, or null for any.
            10_001: corelog_lost: Option<Array<'a, i32>> [2..] nullable [2..] = None,
            /// Whether a tiered partition may start empty, although the bucket may have records.
            10_002: corelog_start_empty: bool [2..],
        }
    }

    ElectLeadersTopicPartitions<'a> {
        topic: &'a str [0..],
        partitions: Array<'a, i32> [0..],
    }
}

message! {
    response ElectLeaders;

    ElectLeadersResponse<'a> {
        throttle_time_ms: i32 [0..],
        error_code: ErrorCode [1..],
        replica_election_results: Array<'a, ReplicaElectionResult<'a>> [0..],
    }

    ReplicaElectionResult<'a> {
        topic: &'a str [0..],
        partition_result: Array<'a, ElectLeadersPartitionResult<'a>> [0..],
    }

    ElectLeadersPartitionResult<'a> {
        partition_id: i32 [0..],
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
        @tagged {
            /// The number of a [`RecoveryProspect`] (a corelog extension), or 0 if there is none.
            10_000: corelog_prospect: i8 [2..],
            /// The nodes whose records an unclean election would give up. It is sent with
            /// `corelog_prospect`.
            10_001: corelog_lost: Array<'a, i32> [2..],
            /// The offset to which an unclean election would make the partition jump, or 0.
            10_002: corelog_continues_at: i64 [2..],
            /// Whether it is proven that an unclean election would lose no committed record.
            10_003: corelog_loses_nothing: bool [2..],
            /// Whether the partition would start empty, although the bucket may have its records.
            10_004: corelog_starts_empty_despite_bucket: bool [2..],
            /// Whether the partition's records are mirrored back to its former source.
            10_005: corelog_is_mirrored_in_reverse: bool [2..],
        }
    }
}

/// The way in which an offline partition can get a leader again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RecoveryProspect {
    /// A quorum of its replicas is available, and will elect a leader.
    CanElect = 1,
    /// A node is reachable, but has not reported the state of its replica.
    AwaitsReport = 2,
    /// Lost nodes must come back, or an unclean election must give up their records.
    NeedsNodes = 3,
    /// No replica with records is left. Lost nodes must come back, or the partition must start
    /// empty.
    NoReplica = 4,
    /// An unclean election has chosen a replica, which is still reading its log. Repeat the
    /// request.
    LoadingLog = 5,
}

impl RecoveryProspect {
    /// Decodes `corelog_prospect`. Returns `None` for 0, which means that the broker sent none, and
    /// for numbers of later versions.
    pub fn from_number(number: i8) -> Option<Self> {
        let prospects = [
            Self::CanElect,
            Self::AwaitsReport,
            Self::NeedsNodes,
            Self::NoReplica,
            Self::LoadingLog,
        ];
        prospects.into_iter().find(|prospect| *prospect as i8 == number)
    }
}
