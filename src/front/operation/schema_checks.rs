//! Refuses the produced batches whose records name no schema of their topic's subject.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::Monotonic;
use corelog_record::{BatchProducer, KeyOrValue};
use corelog_wire::kafka::ErrorCode;

use super::ApiError;
use super::accepted_batches::{AcceptedBatch, AcceptedBatches};
use super::batch::BatchRejection;
use super::schema_lookup::SchemaVerdict;
use super::schema_verifier::{LOOKUP_WAIT_MAX, SchemaVerifier, TopicSchema};
use crate::connection::ClientSession;

/// The verdict on each schema of a request. A schema without an entry is undecided.
type SchemaVerdicts = BTreeMap<TopicSchema, SchemaVerdict>;

impl AcceptedBatches {
    /// Returns whether the batches must pass [`Self::finish_checks`] before they are submitted.
    pub(crate) fn has_open_checks(&self, verifier: &SchemaVerifier) -> bool {
        let is_open = |batch: &AcceptedBatch| {
            batch.schemas.as_deref().is_some_and(|schemas| {
                !schemas.iter().all(|(schema, _)| verifier.is_confirmed(*schema))
                    || verifier.has_undecided(batch.key, batch.producer())
            })
        };
        self.has_lent_checks() || self.accepted.iter().any(is_open)
    }

    /// Waits for the checks on other cores and for the registry, and removes the refused batches.
    /// Returns for each previous index the batch's new index or its rejection.
    ///
    /// The wait for the registry counts from `started_at`. So the requests of a connection that
    /// wait for each other also time out together.
    pub(crate) async fn finish_checks(
        &mut self,
        session: &ClientSession,
        verifier: &SchemaVerifier,
        started_at: Monotonic,
    ) -> Vec<Result<usize, BatchRejection>> {
        let mut new_indexes = self.await_lent_checks(session).await;

        let mut verdicts = SchemaVerdicts::new();
        let mut unconfirmed = BTreeSet::new();
        // The order of the batches decides which schemas a full lookup leaves for the retry.
        let mut wanted = Vec::new();
        for (schema, _) in self.accepted.iter().flat_map(|batch| batch.schemas.iter().flatten()) {
            if verifier.is_confirmed(*schema) {
                verdicts.insert(*schema, SchemaVerdict::Registered);
            } else if unconfirmed.insert(*schema) {
                wanted.push(*schema);
            }
        }
        if !wanted.is_empty() {
            verdicts.extend(verifier.look_up(wanted, started_at + LOOKUP_WAIT_MAX).await);
        }

        for (batch, index) in self.accepted.iter().zip(&mut new_indexes) {
            if let Err(rejection) = batch.check_schemas(&verdicts, verifier) {
                *index = Err(rejection);
            }
        }
        self.remove_refused(&mut new_indexes);
        new_indexes
    }
}

impl AcceptedBatch {
    /// Fails unless all schemas of the batch are registered, and it is its producer's turn.
    fn check_schemas(
        &self,
        verdicts: &SchemaVerdicts,
        verifier: &SchemaVerifier,
    ) -> Result<(), BatchRejection> {
        let Some(schemas) = self.schemas.as_deref() else {
            return Ok(());
        };
        if verifier.refuse_behind_undecided(self.key, self.producer()) {
            return Err(undecided());
        }

        let verdict = |schema| verdicts.get(schema).copied().unwrap_or(SchemaVerdict::Unknown);
        let with_verdict =
            |wanted| schemas.iter().filter(move |(schema, _)| verdict(schema) == wanted);
        if let Some((first, _)) = with_verdict(SchemaVerdict::Unregistered).next() {
            let records = with_verdict(SchemaVerdict::Unregistered).map(|(schema, record)| {
                let reason = match schema.part {
                    KeyOrValue::Key => "the key's schema is no version of the topic's subject",
                    KeyOrValue::Value => "the value's schema is no version of the topic's subject",
                };
                (*record, reason)
            });
            let part = first.part.name();
            let message = format!(
                "a record's {part} names the schema {}, which is no version of the subject that \
                 confluent.{part}.subject.name.strategy selects",
                first.schema
            );
            return Err(BatchRejection::of_records(message, records));
        }

        if with_verdict(SchemaVerdict::Unknown).next().is_some() {
            verifier.record_undecided(self.key, self.producer());
            return Err(undecided());
        }
        Ok(())
    }

    fn producer(&self) -> BatchProducer {
        let header = &self.header;
        BatchProducer {
            id: header.producer_id,
            epoch: header.producer_epoch,
            base_sequence: header.base_sequence,
        }
    }
}

/// Returns the retriable rejection of a batch whose schemas could not be checked.
fn undecided() -> BatchRejection {
    let message = "the topic validates schemas, and no schema registry could decide in time";
    ApiError::new(ErrorCode::REQUEST_TIMED_OUT, message).into()
}
