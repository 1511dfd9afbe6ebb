//! ListConfigResources (KIP-1142). Version 0 lists client metrics only.

use crate::kafka::table::message;
use crate::kafka::{Array, ErrorCode};

message! {
    request ListConfigResources => ListConfigResourcesResponse<'a>;

    /// Lists the resources that have settings.
    ListConfigResourcesRequest<'a> {
        /// The types to list, numbered as in DescribeConfigs. Empty means all.
        resource_types: Array<'a, i8> [1..],
    }
}

message! {
    response ListConfigResources;

    ListConfigResourcesResponse<'a> {
        throttle_time_ms: i32 [0..],
        error_code: ErrorCode [0..],
        config_resources: Array<'a, ListedConfigResource<'a>> [0..],
    }

    ListedConfigResource<'a> {
        resource_name: &'a str [0..],
        resource_type: i8 [1..] = 16,
    }
}
