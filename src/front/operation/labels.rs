//! The names under which metrics show APIs and errors.

use corelog_wire::kafka::{ApiKey, ErrorCode};
use corelog_wire::native::Api;

use crate::connection::ApiId;

/// The same in both protocols where both have such an API.
pub fn api_name(api: ApiId) -> String {
    let kafka = api.kafka_key().and_then(ApiKey::of);
    let native = api.native_number().and_then(Api::from_number);
    let kafka = kafka.map(|key| format!("{key:?}"));
    let name = kafka.or_else(|| native.map(|api| format!("{api:?}")));
    name.unwrap_or_else(|| "Unknown".to_owned())
}

/// As in Kafka's documentation.
pub fn error_name(code: i16) -> String {
    let name = ErrorCode(code).name();
    name.map_or_else(|| code.to_string(), str::to_owned)
}
