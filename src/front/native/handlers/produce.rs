//! Produce: each batch is checked where it lies, split out of the frame without a copy, and
//! submitted; the answer follows once all are committed or refused.

use std::time::Duration;

use corelog_base::TopicId;
use corelog_broker::{Acks, Error, ProduceRequest, Produced};
use corelog_coordinator::transactions::Protocol;
use corelog_wire::kafka::{ApiKey, ErrorCode};
use corelog_wire::native::v1::ArchivedProducePart;
use corelog_wire::native::{META_BYTES_MAX, Outbound, View, check_places, transactions, v1, v2};
use smallvec::{SmallVec, smallvec};

use super::super::call::{Call, Malformed};
use super::names::name;
use crate::connection::{Started, Task};
use crate::operation::{Batches, Place, Refusal, Rules, TopicRef, Turn, Zstd, code};

/// With acks 1, clients may send any timeout.
const COMMIT_WAIT_MIN: Duration = Duration::from_secs(30);
/// As many as an answer of version 2 holds, at 32 bytes each.
const PARTS_MAX: usize = META_BYTES_MAX as usize / 32 - 1;

/// What differs between versions.
pub(in super::super) trait Version: 'static {
    type Response: Outbound;
    fn asked<'v>(view: &'v View<'_>) -> Result<Asked<'v>, Malformed>;
    fn response(parts: impl Iterator<Item = v2::Produced>) -> Self::Response;
}

/// A request of any version.
pub(in super::super) struct Asked<'v> {
    transactional_id: Option<&'v str>,
    acks: i16,
    timeout: Duration,
    parts: &'v [ArchivedProducePart],
}

pub(in super::super) enum V1 {}
pub(in super::super) enum V2 {}
pub(in super::super) enum V3 {}

impl Version for V1 {
    type Response = v1::ProduceResponse;

    fn asked<'v>(view: &'v View<'_>) -> Result<Asked<'v>, Malformed> {
        let request = view.read::<v1::ProduceRequest>()?;
        Ok(Asked {
            transactional_id: None,
            acks: request.acks.to_native(),
            timeout: Duration::from_millis(u64::from(request.timeout_ms.to_native())),
            parts: &request.parts,
        })
    }

    fn response(parts: impl Iterator<Item = v2::Produced>) -> v1::ProduceResponse {
        let parts = parts.map(|part| v1::Produced {
            error: part.error,
            base_offset: part.base_offset,
        });
        v1::ProduceResponse {
            parts: parts.collect(),
        }
    }
}

impl Version for V2 {
    type Response = v2::ProduceResponse;

    fn asked<'v>(view: &'v View<'_>) -> Result<Asked<'v>, Malformed> {
        let request = view.read::<v2::ProduceRequest>()?;
        Ok(Asked {
            transactional_id: None,
            acks: request.acks.to_native(),
            timeout: Duration::from_millis(u64::from(request.timeout_ms.to_native())),
            parts: &request.parts,
        })
    }

    fn response(parts: impl Iterator<Item = v2::Produced>) -> v2::ProduceResponse {
        v2::ProduceResponse {
            parts: parts.collect(),
        }
    }
}

impl Version for V3 {
    type Response = transactions::ProduceResponse;

    fn asked<'v>(view: &'v View<'_>) -> Result<Asked<'v>, Malformed> {
        let request = view.read::<transactions::ProduceRequest>()?;
        Ok(Asked {
            transactional_id: Some(request.transactional_id.as_str()),
            acks: request.acks.to_native(),
            timeout: Duration::from_millis(u64::from(request.timeout_ms.to_native())),
            parts: &request.parts,
        })
    }

    fn response(parts: impl Iterator<Item = v2::Produced>) -> transactions::ProduceResponse {
        transactions::ProduceResponse {
            parts: parts.collect(),
        }
    }
}

impl Asked<'_> {
    /// An error refuses all parts.
    fn check(&self, call: &Call) -> Result<(), ErrorCode> {
        if let Some(id) = self.transactional_id {
            call.rights().transactional_id(name(id)?)?;
        }
        match self.acks {
            -1 | 1 => Ok(()),
            _ => Err(ErrorCode::INVALID_REQUIRED_ACKS),
        }
    }
}

/// When the task ends, the batches have their place in the order.
pub(in super::super) fn start<V: Version>(mut call: Call) -> Task<Started> {
    Box::pin(async move {
        let mut plan = match Plan::of::<V>(&call).await {
            Ok(plan) => plan,
            Err(malformed) => return Started::Done(call.refuse(&malformed)),
        };
        let timed = call.timed.take();
        let (caller, payload, credit) = call.take_payload();
        let (parts, recompressed) = plan.batches.split(payload);
        let request = ProduceRequest {
            acks: plan.acks,
            timeout: plan.timeout,
            parts,
        };
        let submitted = caller.context.broker.submit_timed(request, timed).await;
        let answers = plan.answers;
        Started::Later(Box::pin(async move {
            let outcomes = submitted.outcomes().await;
            let parts = answers.iter().map(|answer| produced(answer, &outcomes));
            let reply = caller.reply(&V::response(parts));
            drop((credit, recompressed));
            reply
        }))
    })
}

struct Plan {
    acks: Acks,
    timeout: Duration,
    /// One a part: its place among the batches that are submitted, or why it is not.
    answers: SmallVec<[Result<usize, ErrorCode>; 1]>,
    batches: Batches,
}

impl Plan {
    async fn of<V: Version>(call: &Call) -> Result<Plan, Malformed> {
        let view = call.view()?;
        let asked = V::asked(&view)?;
        let mut plan = Plan::new(&asked);
        let places = asked.parts.iter().map(|part| corelog_wire::native::Place {
            position: part.position.to_native(),
            bytes: part.bytes.to_native(),
        });
        check_places(places, call.header.payload_bytes)?;
        if asked.parts.len() > PARTS_MAX {
            return Err(Malformed::TOO_LONG);
        }
        if let Err(code) = asked.check(call) {
            plan.answers = smallvec![Err(code); asked.parts.len()];
            return Ok(plan);
        }
        let rt = call.context.broker.runtime();
        let mut turn = Turn::begin(rt);
        let mut known: Option<([u8; 16], Result<Rules, Refusal>)> = None;
        for part in asked.parts {
            if known.as_ref().is_none_or(|(topic, _)| *topic != part.topic) {
                let topic = TopicRef::Id(TopicId(part.topic));
                let cap = call.context.payload_bytes_max;
                let rules = Rules::of(&call.rights(), topic, Zstd::Taken, cap);
                known = Some((part.topic, rules));
            }
            let Some((_, rules)) = &known else { continue };
            plan.check(call, asked.transactional_id, rules, part);
            turn.next(rt).await;
        }
        if let Some(id) = asked.transactional_id {
            // Boxed, so that the future of any other request stays small.
            Box::pin(plan.verify(call, id)).await;
        }
        Ok(plan)
    }

    /// Adds the partitions to the transaction. Batches that its coordinator refuses are not submitted.
    async fn verify(&mut self, call: &Call, id: &str) {
        let broker = &call.context.broker;
        let places = self.batches.verify(broker, id, Protocol::Epochs).await;
        let accepted = self.answers.iter_mut().filter(|answer| answer.is_ok());
        for (answer, place) in accepted.zip(places) {
            *answer = place.map_err(|fault| ApiKey::Produce.newest_code(fault.code));
        }
    }

    fn new(asked: &Asked<'_>) -> Plan {
        let (acks, timeout) = match asked.acks {
            -1 => (Acks::InSync, asked.timeout),
            _ => (Acks::Commit, asked.timeout.max(COMMIT_WAIT_MIN)),
        };
        Plan {
            acks,
            timeout,
            answers: SmallVec::with_capacity(asked.parts.len()),
            batches: Batches::default(),
        }
    }

    fn check(
        &mut self,
        call: &Call,
        transactional_id: Option<&str>,
        rules: &Result<Rules, Refusal>,
        part: &ArchivedProducePart,
    ) {
        let payload = call.payload();
        let records = &call.session.pools().records;
        let start = part.position.to_native() as usize;
        let range = start..start + part.bytes.to_native() as usize;
        let place = Place {
            partition: part.partition.to_native(),
            range: range.clone(),
        };
        // The places were checked against the payload's length.
        let bytes = payload.get(range).unwrap_or_default();
        let checked = match (call.rights().batch(transactional_id, bytes), rules) {
            (Err(denied), _) => Err(denied.code().into()),
            (Ok(()), Ok(rules)) => self.batches.accept(rules, place, bytes, records),
            (Ok(()), Err(refusal)) => Err(refusal.clone()),
        };
        self.answers
            .push(checked.map_err(|refusal| refusal.fault.code));
    }
}

fn produced(
    answer: &Result<usize, ErrorCode>,
    outcomes: &[Result<Produced, Error>],
) -> v2::Produced {
    let failed = |code: ErrorCode| v2::Produced {
        error: code.0,
        base_offset: -1,
        log_start: -1,
        append_time: -1,
    };
    match answer {
        Err(code) => failed(*code),
        Ok(place) => match outcomes.get(*place) {
            Some(Ok(produced)) => v2::Produced {
                error: 0,
                base_offset: produced.base.0,
                log_start: produced.log_start.0,
                append_time: produced.append_time.0,
            },
            Some(Err(error)) => failed(code(error)),
            None => failed(code(&Error::Stopping)),
        },
    }
}
