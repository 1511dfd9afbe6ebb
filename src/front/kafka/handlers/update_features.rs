//! UpdateFeatures: the cluster's level is finalized. No other feature of this broker changes.

use corelog_broker::{AdminRequest, Error};
use corelog_cluster::{Kind, LEVEL_FEATURE};
use corelog_wire::kafka::{
    ErrorCode, FeatureUpdateKey, UpdatableFeatureResult, UpdateFeaturesRequest,
    UpdateFeaturesResponse,
};

use super::super::call::{Call, Fault, Malformed};
use super::admin::{admin, done, limit};
use super::api_versions::finalized;
use crate::connection::Reply;

pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = UpdateFeaturesRequest::decode(call.version, call.body())?;
    // As in Kafka, the first refusal is the outcome of the whole request. Only one feature can change, and it comes last.
    let mut updates: Vec<_> = request.feature_updates.iter().collect();
    updates.sort_by_key(|update| update.feature == LEVEL_FEATURE);
    for update in &updates {
        if let Err(fault) = finalize(call, update, &request).await {
            return Ok(call.reply(&UpdateFeaturesResponse {
                error_code: fault.code,
                error_message: fault.message.as_deref(),
                ..Default::default()
            }));
        }
    }
    let results = updates.iter().map(|update| UpdatableFeatureResult {
        feature: update.feature,
        error_message: None,
        ..Default::default()
    });
    Ok(call.reply(&UpdateFeaturesResponse {
        error_message: None,
        results: results.collect(),
        ..Default::default()
    }))
}

async fn finalize(
    call: &Call,
    update: &FeatureUpdateKey<'_>,
    request: &UpdateFeaturesRequest<'_>,
) -> Result<(), Fault> {
    let refused = |why: &str| Err(Fault::new(ErrorCode::INVALID_UPDATE_VERSION, why));
    if update.feature != LEVEL_FEATURE {
        let level = call.context.broker.image(|image| image.level());
        return match finalized(update.feature, level) {
            Some(present) if present == update.max_version_level => Ok(()),
            Some(present) => refused(&format!(
                "{} stays at {present}: only {LEVEL_FEATURE} can be changed",
                update.feature
            )),
            None => refused("corelog doesn't have this feature"),
        };
    }
    let Ok(level @ 1..) = u16::try_from(update.max_version_level) else {
        return refused("the feature level can't be disabled");
    };
    let asked = AdminRequest::Finalize {
        level,
        validate_only: request.validate_only,
    };
    let outcomes = admin(call, asked, limit(request.timeout_ms), 1, done).await;
    match outcomes.into_iter().collect::<Result<(), Error>>() {
        Err(Error::Cluster(error)) if error.kind == Kind::InvalidRequest => refused(&error.message),
        outcome => outcome.map_err(Fault::from),
    }
}
