//! Maps the errors that only the Kafka listener has to error codes. The mappings that both
//! listeners share are in `operation/error.rs`.

use corelog_wire::kafka::ErrorCode;

pub(super) use crate::operation::{broker_error_code, coordinator_error_code};

use super::fetch_sessions::FetchSessionError;

/// Returns Kafka's error code for a fetch session error.
pub(super) fn session_error_code(error: FetchSessionError) -> ErrorCode {
    match error {
        FetchSessionError::NotFound => ErrorCode::FETCH_SESSION_ID_NOT_FOUND,
        FetchSessionError::WrongEpoch => ErrorCode::INVALID_FETCH_SESSION_EPOCH,
        FetchSessionError::TopicIdMismatch => ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn session_errors_have_the_codes_that_make_clients_open_a_new_session() {
        assert_eq!(session_error_code(FetchSessionError::NotFound).0, 70);
        assert_eq!(session_error_code(FetchSessionError::WrongEpoch).0, 71);
    }
}
