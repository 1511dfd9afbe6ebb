//! The reasons for which a coordinator refuses a request. The listeners translate them to Kafka's
//! error codes.

use std::fmt;

/// Defines [`Error`], with the message of each variant.
macro_rules! errors {
    ($($(#[$meta:meta])* $name:ident = $text:literal;)*) => {
        /// The reason for which a coordinator has refused a request.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        pub enum Error {
            $($(#[$meta])* $name,)*
        }

        impl Error {
            /// All errors. Brokers send an error as its index here, so add new ones at the end.
            pub const ALL: &[Error] = &[$(Error::$name,)*];
        }

        impl fmt::Display for Error {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self {
                    $(Error::$name => $text,)*
                })
            }
        }
    };
}

errors! {
    /// The state is still being read. Retriable.
    Loading = "the coordinator is loading its state";
    /// Another broker is the coordinator, or an append was lost. Retriable after FindCoordinator.
    NotCoordinator = "this broker is not the coordinator";
    /// The internal topic is missing, the disk or the coordinator is full, or the broker is
    /// stopping. Retriable.
    Unavailable = "the coordinator is not available";
    /// The request did not complete in time. It may still take effect.
    TimedOut = "the request timed out; it may still take effect";
    /// The request contradicts itself.
    InvalidRequest = "the request is not valid";
    InvalidGroupId = "the group's id is not valid";
    UnknownMember = "the group has no such member";
    IllegalGeneration = "the group is in another generation";
    RebalanceInProgress = "the group is rebalancing: join again";
    InconsistentProtocol = "the member has no protocol in common with the group";
    InvalidSessionTimeout = "the session timeout is out of bounds";
    GroupFull = "the group has reached its maximum number of members";
    /// Another member has joined with the same instance id.
    FencedInstance = "another member has taken the place of this static member";
    OffsetMetadataTooLarge = "the offset's metadata is too large";
    GroupNotFound = "there is no such group";
    NonEmptyGroup = "the group has members";
    /// Members of the group subscribe to the topic.
    SubscribedTopic = "members of the group subscribe to the topic";
    /// An open transaction has a pending offset for the partition. Retriable.
    UnstableOffset = "an open transaction has a pending offset";
    /// The member epoch (KIP-848) is too old or too new, so the member must join again.
    FencedMemberEpoch = "the member's epoch is fenced: it must join again";
    /// The member epoch (KIP-848) is outdated, so the member must retry with its current one.
    StaleMemberEpoch = "the member's epoch is stale";
    /// A static member with the same instance id has not left yet.
    UnreleasedInstance = "the instance is held by another member";
    UnsupportedAssignor = "there is no such assignor: use uniform or range, if group.consumer.assignors lists it";
    InvalidRegularExpression = "the regular expression is not valid";
    /// The member does not hold the records.
    InvalidRecordState = "the member does not hold these records";
    /// The transactional id does not belong to this producer id.
    UnknownProducer = "the transactional id has another producer, or none";
    TransactionalIdNotFound = "there is no such transactional id";
    InvalidTransactionTimeout = "the transaction's timeout is out of bounds";
    InvalidTransactionState = "the transaction's state does not allow it";
    /// The markers of the previous transaction are still being written. Retriable.
    ConcurrentTransactions = "the producer's last transaction has yet to complete";
    NotInTransaction = "the partition is not in the transaction: abort it";
    /// The producer's epoch is not the current one of its transactional id.
    ProducerFenced = "a newer incarnation of the producer has written";
    /// The other members of a Kafka Streams group run another version of the application.
    OtherTopology = "the group runs another topology: a new one can only come once all members have left";
}

impl std::error::Error for Error {}

/// The result of a request to a coordinator.
pub type Result<T> = std::result::Result<T, Error>;
