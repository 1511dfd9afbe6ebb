//! ApiVersions. If the server doesn't support the request's version, it responds in version 0 with
//! `UNSUPPORTED_VERSION` and its own range for this API.

use crate::kafka::table::message;
use crate::kafka::{Array, ErrorCode};

message! {
    request ApiVersions => ApiVersionsResponse<'a>;

    /// Requests the API versions and features that a broker supports.
    ApiVersionsRequest<'a> {
        client_software_name: &'a str [3..],
        client_software_version: &'a str [3..],
        /// The cluster that the client intends to reach. It is set together with `node_id`, or
        /// neither is (KIP-1242).
        cluster_id: Option<&'a str> [5..] nullable [5..],
        node_id: i32 [5..] = -1,
    }
}

message! {
    response ApiVersions;

    ApiVersionsResponse<'a> {
        error_code: ErrorCode [0..],
        api_keys: Array<'a, ApiVersion> [0..],
        throttle_time_ms: i32 [1..],
        @tagged {
            0: supported_features: Array<'a, SupportedFeatureKey<'a>> [3..],
            1: finalized_features_epoch: i64 [3..] = -1,
            2: finalized_features: Array<'a, FinalizedFeatureKey<'a>> [3..],
            3: zk_migration_ready: bool [3..],
        }
    }

    /// The supported versions of one API, both inclusive.
    ApiVersion {
        api_key: i16 [0..],
        min_version: i16 [0..],
        max_version: i16 [0..],
    }

    SupportedFeatureKey<'a> {
        name: &'a str [3..],
        min_version: i16 [3..],
        max_version: i16 [3..],
    }

    FinalizedFeatureKey<'a> {
        name: &'a str [3..],
        max_version_level: i16 [3..],
        min_version_level: i16 [3..],
    }
}
