//! The quota of partitions that a client creates and deletes (KIP-599).

use corelog_base::TopicId;
use corelog_broker::Broker;
use corelog_cluster::{Image, MirrorRequest, NewPartitions, QuotaKind, TopicSpec};
use corelog_wire::kafka::ErrorCode;

use super::fault::Fault;
use crate::quota::{Account, Admission};

/// The pending quota charge for the partitions that one request creates or deletes.
///
/// The changes happen even if the client disconnects before the response, so dropping this value
/// charges them too.
pub struct Mutations/*>MutationCharge*/<'a> {
    broker: &'a Broker,
    /// The client's quota account.
    account: &'a Account,
    /// The number of partitions to charge for each part of the request. Empty if no quota applies.
    partitions/*>partition_counts*/: Vec<u32>,
}

/// How changes are treated while the client's mutation quota is used up.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Excess/*>OverQuotaPolicy*/ {
    /// The changes fail with THROTTLING_QUOTA_EXCEEDED, and the client retries after the throttle
    /// time.
    Refused/*>Refuse*/,
    /// The changes are made, because the client is too old for the throttling error. It is
    /// throttled for longer instead.
    Tolerated/*>Allow*/,
    /// The quota doesn't apply, for example because the request only validates.
    Free/*>Exempt*/,
}

/// A change that creates or deletes partitions.
pub trait Mutation/*>PartitionMutation*/ {
    /// Returns how many partitions this change creates or deletes.
    fn partitions/*>mutated_partition_count*/(&self, image: &Image) -> u32;
}

impl<'a> Mutations<'a> {
    /// Checks each part of a request against the mutation quota, and replaces the refused parts
    /// with an error.
    ///
    /// A part is admitted while the quota is not used up, however many partitions it has.
    pub fn admit<M: Mutation>(
        broker: &'a Broker,
        account: &'a Account,
        parts: &mut [Result<M, Fault>],
        policy: Excess,
    ) -> Self {
        let mut partition_counts = Vec::new();
        if policy != Excess::Free && account.has(QuotaKind::Mutation) {
            let mut balance = account.balance(broker.runtime().now(), QuotaKind::Mutation);
            for part in parts {
                let count = |mutation: &M| broker.image(|image| mutation.partitions(image));
                let count = part.as_ref().map_or(0, count);
                if count > 0 && balance < 0.0 && policy == Excess::Refused {
                    let message = "the quota controller_mutation_rate is used up: try again after the throttle time";
                    *part = Err(Fault::new(ErrorCode::THROTTLING_QUOTA_EXCEEDED, message));
                }
                balance -= f64::from(count);
                partition_counts.push(if part.is_ok() { count } else { 0 });
            }
        }
        Self {
            broker,
            account,
            partitions: partition_counts,
        }
    }

    /// Charges the parts that have succeeded or timed out, and throttles the connection if it is
    /// over its quota. There must be one outcome per part.
    pub fn charge<T>(mut self, outcomes: &[Result<T, Fault>]) {
        let now = self.broker.runtime().now();
        for (count, outcome) in self.partitions.drain(..).zip(outcomes) {
            match outcome.as_ref().map_err(|api_error| api_error.code) {
                // A change that has timed out may still happen.
                Ok(_) | Err(ErrorCode::REQUEST_TIMED_OUT) => {
                    self.account.charge(now, QuotaKind::Mutation, count.into());
                }
                Err(ErrorCode::THROTTLING_QUOTA_EXCEEDED) => {
                    self.account.throttle_for_debt(now, QuotaKind::Mutation);
                }
                Err(_) => {}
            }
        }
    }

    /// Charges the quota like [`Mutations::charge`], but doesn't throttle the connection.
    /// `failures` has the index and code of each failed part.
    pub(crate) fn charge_quietly/*>charge_without_throttling*/(mut self, failures: impl Iterator<Item = (usize, ErrorCode)>) {
        // Clear the failed parts. Dropping `self` charges the rest.
        for (index, code) in failures {
            if code != ErrorCode::REQUEST_TIMED_OUT
                && let Some(count) = self.partitions.get_mut(index)
            {
                *count = 0;
            }
        }
    }
}

impl Drop for Mutations<'_> {
    fn drop(&mut self) {
        for count in self.partitions.drain(..).filter(|count| *count > 0) {
            let now = self.broker.runtime().now();
            self.account
                .charge_quietly(now, QuotaKind::Mutation, count.into());
        }
    }
}

impl Mutation for MirrorRequest {
    fn partitions(&self, image: &Image) -> u32 {
        self.new_topic().map_or(0, |new| new.partitions(image))
    }
}

impl Mutation for TopicSpec {
    fn partitions(&self, image: &Image) -> u32 {
        match (self.assignments.len(), self.partitions) {
            _ if image.topic_named(&self.name).is_some() => 0,
            // A count of -1 selects the broker's default.
            (0, -1) => image.broker_settings().partitions_default,
            (0, count) => u32::try_from(count).unwrap_or(0),
            (assigned, _) => u32::try_from(assigned).unwrap_or(u32::MAX),
        }
    }
}

impl Mutation for NewPartitions {
    fn partitions(&self, image: &Image) -> u32 {
        let total = u32::try_from(self.total).unwrap_or(0);
        let topic = image.topic_named(&self.topic);
        topic.map_or(0, |topic| total.saturating_sub(topic.partition_count()))
    }
}

/// A topic id stands for the deletion of that topic.
impl Mutation for TopicId {
    fn partitions(&self, image: &Image) -> u32 {
        image.topic(*self).map_or(0, |topic| topic.partition_count())
    }
}

/// Charges the partitions of an automatically created topic, or refuses if the quota is used up.
/// The connection is not throttled, because it may carry records.
pub(super) fn admit_automatic_topic/*>admit_auto_created_topic*/(broker: &Broker, account: &Account) -> Admission {
    let now = broker.runtime().now();
    if !account.debt(now, QuotaKind::Mutation).is_zero() {
        return Admission::Refused;
    }
    let count = broker.image(|image| image.broker_settings().partitions_default);
    account.charge_quietly(now, QuotaKind::Mutation, count.into());
    Admission::Admitted
}
