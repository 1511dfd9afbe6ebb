//! Counters of a client's activity since it connected.

use std::sync::atomic::{AtomicU64, Ordering};

/// Generates the public snapshot, the atomic totals and the enum of counters from one table.
macro_rules! counters {
    ($($(#[$doc:meta])* $field:ident: $count:ident,)*) => {
        /// The totals of a client, of its clones, and of all their producers and consumers: see
        /// [`crate::Client::counters`]. They only increase. They are read one by one, so two may
        /// differ by work in progress.
        #[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
        #[non_exhaustive]
        pub struct Counters {
            $($(#[$doc])* pub $field: u64,)*
        }

        /// Selects one of a client's counters.
        #[derive(Clone, Copy, Debug)]
        pub(crate) enum Count {
            $($count,)*
        }

        /// The running totals. Callers add per batch or frame, never per record.
        #[derive(Default, Debug)]
        pub(crate) struct Totals {
            $($field: AtomicU64,)*
        }

        impl Totals {
            pub(crate) fn add(&self, count: Count, n: u64) {
                let total = match count {
                    $(Count::$count => &self.$field,)*
                };
                total.fetch_add(n, Ordering::Relaxed);
            }

            pub(crate) fn read(&self) -> Counters {
                Counters {
                    $($field: self.$field.load(Ordering::Relaxed),)*
                }
            }
        }
    };
}

counters! {
    /// Records that brokers have acknowledged, also in transactions that were aborted later.
    records_sent: RecordsSent,
    /// Records whose acknowledgement was an error.
    records_failed: RecordsFailed,
    /// How often a batch had to be sent again.
    batches_retried: BatchesRetried,
    /// Transactions that have committed.
    transactions_committed: TransactionsCommitted,
    /// Transactions that producers have aborted.
    transactions_aborted: TransactionsAborted,
    /// Records that consumers have decoded for the application.
    records_received: RecordsReceived,
    /// Commits of offsets outside transactions that have succeeded.
    offset_commits: OffsetCommits,
    /// Commits of offsets outside transactions that have failed.
    offset_commits_failed: OffsetCommitsFailed,
    /// Changes of a group member's assignment.
    rebalances: Rebalances,
    /// Partitions that members of groups have lost without a chance to commit.
    partitions_lost: PartitionsLost,
    /// Bytes of all requests, after compression and without TLS.
    bytes_sent: BytesSent,
    /// Bytes of all responses, before decompression and without TLS.
    bytes_received: BytesReceived,
    /// Connections that were opened, with their logins.
    connections_opened: ConnectionsOpened,
    /// Attempts to open a connection that have failed.
    connections_failed: ConnectionsFailed,
    /// Connections that broke, timed out, or were closed because a node was down or a coordinator
    /// had moved.
    connections_lost: ConnectionsLost,
}
