//! Which quotas the requests of Kafka's protocol use, and how a response tells of a throttle (KIP-219).

use corelog_base::Monotonic;
use corelog_cluster::QuotaKind;
use corelog_wire::kafka::{ApiKey, Encoder, RequestHeader};

use crate::connection::Session;
use crate::operation::{Excess, Throttle};
use crate::quota::{Account, Admission};

/// Charges a request that has been read. Each request names its client id.
pub(super) fn charge(throttle: &Throttle, session: &Session, frame: &[u8]) -> Admission {
    if !throttle.is_on() {
        return Admission::Admitted;
    }
    // A request without a header closes the connection when it starts.
    let Ok((header, _)) = RequestHeader::decode(frame) else {
        return Admission::Admitted;
    };
    let client_id = header.client_id.unwrap_or_default();
    session.account().set_client_id(client_id);
    let uses = header.api().and_then(|api| match api {
        ApiKey::Produce => Some(QuotaKind::Produce),
        _ if reads_records(api) => Some(QuotaKind::Fetch),
        _ => (excess(api, header.version) == Excess::Tolerated).then_some(QuotaKind::Mutation),
    });
    throttle.charge(uses, frame.len())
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
pub(super) fn excess(api: ApiKey, version: i16) -> Excess {
    let refused_from = match api {
        ApiKey::CreateTopics => 6,
        ApiKey::DeleteTopics => 5,
        ApiKey::CreatePartitions => 3,
        _ => return Excess::Free,
    };
    match version >= refused_from {
        true => Excess::Refused,
        false => Excess::Tolerated,
    }
}

fn reads_records(api: ApiKey) -> bool {
    matches!(api, ApiKey::Fetch | ApiKey::ShareFetch)
}
