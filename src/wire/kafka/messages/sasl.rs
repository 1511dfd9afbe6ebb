//! SaslHandshake and SaslAuthenticate (KIP-43, KIP-152).

use crate::kafka::table::message;
use crate::kafka::{Array, ErrorCode};

message! {
    request SaslHandshake => SaslHandshakeResponse<'a>;

    /// Selects a SASL mechanism. After version 0, the tokens follow as bare length-prefixed frames.
    /// After version 1, they are sent in SaslAuthenticate.
    SaslHandshakeRequest<'a> {
        mechanism: &'a str [0..],
    }
}

message! {
    response SaslHandshake;

    SaslHandshakeResponse<'a> {
        error_code: ErrorCode [0..],
        mechanisms: Array<'a, &'a str> [0..],
    }
}

message! {
    request SaslAuthenticate => SaslAuthenticateResponse<'a>;

    /// Carries one SASL token of the client. It may contain a password, so never log it.
    SaslAuthenticateRequest<'a> {
        auth_bytes: &'a [u8] [0..],
    }
}

message! {
    response SaslAuthenticate;

    SaslAuthenticateResponse<'a> {
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
        auth_bytes: &'a [u8] [0..],
        /// The time within which the client must log in again (KIP-368), or 0 if the session never
        /// expires.
        session_lifetime_ms: i64 [1..],
    }
}
