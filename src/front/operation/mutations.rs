//! The quota of partitions that a client creates and deletes (KIP-599).

use corelog_base::TopicId;
use corelog_broker::Broker;
use corelog_cluster::{Image, MirrorRequest, NewPartitions, QuotaKind, TopicSpec};
use corelog_wire::kafka::ErrorCode;

use super::fault::Fault;
use crate::quota::{Account, Admission};

/// The changes of one request. They happen even if the client leaves before the answer, so a drop charges them too.
pub struct Mutations<'a> {
    broker: &'a Broker,
    account: &'a Account,
    /// Of each part of the request. Empty without a quota.
    partitions: Vec<u32>,
}

/// What becomes of changes while the quota is used up.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Excess {
    /// They are refused, and the client tries again after its pause.
    Refused,
    /// They are made, because the client doesn't know that error. Its pause is longer then.
    Tolerated,
    /// The request only validates, so nothing counts.
    Free,
}

/// A change that creates or deletes partitions.
pub trait Mutation {
    fn partitions(&self, image: &Image) -> u32;
}

impl<'a> Mutations<'a> {
    /// A part is admitted while the quota is not used up, however many partitions it has.
    pub fn admit<M: Mutation>(
        broker: &'a Broker,
        account: &'a Account,
        parts: &mut [Result<M, Fault>],
        excess: Excess,
    ) -> Self {
        let mut partitions = Vec::new();
        if excess != Excess::Free && account.has(QuotaKind::Mutation) {
            let mut balance = account.balance(broker.runtime().now(), QuotaKind::Mutation);
            for part in parts {
                let count = |asked: &M| broker.image(|image| asked.partitions(image));
                let count = part.as_ref().map_or(0, count);
                if count > 0 && balance < 0.0 && excess == Excess::Refused {
                    let why = "the quota controller_mutation_rate is used up: try again after the throttle time";
                    *part = Err(Fault::new(ErrorCode::THROTTLING_QUOTA_EXCEEDED, why));
                }
                balance -= f64::from(count);
                partitions.push(if part.is_ok() { count } else { 0 });
            }
        }
        Self {
            broker,
            account,
            partitions,
        }
    }

    /// Charges the parts that have happened, or may still happen. There is one outcome per part.
    pub fn charge<T>(mut self, outcomes: &[Result<T, Fault>]) {
        let now = self.broker.runtime().now();
        for (count, outcome) in self.partitions.drain(..).zip(outcomes) {
            match outcome.as_ref().map_err(|fault| fault.code) {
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

    /// As [`Mutations::charge`], but the connection goes on. `failures` has the index of each part that has failed.
    pub(crate) fn charge_quietly(mut self, failures: impl Iterator<Item = (usize, ErrorCode)>) {
        for (part, code) in failures {
            if code != ErrorCode::REQUEST_TIMED_OUT
                && let Some(count) = self.partitions.get_mut(part)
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

/// The topic is deleted.
impl Mutation for TopicId {
    fn partitions(&self, image: &Image) -> u32 {
        image.topic(*self).map_or(0, |t| t.partition_count())
    }
}

/// Charges a topic that is created because a client uses it, unless the quota is used up. The connection goes on, because
/// it may carry records.
pub(super) fn admit_automatic_topic(broker: &Broker, account: &Account) -> Admission {
    let now = broker.runtime().now();
    if !account.debt(now, QuotaKind::Mutation).is_zero() {
        return Admission::Refused;
    }
    let count = broker.image(|image| image.broker_settings().partitions_default);
    account.charge_quietly(now, QuotaKind::Mutation, count.into());
    Admission::Admitted
}
