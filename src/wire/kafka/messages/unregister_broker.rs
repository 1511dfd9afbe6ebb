//! UnregisterBroker.

use crate::kafka::ErrorCode;
use crate::kafka::table::message;

message! {
    request UnregisterBroker => UnregisterBrokerResponse<'a>;

    /// Removes a broker from the cluster's metadata.
    UnregisterBrokerRequest {
        broker_id: i32 [0..],
    }
}

message! {
    response UnregisterBroker;

    UnregisterBrokerResponse<'a> {
        throttle_time_ms: i32 [0..],
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
    }
}
