//! AlterUserScramCredentials (KIP-554).

use crate::kafka::table::message;
use crate::kafka::{Array, ErrorCode};

message! {
    request AlterUserScramCredentials => AlterUserScramCredentialsResponse<'a>;

    /// Creates, replaces or deletes users' SCRAM credentials.
    AlterUserScramCredentialsRequest<'a> {
        deletions: Array<'a, ScramCredentialDeletion<'a>> [0..],
        upsertions: Array<'a, ScramCredentialUpsertion<'a>> [0..],
    }

    ScramCredentialDeletion<'a> {
        name: &'a str [0..],
        /// The mechanism: 1 SCRAM-SHA-256, 2 SCRAM-SHA-512.
        mechanism: i8 [0..],
    }

    ScramCredentialUpsertion<'a> {
        name: &'a str [0..],
        mechanism: i8 [0..],
        iterations: i32 [0..],
        salt: &'a [u8] [0..],
        /// The salted password. It suffices to log in, so this request is never logged.
        salted_password: &'a [u8] [0..],
    }
}

message! {
    response AlterUserScramCredentials;

    AlterUserScramCredentialsResponse<'a> {
        throttle_time_ms: i32 [0..],
        results: Array<'a, AlterUserScramCredentialsResult<'a>> [0..],
    }

    AlterUserScramCredentialsResult<'a> {
        user: &'a str [0..],
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
    }
}
