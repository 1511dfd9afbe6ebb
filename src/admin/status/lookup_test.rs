//! Checks the JSON of lookups against what released versions wrote.

use std::collections::BTreeMap;

use corelog_fuzz::{FrameSample, assert_each_variant, check_recorded};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::super::breakdown::{ConsumerLag, PartitionLoad};
use super::super::group_snapshot::{GroupLookupOutcome, GroupSnapshot, GroupType, MemberSnapshot};
use super::super::log_extents::LogExtent;
use super::super::transactions::{TransactionOutcome, TransactionalBatch};
use super::{GroupPartitionOffsets, LookupRequest, LookupResponse, LookupResult, encode_json};

const BATCH: TransactionalBatch = TransactionalBatch { partition: 1, last_offset: 2, producer: 3 };

fn sample<T: PartialEq + Serialize + DeserializeOwned + 'static>(
    name: &str,
    value: T,
) -> FrameSample {
    let decode = |bytes: &[u8]| serde_json::from_slice(bytes).ok();
    FrameSample::new(name, value, |value| encode_json(value).to_vec(), decode)
}

fn request_samples() -> Vec<FrameSample> {
    let requests = [
        ("loads", LookupRequest::Loads([1; 16], 2..3)),
        ("readers", LookupRequest::Readers([4; 16])),
        ("group", LookupRequest::Group("group".into())),
        ("extents", LookupRequest::Extents([5; 16], 6..7)),
        ("outcomes", LookupRequest::Outcomes([8; 16], vec![BATCH])),
    ];
    assert_each_variant!(
        requests.iter().map(|(_, request)| request),
        [
            LookupRequest::Loads(..),
            LookupRequest::Readers(_),
            LookupRequest::Group(_),
            LookupRequest::Extents(..),
            LookupRequest::Outcomes(..)
        ]
    );

    let samples = requests.map(|(name, request)| sample(&format!("question/{name}"), request));
    samples.into()
}

/// Returns a response in which every field about loads and groups is set.
fn full_response(group: GroupLookupOutcome) -> LookupResult {
    let load =
        PartitionLoad { in_bytes: 1.5, in_records: 2.5, out_bytes: 3.5, size_bytes: Some(4) };
    let backlog = |records| ConsumerLag {
        lag_records: Some(records),
        lag_seconds: Some(records + 1),
        is_age_partial: false,
    };
    let offsets = GroupPartitionOffsets { committed: Some(5), end: Some(6), lag: backlog(7) };

    Ok(LookupResponse {
        loads: BTreeMap::from([(9, load)]),
        readers: BTreeMap::from([("reader".into(), backlog(10))]),
        group,
        offsets: BTreeMap::from([("topic".into(), BTreeMap::from([(12, offsets)]))]),
        ..LookupResponse::default()
    })
}

fn coordinated_group(kind: GroupType) -> GroupLookupOutcome {
    GroupLookupOutcome::Here(GroupSnapshot {
        kind,
        state: "state".into(),
        assignor: Some("assignor".into()),
        members: vec![MemberSnapshot {
            id: "member".into(),
            instance_id: Some("instance".into()),
            client_id: "client".into(),
            host: "host".into(),
            assigned: Some(vec![("assigned".into(), vec![13])]),
        }],
        begun: vec![("begun".into(), vec![14])],
    })
}

fn response_samples() -> Vec<FrameSample> {
    let groups = [
        ("elsewhere", GroupLookupOutcome::Elsewhere),
        ("no-such-group", GroupLookupOutcome::NoSuchGroup),
        ("classic", coordinated_group(GroupType::Classic)),
        ("consumer", coordinated_group(GroupType::Consumer)),
        ("share", coordinated_group(GroupType::Share)),
        ("streams", coordinated_group(GroupType::Streams)),
    ];
    assert_each_variant!(
        groups.iter().map(|(_, group)| group),
        [
            GroupLookupOutcome::Elsewhere,
            GroupLookupOutcome::NoSuchGroup,
            GroupLookupOutcome::Here(_)
        ]
    );

    let responses =
        groups.map(|(name, group)| sample(&format!("answer/{name}"), full_response(group)));
    let mut samples = Vec::from(responses);
    samples.push(sample("answer/error", LookupResult::Err("why".into())));

    let extent = LogExtent { start: 5, end: 6, timestamp_ms_max: 7 };
    let outcomes =
        [TransactionOutcome::Committed, TransactionOutcome::Aborted, TransactionOutcome::Open];
    let logs = LookupResponse {
        extents: BTreeMap::from([(4, extent)]),
        outcomes: outcomes.map(|outcome| (BATCH, outcome)).into(),
        ..LookupResponse::default()
    };
    samples.push(sample("answer/logs", LookupResult::Ok(logs)));
    samples
}

#[test]
fn lookups_are_as_recorded() {
    let mut samples = request_samples();
    samples.extend(response_samples());
    check_recorded("lookups.txt", &samples);
}
