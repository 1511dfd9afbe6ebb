//! The APIs of delegation tokens, which are refused as by a Kafka broker without a secret for them.
//!
//! They are listed because tools guess a broker's version from its APIs. Without them, franz-go
//! takes corelog for Kafka 1.0.

use corelog_base::Principal;
use corelog_front::Reply;
use corelog_front::kafka::{KafkaCall, MalformedRequest};
use corelog_wire::kafka::{self as wire, ErrorCode};

/// The type of every principal.
const PRINCIPAL_TYPE: &str = "User";
/// The value of a timestamp in a refusal.
const NO_TIMESTAMP: i64 = -1;

/// Refuses CreateDelegationToken.
pub(in super::super) async fn create(call: &KafkaCall) -> Result<Reply, MalformedRequest> {
    let request = wire::CreateDelegationTokenRequest::decode(call.version, call.body())?;

    let requester = call.session.identity().principal;
    let named_owner = request.owner_principal_name.filter(|name| !name.is_empty());
    Ok(call.reply(&wire::CreateDelegationTokenResponse {
        error_code: refusal_code(call),
        principal_type: named_owner.and(request.owner_principal_type).unwrap_or(PRINCIPAL_TYPE),
        principal_name: named_owner.unwrap_or(requester.name()),
        token_requester_principal_type: PRINCIPAL_TYPE,
        token_requester_principal_name: requester.name(),
        issue_timestamp_ms: NO_TIMESTAMP,
        expiry_timestamp_ms: NO_TIMESTAMP,
        max_timestamp_ms: NO_TIMESTAMP,
        ..Default::default()
    }))
}

/// Refuses RenewDelegationToken.
pub(in super::super) async fn renew(call: &KafkaCall) -> Result<Reply, MalformedRequest> {
    wire::RenewDelegationTokenRequest::decode(call.version, call.body())?;
    Ok(call.reply(&wire::RenewDelegationTokenResponse {
        error_code: refusal_code(call),
        expiry_timestamp_ms: NO_TIMESTAMP,
        ..Default::default()
    }))
}

/// Refuses ExpireDelegationToken.
pub(in super::super) async fn expire(call: &KafkaCall) -> Result<Reply, MalformedRequest> {
    wire::ExpireDelegationTokenRequest::decode(call.version, call.body())?;
    Ok(call.reply(&wire::ExpireDelegationTokenResponse {
        error_code: refusal_code(call),
        expiry_timestamp_ms: NO_TIMESTAMP,
        ..Default::default()
    }))
}

/// Refuses DescribeDelegationToken.
pub(in super::super) async fn describe(call: &KafkaCall) -> Result<Reply, MalformedRequest> {
    wire::DescribeDelegationTokenRequest::decode(call.version, call.body())?;
    Ok(call.reply(&wire::DescribeDelegationTokenResponse {
        error_code: refusal_code(call),
        ..Default::default()
    }))
}

/// Returns Kafka's error code, which first checks that the client has logged in.
fn refusal_code(call: &KafkaCall) -> ErrorCode {
    if call.session.identity().principal == Principal::anonymous() {
        ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED
    } else {
        ErrorCode::DELEGATION_TOKEN_AUTH_DISABLED
    }
}
