//! SaslHandshake and SaslAuthenticate (KIP-43, KIP-152).

use crate::kafka::table::message;
use crate::kafka::{Array, ErrorCode};

message! {
    request SaslHandshake => SaslHandshakeResponse<'a>;

    /// After version 0 the tokens are bare, each behind its length. After version 1 they travel in SaslAuthenticate.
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

    /// It may hold a password: never log it.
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
        /// When the client must have logged in again (KIP-368); 0 for never.
        session_lifetime_ms: i64 [1..],
    }
}
