//! SaslHandshake and SaslAuthenticate when no login is expected: on a listener without SASL, or
//! after the login. As in Kafka, the response is ILLEGAL_SASL_STATE and the connection stays open.
//! Logins themselves are in `kafka/login.rs`.

use corelog_wire::kafka::{
    ErrorCode, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
    SaslHandshakeResponse,
};

use super::super::call::{KafkaCall, MalformedRequest};
use crate::connection::Reply;

/// The error message for a SaslAuthenticate request outside a login.
pub(in super::super) const UNEXPECTED_LOGIN_MESSAGE: &str =
    "no login is expected: this listener has no SASL, or the client has logged in already";

/// Handles a SaslHandshake when no login is expected: responds with ILLEGAL_SASL_STATE.
pub(in super::super) async fn handshake(call: &KafkaCall) -> Result<Reply, MalformedRequest> {
    SaslHandshakeRequest::decode(call.version, call.body())?;
    Ok(call.reply(&SaslHandshakeResponse {
        error_code: ErrorCode::ILLEGAL_SASL_STATE,
        ..Default::default()
    }))
}

/// Handles a SaslAuthenticate when no login is expected: responds with ILLEGAL_SASL_STATE.
pub(in super::super) async fn authenticate(call: &KafkaCall) -> Result<Reply, MalformedRequest> {
    SaslAuthenticateRequest::decode(call.version, call.body())?;
    Ok(call.reply(&SaslAuthenticateResponse {
        error_code: ErrorCode::ILLEGAL_SASL_STATE,
        error_message: Some(UNEXPECTED_LOGIN_MESSAGE),
        ..Default::default()
    }))
}
