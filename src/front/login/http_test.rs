//! Tests of authentication by HTTP's `Authorization` header.

use std::net::SocketAddr;
use std::sync::Arc;

use corelog_auth::testing::TestIssuer;
use corelog_auth::{CredentialVerifiers, SaslMechanism};
use corelog_base::{NodeId, TimestampMs};
use corelog_cluster::{
    ClusterId, FEATURE_LEVEL_MAX, LEVEL_FEATURE, MetadataImage, MetadataRecord, NodeRegistration,
    PolicyRequest, StaticBrokerConfig, UserChange, plan_policy,
};

use super::{HttpAuthError, HttpAuthenticator, derive_stored_credentials};

/// The header for `alice:secret`.
const VALID_HEADER: &str = "Basic YWxpY2U6c2VjcmV0";
/// The header for `alice:wrong`.
const INVALID_HEADER: &str = "Basic YWxpY2U6d3Jvbmc=";

/// Returns the metadata with the user alice, before and after a change of her password.
fn images() -> [MetadataImage; 2] {
    let mut image = MetadataImage::new(Arc::new(StaticBrokerConfig::new(NodeId(0))));
    let cluster = MetadataRecord::Cluster(ClusterId::from_random([9; 16]));
    let _ = image.apply(&cluster);
    let _ = image
        .apply(&MetadataRecord::Feature { name: LEVEL_FEATURE.into(), level: FEATURE_LEVEL_MAX });
    let _ = image.apply(&MetadataRecord::Node(NodeRegistration::default()));

    ["secret", "new"].map(|password| {
        let request = PolicyRequest::AlterUsers(vec![UserChange {
            name: "alice".into(),
            set: derive_stored_credentials(&password.into(), b"some salt"),
            delete: Vec::new(),
        }]);
        for record in plan_policy(&image, &request, 0).unwrap() {
            let _ = image.apply(&record);
        }
        image.clone()
    })
}

fn new_authenticator() -> HttpAuthenticator {
    authenticator_with(&SaslMechanism::ALL)
}

fn authenticator_with(mechanisms: &[SaslMechanism]) -> HttpAuthenticator {
    let tokens = Some(Arc::new(TestIssuer::new(1).verifier()));
    HttpAuthenticator::new(
        mechanisms,
        CredentialVerifiers { tokens, ..CredentialVerifiers::default() },
    )
}

/// Authenticates `header` from the address `10.0.0.<host>`, and returns the user's name.
async fn log_in(
    logins: &HttpAuthenticator,
    host: u8,
    header: &str,
) -> Result<String, HttpAuthError> {
    let peer = SocketAddr::from(([10, 0, 0, host], 1));
    let principal = logins.authenticate(peer, Some(header.as_bytes())).await?;
    Ok(principal.name().to_owned())
}

#[tokio::test]
async fn a_header_names_a_principal_as_long_as_its_credential_holds() {
    let logins = new_authenticator();
    let [before, after] = images();
    assert_eq!(log_in(&logins, 1, VALID_HEADER).await, Err(HttpAuthError::Unavailable));

    logins.set_users(&before);
    let bearer =
        |expires| format!("Bearer {}", TestIssuer::new(1).token("dave", TimestampMs(expires)));
    assert_eq!(log_in(&logins, 1, VALID_HEADER).await, Ok("alice".into()));
    assert_eq!(log_in(&logins, 1, &bearer(1 << 50)).await, Ok("dave".into()));

    for wrong in [INVALID_HEADER, &bearer(1000), "Digest x"] {
        assert_eq!(log_in(&logins, 1, wrong).await, Err(HttpAuthError::Unauthorized));
    }

    logins.set_users(&after);
    assert_eq!(log_in(&logins, 1, VALID_HEADER).await, Err(HttpAuthError::Unauthorized));
}

#[tokio::test]
async fn no_password_passes_where_only_tokens_are_turned_on() {
    let logins = authenticator_with(&[SaslMechanism::OAuthBearer]);
    let [image, _] = images();
    logins.set_users(&image);
    assert_eq!(log_in(&logins, 1, VALID_HEADER).await, Err(HttpAuthError::Unauthorized));

    let token = TestIssuer::new(1).token("dave", TimestampMs(1 << 50));
    let user = log_in(&logins, 1, &format!("Bearer {token}")).await;
    assert_eq!(user, Ok("dave".into()));
}

#[tokio::test]
async fn guesses_of_one_address_are_limited_and_hold_up_no_other() {
    let logins = Arc::new(new_authenticator());
    let [image, _] = images();
    logins.set_users(&image);

    let mut guesses = tokio::task::JoinSet::new();
    for number in 0..200 {
        let logins = Arc::clone(&logins);
        // Each number gives `alice:` another password of three bytes.
        guesses
            .spawn(async move { log_in(&logins, 1, &format!("Basic YWxpY2U6M{number:03}")).await });
    }

    assert!(guesses.join_all().await.contains(&Err(HttpAuthError::TooManyAttempts)));
    assert_eq!(log_in(&logins, 2, VALID_HEADER).await, Ok("alice".into()));
}

#[tokio::test]
async fn neither_many_logins_at_once_nor_a_stale_password_lock_an_address_out() {
    let logins = Arc::new(new_authenticator());
    let [before, after] = images();
    logins.set_users(&before);

    let mut requests = tokio::task::JoinSet::new();
    for header in [INVALID_HEADER; 50].into_iter().chain([VALID_HEADER; 50]) {
        let logins = Arc::clone(&logins);
        requests.spawn(async move { (header, log_in(&logins, 1, header).await) });
    }
    for (header, outcome) in requests.join_all().await {
        let expected = if header == VALID_HEADER {
            Ok("alice".into())
        } else {
            Err(HttpAuthError::Unauthorized)
        };
        assert_eq!(outcome, expected);
    }

    // A refused password works as soon as it is set.
    let new_header = "Basic YWxpY2U6bmV3";
    assert_eq!(log_in(&logins, 1, new_header).await, Err(HttpAuthError::Unauthorized));
    logins.set_users(&after);
    assert_eq!(log_in(&logins, 1, new_header).await, Ok("alice".into()));
}
