//! Maps Kafka's requests to the quotas that they use, and reports throttling in responses
//! (KIP-219).

use std::time::Duration;

use corelog_base::Monotonic;
use corelog_cluster::QuotaKind;
use corelog_wire::kafka::{ApiKey, Decoder, Encoder, RequestHeader};

use crate::connection::{HEAD_BYTES, Session};
use crate::operation::{Excess, Throttle};
use crate::quota::{Account, CLIENT_ID_BYTES_MAX};

// The positions of the 16-bit fields of a request header.
const API_KEY_POSITION: usize = 0;
const VERSION_POSITION: usize = 2;
const CLIENT_ID_LENGTH_POSITION: usize = 8;
/// The size of a request header up to the client id: API key, version, correlation id, and the
/// length of the client id.
const FIXED_BYTES/*>HEADER_FIXED_BYTES*/: usize = 10;
const _: () = assert!(FIXED_BYTES + CLIENT_ID_BYTES_MAX <= HEAD_BYTES);

/// Returns how long a throttled request must wait before its quotas are checked again, or zero if
/// it may start. `frame_start` has the first bytes of the request.
pub(super) fn pause/*>request_delay*/(throttle: &Throttle, session: &Session, frame_start: &[u8]) -> Duration {
    if !throttle.is_on() {
        return Duration::ZERO;
    }
    // Check the previous client id first. Otherwise a client could end its delay by changing its
    // id.
    let current_delay = session.account().is_limited().then(|| throttle.pause(None));
    let current_delay = current_delay.filter(|pause| !pause.is_zero());
    current_delay.unwrap_or_else(|| throttle.pause(identify(session, frame_start)))
}

/// Charges a request that is about to start to the client's quotas.
pub(super) fn charge/*>charge_request*/(throttle: &Throttle, session: &Session, frame: &[u8]) {
    if throttle.is_on() {
        throttle.charge(identify(session, frame), frame.len());
    }
}

/// Returns the `acks` field of a Produce request. Returns `None` for another API or a malformed
/// frame.
pub(super) fn acks/*>produce_acks*/(frame: &[u8]) -> Option<i16> {
    let (header, body) = RequestHeader::decode(frame).ok()?;
    let api = header.api().filter(|api| *api == ApiKey::Produce)?;
    let is_compact = api.is_flexible(header.version);
    let mut decoder = Decoder::new(body);
    let _transactional_id = decoder.string(is_compact).ok()?;
    decoder.i16().ok()
}

/// Sets the request's client id on the session's quota account, and returns the byte or mutation
/// quota that the request must wait for.
///
/// The header may be incomplete. A malformed header closes the connection later, when the request
/// starts.
fn identify/*>select_quota*/(session: &Session, frame_start: &[u8]) -> Option<QuotaKind> {
    let (fixed, rest) = frame_start.split_first_chunk::<FIXED_BYTES>()?;
    let read_i16 = |position: usize| i16::from_be_bytes([fixed[position], fixed[position + 1]]);
    let key = read_i16(API_KEY_POSITION);
    let version = read_i16(VERSION_POSITION);
    let id_bytes = read_i16(CLIENT_ID_LENGTH_POSITION);
    let client_id = rest
        .get(..usize::try_from(id_bytes).unwrap_or(0))
        .unwrap_or(rest);
    // An incomplete id may end in the middle of a character.
    let client_id = client_id.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    session.account().set_client_id(client_id);
    match ApiKey::from_number(key)? {
        ApiKey::Produce | ApiKey::MirrorAppend => Some(QuotaKind::Produce),
        api if reads_records(api) => Some(QuotaKind::Fetch),
        // Versions that know THROTTLING_QUOTA_EXCEEDED get that error instead of waiting.
        api => (excess(api, version) == Excess::Tolerated).then_some(QuotaKind::Mutation),
    }
}

/// Charges an encoded response to the fetch quota if it carries records. Then sets its throttle
/// time to the time for which the connection won't be read.
pub(super) fn settle/*>charge_response*/(account: &Account, now: Monotonic, api: ApiKey, response: &mut Encoder) {
    if reads_records(api) {
        account.charge(now, QuotaKind::Fetch, response.bytes() as f64);
    }
    let throttle_ms = account.delay(now).as_micros().div_ceil(1000);
    response.set_throttle_time_ms(i32::try_from(throttle_ms).unwrap_or(i32::MAX));
}

/// Returns how a request of this API and version is treated if it creates or deletes more
/// partitions than its quota allows.
pub fn excess/*>over_quota_policy*/(api: ApiKey, version: i16) -> Excess {
    // The first version of each API that has the error THROTTLING_QUOTA_EXCEEDED (KIP-599).
    let refusing_version_min = match api {
        ApiKey::CreateTopics => 6,
        ApiKey::DeleteTopics => 5,
        ApiKey::CreatePartitions => 3,
        ApiKey::AlterMirror => 0,
        _ => return Excess::Free,
    };
    if version >= refusing_version_min {
        Excess::Refused
    } else {
        Excess::Tolerated
    }
}

/// Whether the responses of this API carry records, and so count against the fetch quota.
fn reads_records(api: ApiKey) -> bool {
    matches!(api, ApiKey::Fetch | ApiKey::ShareFetch)
}
