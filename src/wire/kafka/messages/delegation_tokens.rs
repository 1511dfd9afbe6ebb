//! The four APIs of delegation tokens (KIP-48).

use crate::kafka::table::message;
use crate::kafka::{Array, ErrorCode};

message! {
    request CreateDelegationToken => CreateDelegationTokenResponse<'a>;

    /// Requests a token with which others can log in as its owner.
    CreateDelegationTokenRequest<'a> {
        /// The owner's type. Null means that the requester is the owner.
        owner_principal_type: Option<&'a str> [3..] nullable [3..],
        owner_principal_name: Option<&'a str> [3..] nullable [3..],
        renewers: Array<'a, TokenRenewer<'a>> [1..],
        max_lifetime_ms: i64 [1..],
    }

    TokenRenewer<'a> {
        principal_type: &'a str [1..],
        principal_name: &'a str [1..],
    }
}

message! {
    response CreateDelegationToken;

    CreateDelegationTokenResponse<'a> {
        error_code: ErrorCode [1..],
        principal_type: &'a str [1..],
        principal_name: &'a str [1..],
        token_requester_principal_type: &'a str [3..],
        token_requester_principal_name: &'a str [3..],
        issue_timestamp_ms: i64 [1..],
        expiry_timestamp_ms: i64 [1..],
        max_timestamp_ms: i64 [1..],
        token_id: &'a str [1..],
        hmac: &'a [u8] [1..],
        throttle_time_ms: i32 [1..],
    }
}

message! {
    request RenewDelegationToken => RenewDelegationTokenResponse;

    /// Extends the life of a token.
    RenewDelegationTokenRequest<'a> {
        hmac: &'a [u8] [1..],
        renew_period_ms: i64 [1..],
    }
}

message! {
    response RenewDelegationToken;

    RenewDelegationTokenResponse {
        error_code: ErrorCode [1..],
        expiry_timestamp_ms: i64 [1..],
        throttle_time_ms: i32 [1..],
    }
}

message! {
    request ExpireDelegationToken => ExpireDelegationTokenResponse;

    /// Shortens the life of a token.
    ExpireDelegationTokenRequest<'a> {
        hmac: &'a [u8] [1..],
        expiry_time_period_ms: i64 [1..],
    }
}

message! {
    response ExpireDelegationToken;

    ExpireDelegationTokenResponse {
        error_code: ErrorCode [1..],
        expiry_timestamp_ms: i64 [1..],
        throttle_time_ms: i32 [1..],
    }
}

message! {
    request DescribeDelegationToken => DescribeDelegationTokenResponse<'a>;

    /// Requests the tokens of some owners.
    DescribeDelegationTokenRequest<'a> {
        /// Null means all owners.
        owners: Option<Array<'a, TokenOwner<'a>>> [1..] nullable [1..],
    }

    TokenOwner<'a> {
        principal_type: &'a str [1..],
        principal_name: &'a str [1..],
    }
}

message! {
    response DescribeDelegationToken;

    DescribeDelegationTokenResponse<'a> {
        error_code: ErrorCode [1..],
        tokens: Array<'a, DescribedToken<'a>> [1..],
        throttle_time_ms: i32 [1..],
    }

    DescribedToken<'a> {
        principal_type: &'a str [1..],
        principal_name: &'a str [1..],
        token_requester_principal_type: &'a str [3..],
        token_requester_principal_name: &'a str [3..],
        issue_timestamp: i64 [1..],
        expiry_timestamp: i64 [1..],
        max_timestamp: i64 [1..],
        token_id: &'a str [1..],
        hmac: &'a [u8] [1..],
        renewers: Array<'a, DescribedTokenRenewer<'a>> [1..],
    }

    DescribedTokenRenewer<'a> {
        principal_type: &'a str [1..],
        principal_name: &'a str [1..],
    }
}
