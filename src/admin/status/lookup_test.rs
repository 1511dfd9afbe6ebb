//! Checks the JSON of lookups against what released versions wrote.

use std::collections::BTreeMap;

use corelog_fuzz::{Sample, assert_each_variant, check_recorded};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::super::breakdown::{Backlog, Load};
use super::super::description::{Coordination, Description, GroupType, Member};
use super::{Answer, Found, Lookup, Offsets, encode};

fn sample<T: PartialEq + Serialize + DeserializeOwned + 'static>(name: &str, value: T) -> Sample {
    let decode = |bytes: &[u8]| serde_json::from_slice(bytes).ok();
    Sample::new(name, value, |value| encode(value).to_vec(), decode)
}

fn questions/*>request_samples*/() -> Vec<Sample> {
    let requests = [
        ("loads", Lookup::Loads([1; 16], 2..3)),
        ("readers", Lookup::Readers([4; 16])),
        ("group", Lookup::Group("group".into())),
    ];
    assert_each_variant!(
        requests.iter().map(|(_, request)| request),
        [Lookup::Loads(..), Lookup::Readers(_), Lookup::Group(_)]
    );
    let samples = requests.map(|(name, request)| sample(&format!("question/{name}"), request));
    samples.into()
}

/// Returns a response in which every field is set.
fn found/*>full_response*/(group: Coordination) -> Answer {
    let load = Load {
        in_bytes: 1.5,
        in_records: 2.5,
        out_bytes: 3.5,
        size_bytes: Some(4),
    };
    let backlog = |records| Backlog {
        lag_records: Some(records),
        lag_seconds: Some(records + 1),
    };
    let offsets = Offsets {
        committed: Some(5),
        end: Some(6),
        lag: backlog(7),
    };
    Ok(Found {
        loads: BTreeMap::from([(9, load)]),
        readers: BTreeMap::from([("reader".into(), backlog(10))]),
        group,
        offsets: BTreeMap::from([("topic".into(), BTreeMap::from([(12, offsets)]))]),
    })
}

fn described/*>coordinated_group*/(kind: GroupType) -> Coordination {
    Coordination::Here(Description {
        kind,
        state: "state".into(),
        assignor: Some("assignor".into()),
        members: vec![Member {
            id: "member".into(),
            instance_id: Some("instance".into()),
            client_id: "client".into(),
            host: "host".into(),
            assigned: Some(vec![("assigned".into(), vec![13])]),
        }],
        begun: vec![("begun".into(), vec![14])],
    })
}

fn answers/*>response_samples*/() -> Vec<Sample> {
    let groups = [
        ("elsewhere", Coordination::Elsewhere),
        ("no-such-group", Coordination::NoSuchGroup),
        ("classic", described(GroupType::Classic)),
        ("consumer", described(GroupType::Consumer)),
        ("share", described(GroupType::Share)),
        ("streams", described(GroupType::Streams)),
    ];
    assert_each_variant!(
        groups.iter().map(|(_, group)| group),
        [
            Coordination::Elsewhere,
            Coordination::NoSuchGroup,
            Coordination::Here(_)
        ]
    );
    let responses = groups.map(|(name, group)| sample(&format!("answer/{name}"), found(group)));
    let mut samples = Vec::from(responses);
    samples.push(sample("answer/error", Answer::Err("why".into())));
    samples
}

#[test]
fn lookups_are_as_recorded() {
    let mut samples = questions();
    samples.extend(answers());
    check_recorded("lookups.txt", &samples);
}
