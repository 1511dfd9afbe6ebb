//! Reads records for fetches, within the memory budget that all connections of a core share.

use std::time::Duration;

use corelog_broker::{
    Broker, Error, FetchPart, FetchRequest, FetchSource, FetchedPartition, Isolation, Outcomes,
};
use corelog_rt::{Credit, Credits};
use futures_lite::future::or;

use super::authorizer::{ACL_POLL_INTERVAL, AccessDenied, Authorizer};
use super::elections::{is_leader_unknown, retry_during_elections};
use crate::connection::ClientSession;

/// The maximum size of the records in one response, whatever the client permits. A response is
/// smaller if memory is short.
const RESPONSE_BYTES_MAX: u64 = 8 << 20;
/// The size of the records that any response may carry without a reservation from the shared pool.
/// They count as the connection's own memory.
pub(crate) const UNRESERVED_BYTES_MAX: u64 = 64 << 10;

/// The largest fetch request that waits for records without holding shared memory.
///
/// A decoded request takes four times its length, which counts as the connection's own memory. A
/// larger request has hundreds of partitions.
const SMALL_REQUEST_BYTES_MAX: u64 = 16 << 10;
/// The longest wait of a fetch request that holds shared memory while it waits.
const LARGE_REQUEST_WAIT_MAX: Duration = Duration::from_millis(100);
/// The longest wait of any fetch, so that a client's mistake holds no resources for hours.
const FETCH_WAIT_MAX: Duration = Duration::from_secs(300);
/// How long a fetch that doesn't wait for new records waits for old ones from the bucket. This is
/// the default of Kafka's `remote.fetch.max.wait.ms`.
const DOWNLOAD_WAIT_MAX: Duration = Duration::from_millis(500);

/// The broker to read from, and the memory pool for the records of responses.
pub(crate) struct ReadResources<'a> {
    pub(crate) broker: &'a Broker,
    /// The pool that limits the bytes of records that have been read but not yet sent.
    pub(crate) record_memory: &'a Credits,
}

/// Returns the total size of the batches read from all partitions.
fn fetched_bytes(outcomes: &Outcomes<FetchedPartition>) -> u64 {
    outcomes.iter().flatten().map(FetchedPartition::bytes).sum()
}

/// Whether any partition has more records than the read's size limit allowed.
fn is_any_truncated(outcomes: &Outcomes<FetchedPartition>) -> bool {
    outcomes.iter().flatten().any(|fetched| fetched.has_more)
}

/// Whether a read has no records at all, although a partition has some in the bucket.
pub(crate) fn is_empty_during_download(outcomes: &Outcomes<FetchedPartition>) -> bool {
    outcomes
        .iter()
        .flatten()
        .any(FetchedPartition::is_downloading)
        && fetched_bytes(outcomes) == 0
}

/// A client's read from a set of partitions, which may wait for records. Both protocols use it.
pub(crate) struct FetchOperation {
    /// The replicas that may serve the read.
    pub(crate) source: FetchSource,
    pub(crate) isolation: Isolation,
    /// The partitions to read, in the order of the response. An error marks a partition that is
    /// already refused.
    pub(crate) parts: Vec<Result<FetchPart, Error>>,
    /// How long to wait for `bytes_min` bytes of records.
    pub(crate) wait_max: Duration,
    /// The size of records at which the wait ends.
    pub(crate) bytes_min: u64,
    /// The client's size limit for the records of all partitions.
    pub(crate) bytes_max: u64,
}

impl FetchOperation {
    /// Runs the fetch like [`FetchOperation::run`], but only on the topics that the client may
    /// read.
    ///
    /// A change of the ACLs ends the wait. Records that were read under the old ACLs are discarded.
    pub(crate) async fn run_authorized(
        &mut self,
        authorizer: &Authorizer<'_>,
        resources: &ReadResources<'_>,
        wait_limit: Duration,
    ) -> (Outcomes<FetchedPartition>, Option<Credit>) {
        if !authorizer.access.is_enforced() {
            return self
                .run_for_session(authorizer.session, resources, wait_limit)
                .await;
        }
        // Boxed, so that the future of a node without ACLs doesn't grow.
        Box::pin(async {
            loop {
                let revision = authorizer.acl_revision();
                self.authorize_parts(authorizer);
                // A short wait ends by itself, and needs no second timer.
                let watched = revision.filter(|_| self.wait_max > ACL_POLL_INTERVAL);
                let acls_changed = async {
                    authorizer.wait_for_acl_change(watched).await;
                    None
                };
                let result = or(
                    async {
                        Some(
                            self.run_for_session(authorizer.session, resources, wait_limit)
                                .await,
                        )
                    },
                    acls_changed,
                )
                .await;
                match result.filter(|_| authorizer.acl_revision() == revision) {
                    Some(result) => return result,
                    // The ACLs have changed. Authorize and read again, without another wait.
                    None => self.wait_max = Duration::ZERO,
                }
            }
        })
        .await
    }

    /// Whether the client wants only the records that exist, and doesn't wait for new ones.
    pub(crate) fn is_immediate(&self) -> bool {
        self.wait_max.is_zero() || self.bytes_min == 0
    }

    /// Repeats an immediate fetch that [was empty during a download](is_empty_during_download). It
    /// waits briefly, and then fails the partitions that are still downloading.
    ///
    /// Such a client takes an empty response for the absence of records. A mirror would skip its
    /// comparison of the last batches.
    pub(crate) async fn wait_for_downloads(
        &mut self,
        authorizer: &Authorizer<'_>,
        resources: &ReadResources<'_>,
        wait_limit: Duration,
    ) -> (Outcomes<FetchedPartition>, Option<Credit>) {
        self.wait_max = DOWNLOAD_WAIT_MAX;
        self.bytes_min = 1;
        let (mut outcomes, credit) = self.run_authorized(authorizer, resources, wait_limit).await;
        if is_empty_during_download(&outcomes) {
            for outcome in &mut outcomes {
                if outcome.as_ref().is_ok_and(FetchedPartition::is_downloading) {
                    *outcome = Err(Error::OffsetNotAvailable);
                }
            }
        }
        (outcomes, credit)
    }

    /// Runs the fetch, and records in the session whether the client has caught up.
    ///
    /// A connection whose last read returned little is at the end of its logs, so its next fetch
    /// starts with the wait.
    async fn run_for_session(
        &self,
        session: &ClientSession,
        resources: &ReadResources<'_>,
        wait_limit: Duration,
    ) -> (Outcomes<FetchedPartition>, Option<Credit>) {
        let can_wait_first = !self.parts.is_empty()
            && self.parts.iter().all(Result::is_ok)
            && self.bytes_min <= UNRESERVED_BYTES_MAX;
        let (outcomes, credit) = if session.is_caught_up().get() && can_wait_first {
            self.wait_then_read(resources, wait_limit).await
        } else {
            self.run(resources, wait_limit).await
        };
        session.is_caught_up().set(
            fetched_bytes(&outcomes) <= UNRESERVED_BYTES_MAX / 2 && !is_any_truncated(&outcomes),
        );
        (outcomes, credit)
    }

    /// Replaces each part whose topic the client may not read with an error.
    fn authorize_parts(&mut self, authorizer: &Authorizer<'_>) {
        // Consecutive partitions of one topic need only one check.
        let mut last_allowed = None;
        for part in &mut self.parts {
            let topic = part.as_ref().ok().map(|part| part.key.topic);
            if let Some(topic) = topic.filter(|topic| last_allowed != Some(*topic)) {
                match authorizer
                    .authorize_topic_id(topic)
                    .map_err(AccessDenied::into_topic_error)
                {
                    Ok(()) => last_allowed = Some(topic),
                    Err(error) => *part = Err(error),
                }
            }
        }
    }

    /// Reads the available records. If they are too few, waits for at most `wait_limit` and reads
    /// again. No shared memory is held during the wait.
    ///
    /// Returns one outcome per part, and the memory reservation for the records.
    pub(crate) async fn run(
        &self,
        resources: &ReadResources<'_>,
        wait_limit: Duration,
    ) -> (Outcomes<FetchedPartition>, Option<Credit>) {
        let (outcomes, allowance) = self.read_now(resources).await;
        let bytes = fetched_bytes(&outcomes);
        let is_enough = bytes >= self.bytes_min.min(allowance.bytes) || is_any_truncated(&outcomes);
        // A leader that isn't ready returns the same error as a replica that knows no leader. Only
        // the former lets the read wait.
        let has_failed = |outcome: &Result<FetchedPartition, Error>| {
            !matches!(outcome, Ok(_) | Err(Error::NotLeader { leader: None, .. }))
        };
        let is_final = self.parts.is_empty() || outcomes.iter().any(has_failed);
        if is_enough || is_final || self.wait_max.is_zero() {
            self.count_delivered(resources, &outcomes);
            return (outcomes, allowance.credit);
        }
        // Release the records and their memory before the wait.
        drop((outcomes, allowance));
        self.wait_then_read(resources, wait_limit).await
    }

    /// Waits for records and returns them. It skips the first read of [`FetchOperation::run`], for
    /// callers that expect no records yet.
    pub(crate) async fn wait_then_read(
        &self,
        resources: &ReadResources<'_>,
        wait_limit: Duration,
    ) -> (Outcomes<FetchedPartition>, Option<Credit>) {
        let wait_max = self.wait_max.min(wait_limit);
        if self.bytes_min <= UNRESERVED_BYTES_MAX {
            // A small result needs no reservation, so one request can both wait and read. A larger
            // result is read again below.
            let allowance = ReadAllowance::unreserved(self.bytes_max);
            let outcomes = self
                .fetch_from_broker(resources, wait_max, &allowance)
                .await;
            if fetched_bytes(&outcomes) <= UNRESERVED_BYTES_MAX && !is_any_truncated(&outcomes) {
                self.count_delivered(resources, &outcomes);
                return (outcomes, None);
            }
        } else {
            let bytes_max = self.bytes_max.min(RESPONSE_BYTES_MAX);
            let request = self.build_request(self.valid_parts(), wait_max, bytes_max);
            resources.broker.wait_for_bytes(request).await;
        }
        let (outcomes, allowance) = self.read_now(resources).await;
        self.count_delivered(resources, &outcomes);
        (outcomes, allowance.credit)
    }

    /// Waits for the elections of the partitions that had no leader, and updates their outcomes.
    ///
    /// Such a partition then reports its new leader, or its offsets if it can be read on this node.
    /// It gets no records, because the other partitions may have filled the response.
    pub(crate) async fn retry_leaderless(
        &self,
        broker: &Broker,
        outcomes: &mut [Result<FetchedPartition, Error>],
        timeout: impl FnOnce() -> Duration,
    ) {
        if !outcomes
            .iter()
            .any(|outcome| outcome.as_ref().is_err_and(is_leader_unknown))
        {
            return;
        }
        let part = |index: usize| self.parts[index].as_ref().ok().copied();
        let key_of =
            |index, error: &Error| Some(part(index).filter(|_| is_leader_unknown(error))?.key);
        let retry = async |indexes: &[usize]| {
            let parts = indexes.iter().filter_map(|index| part(*index));
            let request = self.build_request(parts, Duration::ZERO, 0);
            let mut retried = broker.fetch(request).await;
            for fetched in retried.iter_mut().flatten() {
                (fetched.batches, fetched.aborted) = (Vec::new(), Vec::new());
            }
            retried
        };
        Box::pin(retry_during_elections(
            broker,
            outcomes,
            timeout(),
            key_of,
            retry,
        ))
        .await;
    }

    /// Counts the returned batches in the metrics of their partitions.
    fn count_delivered(
        &self,
        resources: &ReadResources<'_>,
        outcomes: &Outcomes<FetchedPartition>,
    ) {
        for (part, fetched) in self.parts.iter().zip(outcomes) {
            if let (Ok(part), Ok(fetched)) = (part, fetched) {
                resources.broker.count_delivered(part.key, &fetched.batches);
            }
        }
    }

    /// Reads the available records into as much memory as is free, without waiting for new records.
    async fn read_now(
        &self,
        resources: &ReadResources<'_>,
    ) -> (Outcomes<FetchedPartition>, ReadAllowance) {
        let allowance = ReadAllowance::reserve_available(
            resources.record_memory,
            self.bytes_max.min(RESPONSE_BYTES_MAX),
        );
        self.read_within_allowance(resources, allowance).await
    }

    /// Reads as much as the allowance permits, and returns the allowance that covers the result.
    ///
    /// The broker returns the first batch even if it is too large. That batch is dropped, and read
    /// again once memory is reserved for it. Otherwise a slow client could hold unreserved memory
    /// indefinitely.
    async fn read_within_allowance(
        &self,
        resources: &ReadResources<'_>,
        allowance: ReadAllowance,
    ) -> (Outcomes<FetchedPartition>, ReadAllowance) {
        let outcomes = self
            .fetch_from_broker(resources, Duration::ZERO, &allowance)
            .await;
        let bytes = fetched_bytes(&outcomes);
        if bytes <= allowance.bytes.max(UNRESERVED_BYTES_MAX) {
            return (outcomes, allowance);
        }
        drop((outcomes, allowance));
        let larger = ReadAllowance::reserve(resources.record_memory, bytes).await;
        let outcomes = self
            .fetch_from_broker(resources, Duration::ZERO, &larger)
            .await;
        (outcomes, larger)
    }

    /// Fetches the valid parts from the broker. Returns one outcome per part, including the parts
    /// that were already refused.
    async fn fetch_from_broker(
        &self,
        resources: &ReadResources<'_>,
        wait_max: Duration,
        allowance: &ReadAllowance,
    ) -> Outcomes<FetchedPartition> {
        let request = self.build_request(self.valid_parts(), wait_max, allowance.bytes);
        let fetched = resources.broker.fetch(request).await;
        if fetched.len() == self.parts.len() {
            return fetched;
        }
        let mut fetched = fetched.into_iter();
        let outcomes = self.parts.iter().map(|part| match part {
            Ok(_) => fetched.next().unwrap_or(Err(Error::Stopping)),
            Err(error) => Err(error.clone()),
        });
        outcomes.collect()
    }

    /// Returns the parts that have not been refused.
    fn valid_parts(&self) -> impl Iterator<Item = FetchPart> {
        self.parts.iter().flatten().copied()
    }

    /// Builds the broker's fetch request for these parts and limits.
    fn build_request(
        &self,
        parts: impl Iterator<Item = FetchPart>,
        wait_max: Duration,
        bytes_max: u64,
    ) -> FetchRequest {
        FetchRequest {
            source: self.source,
            isolation: self.isolation,
            wait_max,
            bytes_min: self.bytes_min.min(bytes_max),
            bytes_max,
            parts: parts.collect(),
        }
    }
}

/// How long a fetch may wait for records, and the shared memory that it holds meanwhile.
pub(crate) struct FetchWaitLimit {
    pub(crate) wait_max: Duration,
    /// The memory reservation of a large decoded request, which is held until the read ends.
    _request_credit: Option<Credit>,
}

impl FetchWaitLimit {
    /// Chooses the wait limit by the size of the request.
    ///
    /// A small request releases its reservation, so any number of them may wait for long. A large
    /// request keeps memory that others need, so it waits only briefly.
    pub(crate) fn for_request(body_bytes: u64, request_credit: Credit) -> FetchWaitLimit {
        match body_bytes {
            ..=SMALL_REQUEST_BYTES_MAX => FetchWaitLimit {
                wait_max: FETCH_WAIT_MAX,
                _request_credit: None,
            },
            _ => FetchWaitLimit {
                wait_max: LARGE_REQUEST_WAIT_MAX,
                _request_credit: Some(request_credit),
            },
        }
    }
}

/// The size limit for a response's records, and the memory reserved for them. The first batch is
/// returned even if it exceeds the limit.
pub(crate) struct ReadAllowance {
    pub(crate) bytes: u64,
    /// The reservation from the shared pool, or `None` if the limit is at most
    /// [`UNRESERVED_BYTES_MAX`].
    pub(crate) credit: Option<Credit>,
}

impl ReadAllowance {
    /// Reserves up to `bytes_max` without waiting. Halves the amount until it is free or needs no
    /// reservation.
    pub(crate) fn reserve_available(record_memory: &Credits, bytes_max: u64) -> ReadAllowance {
        let mut bytes = bytes_max;
        while bytes > UNRESERVED_BYTES_MAX {
            if let Some(credit) = record_memory.try_take(bytes) {
                return ReadAllowance {
                    bytes,
                    credit: Some(credit),
                };
            }
            bytes /= 2;
        }
        ReadAllowance::unreserved(bytes_max)
    }

    /// Returns an allowance of at most [`UNRESERVED_BYTES_MAX`], which needs no reservation.
    fn unreserved(bytes_max: u64) -> ReadAllowance {
        ReadAllowance {
            bytes: bytes_max.min(UNRESERVED_BYTES_MAX),
            credit: None,
        }
    }

    /// Waits until it can reserve `bytes`, or the whole pool if that is smaller. The caller must
    /// hold no records while it waits.
    pub(crate) async fn reserve(record_memory: &Credits, bytes: u64) -> ReadAllowance {
        ReadAllowance {
            bytes,
            credit: Some(record_memory.take(bytes.min(record_memory.total())).await),
        }
    }
}
