//! Which quotas the requests of Kafka's protocol use, and how a response tells of a throttle (KIP-219).

use std::time::Duration;

use corelog_base::Monotonic;
use corelog_cluster::QuotaKind;
use corelog_wire::kafka::{ApiKey, Decoder, Encoder, RequestHeader};

use crate::connection::{HEAD_BYTES, Session};
use crate::operation::{Excess, Throttle};
use crate::quota::{Account, CLIENT_ID_BYTES_MAX};

/// Key, version, correlation id, and the length of the client id.
const FIXED_BYTES: usize = 10;
const _: () = assert!(FIXED_BYTES + CLIENT_ID_BYTES_MAX <= HEAD_BYTES);

/// How long the request with these first bytes waits before it asks again.
pub(super) fn pause(throttle: &Throttle, session: &Session, head: &[u8]) -> Duration {
    if !throttle.is_on() {
        return Duration::ZERO;
    }
    // Another client id must not end the pause that the connection has.
    let earlier = session.account().is_limited().then(|| throttle.pause(None));
    let earlier = earlier.filter(|pause| !pause.is_zero());
    earlier.unwrap_or_else(|| throttle.pause(identify(session, head)))
}

/// Charges a request that starts.
pub(super) fn charge(throttle: &Throttle, session: &Session, frame: &[u8]) {
    if throttle.is_on() {
        throttle.charge(identify(session, frame), frame.len());
    }
}

/// Of a Produce. None if it is malformed, or another request.
pub(super) fn acks(frame: &[u8]) -> Option<i16> {
    let (header, body) = RequestHeader::decode(frame).ok()?;
    let api = header.api().filter(|api| *api == ApiKey::Produce)?;
    let is_compact = api.is_flexible(header.version);
    let mut decoder = Decoder::new(body);
    let _transactional_id = decoder.string(is_compact).ok()?;
    decoder.i16().ok()
}

/// Gives the request's client id to the account, and says which quota of bytes or partitions the request waits for.
/// The header may be incomplete. A malformed one closes the connection when the request starts.
fn identify(session: &Session, head: &[u8]) -> Option<QuotaKind> {
    let (fixed, rest) = head.split_first_chunk::<FIXED_BYTES>()?;
    let [key, version, id_bytes] =
        [0, 2, 8].map(|at| i16::from_be_bytes([fixed[at], fixed[at + 1]]));
    let id = rest
        .get(..usize::try_from(id_bytes).unwrap_or(0))
        .unwrap_or(rest);
    let id = id.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    session.account().set_client_id(id);
    match ApiKey::of(key)? {
        ApiKey::Produce | ApiKey::MirrorAppend => Some(QuotaKind::Produce),
        api if reads_records(api) => Some(QuotaKind::Fetch),
        api => (excess(api, version) == Excess::Tolerated).then_some(QuotaKind::Mutation),
    }
}

/// Charges a response that has been written, and makes it say how long the connection is not read.
pub(super) fn settle(account: &Account, now: Monotonic, api: ApiKey, response: &mut Encoder) {
    if reads_records(api) {
        account.charge(now, QuotaKind::Fetch, response.bytes() as f64);
    }
    let millis = account.delay(now).as_micros().div_ceil(1000);
    response.set_throttle_time_ms(i32::try_from(millis).unwrap_or(i32::MAX));
}

/// What becomes of the partitions that a request creates or deletes beyond its quota.
pub fn excess(api: ApiKey, version: i16) -> Excess {
    let refused_from = match api {
        ApiKey::CreateTopics => 6,
        ApiKey::DeleteTopics => 5,
        ApiKey::CreatePartitions => 3,
        ApiKey::AlterMirror => 0,
        _ => return Excess::Free,
    };
    if version >= refused_from {
        Excess::Refused
    } else {
        Excess::Tolerated
    }
}

fn reads_records(api: ApiKey) -> bool {
    matches!(api, ApiKey::Fetch | ApiKey::ShareFetch)
}
