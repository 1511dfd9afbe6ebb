//! The names under which metrics show APIs and errors.

use corelog_wire::kafka::{ApiKey, ErrorCode};
use corelog_wire::native::Api;

use crate::connection::ApiId;

/// Returns the name of an API for metrics, or "Unknown". An API that both protocols have has the
/// same name in both.
pub fn api_name(api: ApiId) -> String {
    if let Some(key) = api.kafka_key().and_then(ApiKey::from_number) {
        format!("{key:?}")
    } else if let Some(native) = api.native_number().and_then(Api::from_number) {
        format!("{native:?}")
    } else {
        "Unknown".to_owned()
    }
}

/// Returns the name of an error code as in Kafka's documentation, or its number if it is unknown.
pub fn error_name(code: i16) -> String {
    let name = ErrorCode(code).name();
    name.map_or_else(|| code.to_string(), str::to_owned)
}
