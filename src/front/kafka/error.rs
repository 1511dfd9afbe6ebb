//! Maps the errors that only the Kafka listener has to error codes. The mappings that both
//! listeners share are in `operation/error.rs`.

use corelog_wire::kafka::ErrorCode;

pub(super) use crate::operation::{code, coordinator_code};

use super::sessions::SessionError;

/// Returns Kafka's error code for a fetch session error.
pub(super) fn session_code/*>session_error_code*/(error: SessionError) -> ErrorCode {
    match error {
        SessionError::NotFound => ErrorCode::FETCH_SESSION_ID_NOT_FOUND,
        SessionError::WrongEpoch => ErrorCode::INVALID_FETCH_SESSION_EPOCH,
        SessionError::TopicIds => ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_that_is_gone_is_made_anew/*>session_errors_have_the_codes_that_make_clients_open_a_new_session*/() {
        assert_eq!(session_code(SessionError::NotFound).0, 70);
        assert_eq!(session_code(SessionError::WrongEpoch).0, 71);
    }
}
