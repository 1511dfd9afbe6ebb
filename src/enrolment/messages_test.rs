//! Compares requests and replies with those in `tests/released/frames/security.txt`. A released
//! sample keeps its name and its value.

use corelog_fuzz::{FrameSample, assert_each_variant, check_recorded};
use serde::de::DeserializeOwned;

use super::*;

/// Values with their names in the recorded file.
type Named<T> = Vec<(&'static str, T)>;

#[test]
fn messages_are_as_recorded() {
    let requests = requests().into_iter().chain(requests_of_level_6());
    let replies = replies().into_iter().chain(replies_of_level_6());
    let samples: Vec<_> = requests.map(sample).chain(replies.map(sample)).collect();
    check_recorded("security.txt", &samples);
}

#[test]
fn each_variant_has_a_sample() {
    let requests = requests().into_iter().chain(requests_of_level_6());
    assert_each_variant!(
        requests.map(|(_, request)| request),
        [
            SecurityRequest::Join { .. },
            SecurityRequest::Status,
            SecurityRequest::Advance { stage: PeerTlsStage::Off },
            SecurityRequest::Advance { stage: PeerTlsStage::Accept },
            SecurityRequest::Advance { stage: PeerTlsStage::Dial },
            SecurityRequest::Advance { stage: PeerTlsStage::Require },
            SecurityRequest::AllowAnonymous { .. },
            SecurityRequest::Manage(OperatorRequest::RecordToken { .. }),
            SecurityRequest::Manage(OperatorRequest::ListTokens),
            SecurityRequest::Manage(OperatorRequest::RevokeToken { .. }),
            SecurityRequest::Manage(OperatorRequest::Rotate(RotationRequest::Add { .. })),
            SecurityRequest::Manage(OperatorRequest::Rotate(RotationRequest::Reissue { .. })),
            SecurityRequest::Manage(OperatorRequest::Rotate(RotationRequest::Drop { .. })),
        ]
    );

    let replies = replies().into_iter().chain(replies_of_level_6());
    assert_each_variant!(
        replies.map(|(_, reply)| reply),
        [
            SecurityReply::Authority { .. },
            SecurityReply::Certificate { .. },
            SecurityReply::Tokens(_),
            SecurityReply::Later(_),
            SecurityReply::Status(_),
            SecurityReply::Pending,
            SecurityReply::Done,
            SecurityReply::Refused(_),
        ]
    );
}

fn sample<T>((name, message): (&str, T)) -> FrameSample
where
    T: Serialize + DeserializeOwned + PartialEq + 'static,
{
    let encode = |message: &T| serde_json::to_vec(message).unwrap();
    let decode = |bytes: &[u8]| serde_json::from_slice(bytes).ok();
    FrameSample::new(name, message, encode, decode)
}

fn requests() -> Named<SecurityRequest> {
    let join = SecurityRequest::Join { token: "the token".into(), machine: None };
    let advance = |stage| SecurityRequest::Advance { stage };

    vec![
        ("request/join", join),
        ("request/status", SecurityRequest::Status),
        ("request/advance/off", advance(PeerTlsStage::Off)),
        ("request/advance/accept", advance(PeerTlsStage::Accept)),
        ("request/advance/dial", advance(PeerTlsStage::Dial)),
        ("request/advance/require", advance(PeerTlsStage::Require)),
        ("request/anonymous", SecurityRequest::AllowAnonymous { attempt: 7 }),
    ]
}

fn status() -> SecurityStatus {
    SecurityStatus {
        node: Some(1),
        stage: PeerTlsStage::Dial,
        plain_links: 2,
        certificate_expires_ms: 3,
        authorities: None,
        feature_level: 5,
        enforces_acls: true,
        members: vec![(4, "a:9292".into())],
    }
}

fn replies() -> Named<SecurityReply> {
    vec![
        ("reply/authority", SecurityReply::Authority { pem: "PEM".into() }),
        ("reply/status", SecurityReply::Status(status())),
        ("reply/pending", SecurityReply::Pending),
        ("reply/done", SecurityReply::Done),
        ("reply/refused", SecurityReply::Refused("the reason".into())),
    ]
}

fn requests_of_level_6() -> Named<SecurityRequest> {
    let token = || "the token".to_owned();
    let new = || "fingerprint".to_owned();
    let join = SecurityRequest::Join {
        token: token(),
        machine: Some(JoiningMachine {
            secret: "the secret".into(),
            incarnation: 77,
            needs_key: true,
        }),
    };
    let record = OperatorRequest::RecordToken { token: token() };
    let revoke = OperatorRequest::RevokeToken { token: token() };
    let rotate = |step| SecurityRequest::Manage(OperatorRequest::Rotate(step));

    vec![
        ("request/join/machine", join),
        ("request/token/record", SecurityRequest::Manage(record)),
        ("request/token/list", SecurityRequest::Manage(OperatorRequest::ListTokens)),
        ("request/token/revoke", SecurityRequest::Manage(revoke)),
        ("request/rotate/add", rotate(RotationRequest::Add { pem: "PEM".into() })),
        ("request/rotate/reissue", rotate(RotationRequest::Reissue { new: new() })),
        ("request/rotate/drop", rotate(RotationRequest::Drop { new: new() })),
    ]
}

fn replies_of_level_6() -> Named<SecurityReply> {
    let certificate =
        SecurityReply::Certificate { pem: "PEM".into(), trusted: vec!["trusted PEM".into()] };
    let token = ListedToken { expires_ms: 1, uses: 2, uses_max: Some(3), state: "valid".into() };
    let status = SecurityStatus {
        authorities: Some(AuthorityFingerprints {
            signer: "b".into(),
            next: Some("c".into()),
            previous: Some("a".into()),
        }),
        ..status()
    };

    vec![
        ("reply/certificate", certificate),
        ("reply/tokens", SecurityReply::Tokens([("id".into(), token)].into())),
        ("reply/later", SecurityReply::Later("the reason".into())),
        ("reply/status/authorities", SecurityReply::Status(status)),
    ]
}
