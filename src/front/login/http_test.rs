//! Tests of authentication by HTTP's `Authorization` header.

use std::net::SocketAddr;
use std::sync::Arc;

use corelog_auth::testing::TestIssuer;
use corelog_auth::{Mechanism, Verifiers};
use corelog_base::{NodeId, TimestampMs};
use corelog_cluster::{
    ClusterId, Image, LEVEL, LEVEL_FEATURE, Local, PolicyRequest, Record, UserChange, plan_policy,
};

use super::http::PLACES_PER_ADDRESS_MAX;
use super::{HttpLogins, HttpRefusal, stored_credentials};

/// The header for `alice:secret`.
const RIGHT/*>VALID_HEADER*/: &str = "Basic YWxpY2U6c2VjcmV0";
/// The header for `alice:wrong`.
const WRONG/*>INVALID_HEADER*/: &str = "Basic YWxpY2U6d3Jvbmc=";

/// Returns the metadata with the user alice, before and after a change of her password.
fn images() -> [Image; 2] {
    let mut image = Image::new(Arc::new(Local::new(NodeId(0))));
    let cluster = Record::Cluster(ClusterId::from_random([9; 16]));
    let _ = image.apply(&cluster);
    let _ = image.apply(&Record::Feature {
        name: LEVEL_FEATURE.into(),
        level: LEVEL,
    });
    ["secret", "new"].map(|password| {
        let request = PolicyRequest::AlterUsers(vec![UserChange {
            name: "alice".into(),
            set: stored_credentials(&password.into(), b"some salt"),
            delete: Vec::new(),
        }]);
        for record in plan_policy(&image, &request, 0).unwrap() {
            let _ = image.apply(&record);
        }
        image.clone()
    })
}

fn logins/*>new_authenticator*/() -> HttpLogins {
    logins_by(&Mechanism::ALL)
}

fn logins_by/*>authenticator_with*/(mechanisms: &[Mechanism]) -> HttpLogins {
    let tokens = Some(Arc::new(TestIssuer::new(1).verifier()));
    HttpLogins::new(
        mechanisms,
        Verifiers {
            tokens,
            ..Verifiers::default()
        },
    )
}

/// Authenticates `header` from the address `10.0.0.<host>`, and returns the user's name.
async fn ask/*>log_in*/(logins: &HttpLogins, host: u8, header: &str) -> Result<String, HttpRefusal> {
    let peer = SocketAddr::from(([10, 0, 0, host], 1));
    let principal = logins.authenticate(peer, Some(header.as_bytes())).await?;
    Ok(principal.name().to_owned())
}

#[tokio::test]
async fn a_header_names_a_principal_as_long_as_its_credential_holds() {
    let logins = logins();
    let [before, after] = images();
    assert_eq!(ask(&logins, 1, RIGHT).await, Err(HttpRefusal::Unavailable));
    logins.set_users(&before);
    let bearer = |expires| {
        format!(
            "Bearer {}",
            TestIssuer::new(1).token("dave", TimestampMs(expires))
        )
    };
    assert_eq!(ask(&logins, 1, RIGHT).await, Ok("alice".into()));
    assert_eq!(ask(&logins, 1, &bearer(1 << 50)).await, Ok("dave".into()));
    for wrong in [WRONG, &bearer(1000), "Digest x"] {
        assert_eq!(ask(&logins, 1, wrong).await, Err(HttpRefusal::Unauthorized));
    }
    logins.set_users(&after);
    assert_eq!(ask(&logins, 1, RIGHT).await, Err(HttpRefusal::Unauthorized));
}

#[tokio::test]
async fn no_password_passes_where_only_tokens_are_turned_on() {
    let logins = logins_by(&[Mechanism::OAuthBearer]);
    let [image, _] = images();
    logins.set_users(&image);
    assert_eq!(ask(&logins, 1, RIGHT).await, Err(HttpRefusal::Unauthorized));
    let token = TestIssuer::new(1).token("dave", TimestampMs(1 << 50));
    let user = ask(&logins, 1, &format!("Bearer {token}")).await;
    assert_eq!(user, Ok("dave".into()));
}

#[tokio::test]
async fn guesses_of_one_address_are_limited_and_hold_up_no_other() {
    let logins = Arc::new(logins());
    let [image, _] = images();
    logins.set_users(&image);
    // All attempts are counted before the first verification ends.
    let mut guesses = tokio::task::JoinSet::new();
    for _ in 0..=PLACES_PER_ADDRESS_MAX {
        let logins = Arc::clone(&logins);
        guesses.spawn(async move { ask(&logins, 1, WRONG).await });
    }
    assert!(guesses.join_all().await.contains(&Err(HttpRefusal::Busy)));
    assert_eq!(ask(&logins, 2, RIGHT).await, Ok("alice".into()));
}
