//! ElectLeaders.

use crate::kafka::table::message;
use crate::kafka::{Array, ErrorCode};

message! {
    request ElectLeaders => ElectLeadersResponse<'a>;

    ElectLeadersRequest<'a> {
        /// 0 the preferred replica, 1 any, also one that is not in sync. corelog's own: 100 elects nobody, and the
        /// messages say what is left of partitions without a leader. Others refuse it.
        election_type: i8 [1..],
        /// Null asks for all.
        topic_partitions: Option<Array<'a, ElectLeadersTopicPartitions<'a>>> [0..] nullable [0..],
        timeout_ms: i32 [0..] = 60000,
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
            /// corelog's own: the number of a [`Prospect`]. Brokers before 0.2.0 leave it out.
            10_000: corelog_prospect: i8 [2..],
            /// With it: the nodes whose records an unclean election would give up.
            10_001: corelog_lost: Array<'a, i32> [2..],
        }
    }
}

/// How an offline partition gets a leader again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Prospect {
    /// A quorum of its replicas is there, and elects one.
    Elects = 1,
    /// A node can be reached, and doesn't say what it has.
    AwaitsAnswer = 2,
    /// Lost nodes must come back, or an unclean election must give up their records.
    NeedsNodes = 3,
    /// The same, but no replica is left, so the partition would start empty.
    NoReplica = 4,
    /// An unclean election has chosen a replica, which still reads its log: ask for the election again.
    Reading = 5,
}

impl Prospect {
    /// None for 0, which brokers send that don't tell, and for a number of a later version.
    pub fn of(number: i8) -> Option<Self> {
        let all = [
            Self::Elects,
            Self::AwaitsAnswer,
            Self::NeedsNodes,
            Self::NoReplica,
            Self::Reading,
        ];
        all.into_iter().find(|prospect| *prospect as i8 == number)
    }
}
