//! Produce: validates each batch in place, splits it from the frame without a copy, and submits it.
//! The response follows once all batches are committed or refused.

use std::time::Duration;

use corelog_base::TopicId;
use corelog_broker::{Acks, Broker, Error, ProduceRequest, ProducedBatch, SubmittedProduce};
use corelog_coordinator::transactions::TxnProtocol;
use corelog_rt::{Credit, ReusableTimer};
use corelog_wire::kafka::{ApiKey, ErrorCode};
use corelog_wire::native::v1::ArchivedProducePart;
use corelog_wire::native::{
    FrameView, META_BYTES_MAX, Outbound, check_payload_ranges, transactions, v2,
};
use smallvec::{SmallVec, smallvec};

use super::super::call::{MalformedFrame, NativeCall, NativeResponder};
use super::names::validate_name;
use crate::connection::{ClientSession, Reply, Started};
use crate::operation::{
    AcceptedBatches, BatchLocation, BatchRejection, BatchValidator, FailedBatches, TimeSlice,
    TopicRef, ZstdSupport, broker_error_code, is_notable_error,
};

/// The shortest time that a request with `acks=1` waits for its commit, because such clients may
/// send any timeout.
const COMMIT_WAIT_MIN: Duration = Duration::from_secs(30);
/// The most batches in a request: as many as fit a response, at 32 bytes each.
const PARTS_MAX: usize = META_BYTES_MAX as usize / 32 - 1;
/// The value of `acks` that waits for the in-sync replicas.
const ACKS_ALL: i16 = -1;

/// Decodes the request and builds the response for one version of Produce.
pub(in super::super) trait ProduceVersion: 'static {
    type Response: Outbound;
    /// Validates the archive, and returns the request's fields.
    fn decode_request<'v>(view: &'v FrameView<'_>) -> Result<DecodedProduce<'v>, MalformedFrame>;
    /// Builds the response from the result of each batch.
    fn build_response(parts: Vec<v2::ProducedPart>) -> Self::Response;
}

/// The fields of a Produce request of any version.
pub(in super::super) struct DecodedProduce<'v> {
    transactional_id: Option<&'v str>,
    /// The required acknowledgements. Only -1 (all) and 1 are valid.
    acks: i16,
    /// How long the client lets the broker wait for the acknowledgements.
    timeout: Duration,
    /// The partition of each batch, and its position in the payload.
    parts: &'v [ArchivedProducePart],
}

/// Version 2 of Produce, which is for batches outside of transactions.
pub(in super::super) enum V2 {}
/// Version 3 of Produce, whose request adds a transactional id.
pub(in super::super) enum V3 {}

impl ProduceVersion for V2 {
    type Response = v2::ProduceResponse;

    fn decode_request<'v>(view: &'v FrameView<'_>) -> Result<DecodedProduce<'v>, MalformedFrame> {
        let request = view.read::<v2::ProduceRequest>()?;
        Ok(DecodedProduce {
            transactional_id: None,
            acks: request.acks.to_native(),
            timeout: Duration::from_millis(u64::from(request.timeout_ms.to_native())),
            parts: &request.parts,
        })
    }

    fn build_response(parts: Vec<v2::ProducedPart>) -> v2::ProduceResponse {
        v2::ProduceResponse { parts }
    }
}

impl ProduceVersion for V3 {
    type Response = transactions::ProduceResponse;

    fn decode_request<'v>(view: &'v FrameView<'_>) -> Result<DecodedProduce<'v>, MalformedFrame> {
        let request = view.read::<transactions::ProduceRequest>()?;
        Ok(DecodedProduce {
            transactional_id: Some(request.transactional_id.as_str()),
            acks: request.acks.to_native(),
            timeout: Duration::from_millis(u64::from(request.timeout_ms.to_native())),
            parts: &request.parts,
        })
    }

    fn build_response(parts: Vec<v2::ProducedPart>) -> transactions::ProduceResponse {
        transactions::ProduceResponse { parts }
    }
}

impl DecodedProduce<'_> {
    /// Authorizes the transactional id, and validates `acks`. An error refuses all batches.
    fn validate(&self, call: &NativeCall) -> Result<(), ErrorCode> {
        if let Some(id) = self.transactional_id {
            call.authorizer().authorize_transactional_id(validate_name(id)?)?;
        }

        match self.acks {
            ACKS_ALL | 1 => Ok(()),
            _ => Err(ErrorCode::INVALID_REQUIRED_ACKS),
        }
    }
}

/// A Produce request whose batches have been submitted, and which waits for their outcomes.
pub(in super::super) struct SubmittedNativeProduce {
    batches: SubmittedProduce,
    responder: NativeResponder,
    session: ClientSession,
    admissions: BatchAdmissions,
    topic_runs: TopicRuns,
    /// Encodes the response in the version of the request.
    respond: fn(&NativeResponder, Vec<v2::ProducedPart>) -> Reply,
    /// The memory of the frame and of recompressed batches, which is held until all have an
    /// outcome.
    _credits: (Credit, Vec<Credit>),
}

/// The result of validating each batch of a request: its index among the submitted batches, or the
/// error that refused it.
type BatchAdmissions = SmallVec<[Result<usize, ErrorCode>; 1]>;
/// The topic and the number of each run of consecutive batches, in the order of the request.
type TopicRuns = SmallVec<[(TopicId, usize); 1]>;

/// Validates the batches of a Produce request, and submits or defers them. Their order is fixed
/// when the future completes.
pub(in super::super) async fn start<V: ProduceVersion>(
    call: NativeCall,
) -> Started<SubmittedNativeProduce> {
    let mut plan = match NativeProducePlan::from_call::<V>(&call).await {
        Ok(plan) => plan,
        Err(malformed) => return Started::Done(call.refuse(&malformed)),
    };

    if call.session.has_deferred_requests() || plan.batches.has_open_checks(&call.context.schemas) {
        let started_at = call.context.broker.runtime().now();
        return Started::Deferred(Box::pin(async move {
            let new_indexes =
                plan.batches.finish_checks(&call.session, &call.context.schemas, started_at).await;
            plan.renumber_batches(new_indexes, |rejection| rejection.error.code);
            submit::<V>(call, plan).await
        }));
    }
    submit::<V>(call, plan).await
}

/// Submits the batches of a request whose checks have finished.
async fn submit<V: ProduceVersion>(
    mut call: NativeCall,
    mut plan: NativeProducePlan,
) -> Started<SubmittedNativeProduce> {
    if let Some(id) = plan.transactional_id.take() {
        // Boxed, so that the future of any other request stays small.
        Box::pin(plan.add_to_transaction(&call, &id)).await;
    }

    let timing = call.timing.take();
    let session = call.session.clone();
    let (responder, payload, credit) = call.into_parts();
    let (parts, recompressed) = plan.batches.take_parts(payload);
    let request = ProduceRequest { acks: plan.acks, timeout: plan.timeout, parts };

    Started::Submitted(SubmittedNativeProduce {
        batches: responder.context.broker.submit_timed(request, timing).await,
        responder,
        session,
        admissions: plan.admissions,
        topic_runs: plan.topic_runs,
        respond: |responder, parts| responder.reply(&V::build_response(parts)),
        _credits: (credit, recompressed),
    })
}

impl SubmittedNativeProduce {
    /// Waits for the outcomes of the batches, and builds the response.
    pub(in super::super) async fn finish(self, timer: &ReusableTimer) -> Reply {
        let outcomes = self.batches.outcomes_with(timer).await;
        let parts = Vec::from_iter(
            self.admissions.iter().map(|admission| response_entry(admission, &outcomes)),
        );

        let codes = parts.iter().map(|part| ErrorCode(part.error));
        report_errors(&self.responder.context.broker, &self.session, &self.topic_runs, codes);
        (self.respond)(&self.responder, parts)
    }
}

/// A validated Produce request: the batches to submit, and the errors of those that were refused.
struct NativeProducePlan {
    /// The transaction to which the partitions must be added before the batches are submitted.
    transactional_id: Option<String>,
    acks: Acks,
    /// How long the broker waits for the acknowledgements.
    timeout: Duration,
    admissions: BatchAdmissions,
    topic_runs: TopicRuns,
    /// The accepted batches.
    batches: AcceptedBatches,
}

impl NativeProducePlan {
    /// Decodes a request, and authorizes and validates each of its batches.
    async fn from_call<V: ProduceVersion>(
        call: &NativeCall,
    ) -> Result<NativeProducePlan, MalformedFrame> {
        let view = call.view()?;
        let request = V::decode_request(&view)?;
        let mut plan = NativeProducePlan::new(&request);

        let ranges = request.parts.iter().map(|part| corelog_wire::native::PayloadRange {
            position: part.position.to_native(),
            bytes: part.bytes.to_native(),
        });
        check_payload_ranges(ranges, call.header.payload_bytes)?;
        if request.parts.len() > PARTS_MAX {
            return Err(MalformedFrame::TOO_MANY_PARTS);
        }

        if let Err(code) = request.validate(call) {
            plan.admissions = smallvec![Err(code); request.parts.len()];
            return Ok(plan);
        }

        let rt = call.context.broker.runtime();
        let mut time_slice = TimeSlice::begin(rt);
        // Consecutive batches of one topic share the lookup of its rules.
        for parts in request.parts.chunk_by(|a, b| a.topic == b.topic) {
            let validator = BatchValidator::for_topic(
                &call.authorizer(),
                TopicRef::Id(TopicId(parts[0].topic)),
                ZstdSupport::Allowed,
                call.context.payload_bytes_max,
            );
            for part in parts {
                let admission = plan.admit_batch(call, request.transactional_id, &validator, part);
                plan.admissions.push(admission);
                time_slice.yield_if_expired(rt).await;
            }
        }

        plan.transactional_id = request.transactional_id.map(str::to_owned);
        Ok(plan)
    }

    /// Adds the partitions to the transaction. Batches that its coordinator refuses are not
    /// submitted.
    async fn add_to_transaction(&mut self, call: &NativeCall, id: &str) {
        let broker = &call.context.broker;
        let indexes =
            self.batches.verify_transactions(broker, id, TxnProtocol::EpochPerTransaction).await;
        self.renumber_batches(indexes, |error| ApiKey::Produce.code_in_newest_version(error.code));
    }

    /// Applies a step that has removed batches. `indexes` has for each previous index the batch's
    /// new index, or the error that has refused it.
    fn renumber_batches<E>(&mut self, indexes: Vec<Result<usize, E>>, code_of: fn(E) -> ErrorCode) {
        let accepted = self.admissions.iter_mut().filter(|admission| admission.is_ok());
        for (admission, index) in accepted.zip(indexes) {
            *admission = index.map_err(code_of);
        }
    }

    /// Creates a plan with the request's acknowledgement mode and timeout, and no batches yet.
    fn new(request: &DecodedProduce<'_>) -> NativeProducePlan {
        let (acks, timeout) = match request.acks {
            ACKS_ALL => (Acks::InSync, request.timeout),
            _ => (Acks::Commit, request.timeout.max(COMMIT_WAIT_MIN)),
        };

        let runs = request.parts.chunk_by(|a, b| a.topic == b.topic);

        NativeProducePlan {
            topic_runs: runs.map(|run| (TopicId(run[0].topic), run.len())).collect(),
            transactional_id: None,
            acks,
            timeout,
            admissions: SmallVec::with_capacity(request.parts.len()),
            batches: AcceptedBatches::default(),
        }
    }

    /// Authorizes, validates and accepts one batch. Returns its index among the batches to submit.
    fn admit_batch(
        &mut self,
        call: &NativeCall,
        transactional_id: Option<&str>,
        validator: &Result<BatchValidator, BatchRejection>,
        part: &ArchivedProducePart,
    ) -> Result<usize, ErrorCode> {
        let start = part.position.to_native() as usize;
        let body_range = start..start + part.bytes.to_native() as usize;
        // All ranges were already checked against the payload's length.
        let bytes = call.payload().get(body_range.clone()).unwrap_or_default();

        call.authorizer().authorize_transactional_batch(transactional_id, bytes)?;
        let validator = match validator {
            Ok(validator) => validator,
            Err(rejection) => return Err(rejection.error.code),
        };

        let location = BatchLocation { partition: part.partition.to_native(), body_range };
        let lender = &call.context.lender;
        self.batches
            .accept_or_lend(validator, location, bytes, &call.session, lender)
            .map_err(|rejection| rejection.error.code)
    }
}

/// Reports the failed batches of each topic to the operator. `codes` has the error code of each
/// batch, in the order of the request.
fn report_errors(
    broker: &Broker,
    session: &ClientSession,
    topic_runs: &[(TopicId, usize)],
    mut codes: impl Iterator<Item = ErrorCode>,
) {
    for &(topic, batch_count) in topic_runs {
        let run = codes.by_ref().take(batch_count);
        let mut failed = run.filter(|code| is_notable_error(*code));
        let Some(first_code) = failed.next() else {
            continue;
        };

        let batches = FailedBatches {
            topic: TopicRef::Id(topic),
            count: 1 + failed.count(),
            first_error: first_code.into(),
        };
        batches.report(broker, session);
    }
}

/// Builds one batch's response entry, from its refusal or from the outcome at its index.
fn response_entry(
    admission: &Result<usize, ErrorCode>,
    outcomes: &[Result<ProducedBatch, Error>],
) -> v2::ProducedPart {
    let failed = |code: ErrorCode| v2::ProducedPart {
        error: code.0,
        base_offset: -1,
        log_start: -1,
        append_time: -1,
    };

    match admission {
        Err(code) => failed(*code),
        Ok(index) => match outcomes.get(*index) {
            Some(Ok(produced)) => v2::ProducedPart {
                error: 0,
                base_offset: produced.base_offset.0,
                log_start: produced.log_start.0,
                append_time: produced.append_time.0,
            },
            Some(Err(error)) => failed(broker_error_code(error)),
            None => failed(broker_error_code(&Error::Stopping)),
        },
    }
}
