//! UpdateFeatures.

use crate::kafka::table::message;
use crate::kafka::{Array, ErrorCode};

message! {
    request UpdateFeatures => UpdateFeaturesResponse<'a>;

    /// Changes the cluster's finalized feature levels.
    UpdateFeaturesRequest<'a> {
        timeout_ms: i32 [0..] = 60000,
        feature_updates: Array<'a, FeatureUpdateKey<'a>> [0..],
        validate_only: bool [1..],
    }

    FeatureUpdateKey<'a> {
        feature: &'a str [0..],
        /// The new feature level. A value below 1 removes the feature.
        max_version_level: i16 [0..],
        allow_downgrade: bool [0..=0],
        /// The allowed change: 1 upgrade only, 2 lossless downgrade, 3 lossy downgrade.
        upgrade_type: i8 [1..] = 1,
    }
}

message! {
    response UpdateFeatures;

    UpdateFeaturesResponse<'a> {
        throttle_time_ms: i32 [0..],
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
        results: Array<'a, UpdatableFeatureResult<'a>> [0..=1],
    }

    UpdatableFeatureResult<'a> {
        feature: &'a str [0..],
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
    }
}
