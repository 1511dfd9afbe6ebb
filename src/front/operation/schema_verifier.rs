//! Decides whether the schemas that produced batches name belong to their topics' subjects.
//!
//! A core remembers each schema that a registry has confirmed, and renews that in the background
//! while the schema is in use. Only a request with another schema waits for a registry. A refusal
//! is never remembered, because the schema may be registered at any moment.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corelog_base::{Monotonic, ProducerEpoch, ProducerId, TopicId};
use corelog_broker::{Broker, PartitionKey};
use corelog_cluster::SubjectStrategy;
use corelog_record::{BatchProducer, KeyOrValue, SchemaKey};
use corelog_rt::Shared;

use super::schema_lookup::{LOOKUP_USES_MAX, SchemaUse, SchemaVerdict, look_up_schemas};
use super::sequences::is_later_sequence;

/// The age from which a confirmation is renewed when it is used.
const RENEWAL_AGE: Duration = Duration::from_secs(10);
/// The age up to which a confirmation is used. So a deleted version passes for at most this long,
/// and producers don't notice a shorter outage of the registries.
const CONFIRMATION_LIFETIME: Duration = Duration::from_secs(30);
/// How long renewals are collected, so that they share a lookup.
const RENEWAL_DELAY: Duration = Duration::from_secs(1);
/// How long a request waits for the registries. It suffices for a second one if the first hangs.
pub(super) const LOOKUP_WAIT_MAX: Duration = Duration::from_secs(4);
/// The most confirmations of one listener on one core. They take about 1 MiB.
const CONFIRMATIONS_MAX: usize = 16_384;

/// How long even repetitions of the batches behind an undecided one are refused. Until then, they
/// may be the first ones on a new connection.
const REPETITION_DELAY: Duration = Duration::from_secs(10);
/// The most undecided batches that are remembered.
const UNDECIDED_BATCHES_MAX: usize = 4096;

/// A schema in the keys or values of a topic, with the strategy by which the topic validates them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct TopicSchema {
    pub(super) topic: TopicId,
    pub(super) part: KeyOrValue,
    pub(super) strategy: SubjectStrategy,
    pub(super) schema: SchemaKey,
}

/// One listener's knowledge of schemas on one core. Clones share it.
#[derive(Clone)]
pub(crate) struct SchemaVerifier {
    broker: Broker,
    state: Shared<VerifierState>,
}

#[derive(Default)]
struct VerifierState {
    /// The start of the latest lookup that has confirmed each schema.
    confirmed: BTreeMap<TopicSchema, Monotonic>,
    /// The schemas for the next renewal. A task is waiting to take them, unless there are none.
    to_renew: BTreeSet<TopicSchema>,
    undecided: BTreeMap<(PartitionKey, ProducerId, ProducerEpoch), UndecidedBatch>,
}

/// A producer's batch that was refused because no registry decided on its schemas.
struct UndecidedBatch {
    base_sequence: i32,
    refused_at: Monotonic,
    /// The base sequence of this batch, or of the last one that was refused for following it.
    last_refused: i32,
}

impl SchemaVerifier {
    pub(crate) fn new(broker: &Broker) -> Self {
        Self { broker: broker.clone(), state: Shared::new(VerifierState::default()) }
    }

    /// Returns whether a registry has recently confirmed the schema. Schedules the renewal of an
    /// older confirmation.
    pub(super) fn is_confirmed(&self, schema: TopicSchema) -> bool {
        let Some(confirmed_at) = self.state.with(|state| state.confirmed.get(&schema).copied())
        else {
            return false;
        };

        let age = self.now().since(confirmed_at);
        if (RENEWAL_AGE..CONFIRMATION_LIFETIME).contains(&age) {
            self.schedule_renewal(schema);
        }
        age < CONFIRMATION_LIFETIME
    }

    /// Returns the verdicts of a registry on the first [`LOOKUP_USES_MAX`] schemas, and remembers
    /// the confirmed ones. Schemas of deleted topics get no verdict.
    pub(super) async fn look_up(
        &self,
        schemas: impl IntoIterator<Item = TopicSchema>,
        deadline: Monotonic,
    ) -> BTreeMap<TopicSchema, SchemaVerdict> {
        let (schemas, uses): (Vec<_>, Vec<_>) = self.broker.image(|image| {
            let to_use = |entry: TopicSchema| {
                let TopicSchema { topic, part, strategy, schema } = entry;
                let topic = image.topic(topic)?.name.clone();
                Some((entry, SchemaUse { topic, part, strategy, schema }))
            };
            schemas.into_iter().take(LOOKUP_USES_MAX).filter_map(to_use).unzip()
        });

        let started_at = self.now();
        let verdicts = look_up_schemas(&self.broker, &uses, deadline).await;
        let verdicts = BTreeMap::from_iter(schemas.into_iter().zip(verdicts));
        self.state.with(|state| state.record_verdicts(&verdicts, started_at));
        verdicts
    }

    /// Returns whether a batch of this producer was refused as undecided, and may not have been
    /// sent again.
    pub(super) fn has_undecided(&self, key: PartitionKey, producer: BatchProducer) -> bool {
        self.state.with(|state| state.undecided.contains_key(&(key, producer.id, producer.epoch)))
    }

    /// Returns whether a batch must be refused, because it may have been in flight behind an
    /// undecided one. A partition that has forgotten the producer would accept it first.
    ///
    /// A producer repeats its batches in order. So a late repetition of a later batch ends the
    /// refusals too: the undecided one has then gone to another core.
    pub(super) fn refuse_behind_undecided(
        &self,
        key: PartitionKey,
        producer: BatchProducer,
    ) -> bool {
        let entry = (key, producer.id, producer.epoch);
        let sequence = producer.base_sequence;
        self.state.with(|state| {
            let Some(batch) = state.undecided.get_mut(&entry) else {
                return false;
            };
            if is_later_sequence(sequence, batch.last_refused) {
                batch.last_refused = sequence;
                return true;
            }

            let is_refused = is_later_sequence(sequence, batch.base_sequence)
                && self.now().since(batch.refused_at) < REPETITION_DELAY;
            if !is_refused {
                state.undecided.remove(&entry);
            }
            is_refused
        })
    }

    /// Remembers a batch that was refused as undecided, for [`Self::refuse_behind_undecided`].
    pub(super) fn record_undecided(&self, key: PartitionKey, producer: BatchProducer) {
        if producer.id == ProducerId::NONE {
            return;
        }

        let base_sequence = producer.base_sequence;
        let batch =
            UndecidedBatch { base_sequence, refused_at: self.now(), last_refused: base_sequence };
        self.state.with(|VerifierState { undecided, .. }| {
            if undecided.len() >= UNDECIDED_BATCHES_MAX
                && let Some((&oldest, _)) = undecided.iter().min_by_key(|(_, old)| old.refused_at)
            {
                undecided.remove(&oldest);
            }
            undecided.insert((key, producer.id, producer.epoch), batch);
        });
    }

    pub(super) fn now(&self) -> Monotonic {
        self.broker.runtime().now()
    }

    fn schedule_renewal(&self, schema: TopicSchema) {
        let is_first =
            self.state.with(|state| state.to_renew.insert(schema) && state.to_renew.len() == 1);
        if !is_first {
            return;
        }

        let verifier = self.clone();
        self.broker.runtime().spawn(async move {
            verifier.broker.runtime().sleep(RENEWAL_DELAY).await;
            let schemas =
                Vec::from_iter(verifier.state.with(|state| std::mem::take(&mut state.to_renew)));

            let deadline = verifier.now() + LOOKUP_WAIT_MAX;
            for chunk in schemas.chunks(LOOKUP_USES_MAX) {
                verifier.look_up(chunk.iter().copied(), deadline).await;
            }
        });
    }
}

impl VerifierState {
    /// Applies the verdicts of a lookup that has begun at `started_at`.
    fn record_verdicts(
        &mut self,
        verdicts: &BTreeMap<TopicSchema, SchemaVerdict>,
        started_at: Monotonic,
    ) {
        let has_room =
            |confirmed: &BTreeMap<_, _>| confirmed.len() + verdicts.len() <= CONFIRMATIONS_MAX;
        if !has_room(&self.confirmed) {
            self.confirmed.retain(|_, confirmed_at| started_at.since(*confirmed_at) < RENEWAL_AGE);
        }
        if !has_room(&self.confirmed) {
            self.confirmed.clear();
        }

        for (schema, verdict) in verdicts {
            match verdict {
                SchemaVerdict::Registered => _ = self.confirmed.insert(*schema, started_at),
                SchemaVerdict::Unregistered => _ = self.confirmed.remove(schema),
                SchemaVerdict::Unknown => {}
            }
        }
    }
}
