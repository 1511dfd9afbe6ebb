//! Compares requests and replies with those in `tests/released/frames/security.txt`. A released
//! sample keeps its name and its value.

use corelog_fuzz::{Sample, assert_each_variant, check_recorded};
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
            Request::Join { .. },
            Request::Status,
            Request::Advance { stage: Stage::Off },
            Request::Advance {
                stage: Stage::Accept
            },
            Request::Advance { stage: Stage::Dial },
            Request::Advance {
                stage: Stage::Require
            },
            Request::AllowAnonymous { .. },
            Request::Manage(Manage::RecordToken { .. }),
            Request::Manage(Manage::ListTokens),
            Request::Manage(Manage::RevokeToken { .. }),
            Request::Manage(Manage::Rotate(Step::Add { .. })),
            Request::Manage(Manage::Rotate(Step::Reissue { .. })),
            Request::Manage(Manage::Rotate(Step::Drop { .. })),
        ]
    );
    let replies = replies().into_iter().chain(replies_of_level_6());
    assert_each_variant!(
        replies.map(|(_, reply)| reply),
        [
            Reply::Authority { .. },
            Reply::Certificate { .. },
            Reply::Tokens(_),
            Reply::Later(_),
            Reply::Status(_),
            Reply::Pending,
            Reply::Done,
            Reply::Refused(_),
        ]
    );
}

fn sample<T>((name, message): (&str, T)) -> Sample
where
    T: Serialize + DeserializeOwned + PartialEq + 'static,
{
    let encode = |message: &T| serde_json::to_vec(message).unwrap();
    let decode = |bytes: &[u8]| serde_json::from_slice(bytes).ok();
    Sample::new(name, message, encode, decode).extended(adds_null_keys)
}

/// Since 3d94421, a join has the key `machine`, and a status has `authorities`. Release 23bcccd
/// ignores keys that it doesn't know.
fn adds_null_keys(released: &[u8], today: &[u8]) -> bool {
    let today = String::from_utf8_lossy(today).replace(r#","machine":null"#, "");
    released == today.replace(r#","authorities":null"#, "").as_bytes()
}

fn requests() -> Named<Request> {
    let join = Request::Join {
        token: "the token".into(),
        machine: None,
    };
    let advance = |stage| Request::Advance { stage };
    vec![
        ("request/join", join),
        ("request/status", Request::Status),
        ("request/advance/off", advance(Stage::Off)),
        ("request/advance/accept", advance(Stage::Accept)),
        ("request/advance/dial", advance(Stage::Dial)),
        ("request/advance/require", advance(Stage::Require)),
        ("request/anonymous", Request::AllowAnonymous { attempt: 7 }),
    ]
}

fn status() -> Status {
    Status {
        node: Some(1),
        stage: Stage::Dial,
        plain_links: 2,
        certificate_expires_ms: 3,
        authorities: None,
        feature_level: 5,
        enforces_acls: true,
        members: vec![(4, "a:9292".into())],
    }
}

fn replies() -> Named<Reply> {
    vec![
        ("reply/authority", Reply::Authority { pem: "PEM".into() }),
        ("reply/status", Reply::Status(status())),
        ("reply/pending", Reply::Pending),
        ("reply/done", Reply::Done),
        ("reply/refused", Reply::Refused("the reason".into())),
    ]
}

fn requests_of_level_6() -> Named<Request> {
    let token = || "the token".to_owned();
    let new = || "fingerprint".to_owned();
    let join = Request::Join {
        token: token(),
        machine: Some(Machine {
            secret: "the secret".into(),
            incarnation: 77,
            needs_key: true,
        }),
    };
    let record = Manage::RecordToken { token: token() };
    let revoke = Manage::RevokeToken { token: token() };
    let rotate = |step| Request::Manage(Manage::Rotate(step));
    vec![
        ("request/join/machine", join),
        ("request/token/record", Request::Manage(record)),
        ("request/token/list", Request::Manage(Manage::ListTokens)),
        ("request/token/revoke", Request::Manage(revoke)),
        (
            "request/rotate/add",
            rotate(Step::Add { pem: "PEM".into() }),
        ),
        (
            "request/rotate/reissue",
            rotate(Step::Reissue { new: new() }),
        ),
        ("request/rotate/drop", rotate(Step::Drop { new: new() })),
    ]
}

fn replies_of_level_6() -> Named<Reply> {
    let certificate = Reply::Certificate {
        pem: "PEM".into(),
        trusted: vec!["trusted PEM".into()],
    };
    let token = ListedToken {
        expires_ms: 1,
        uses: 2,
        uses_max: Some(3),
        state: "valid".into(),
    };
    let status = Status {
        authorities: Some(Authorities {
            signer: "b".into(),
            next: Some("c".into()),
            previous: Some("a".into()),
        }),
        ..status()
    };
    vec![
        ("reply/certificate", certificate),
        ("reply/tokens", Reply::Tokens([("id".into(), token)].into())),
        ("reply/later", Reply::Later("the reason".into())),
        ("reply/status/authorities", Reply::Status(status)),
    ]
}
