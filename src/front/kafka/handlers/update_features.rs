//! UpdateFeatures: the cluster's level is finalized. No other feature of this broker changes.

use corelog_broker::{AdminRequest, Error};
use corelog_cluster::{Kind, LEVEL_FEATURE};
use corelog_rt::Runtime;
use corelog_wire::kafka::{
    ErrorCode, FeatureUpdateKey, UpdatableFeatureResult, UpdateFeaturesRequest,
    UpdateFeaturesResponse,
};

use super::super::call::{Call, Fault, Malformed};
use super::admin::{admin, done, limit};
use crate::connection::Reply;

/// Later versions have one outcome for all.
const LAST_WITH_RESULTS: i16 = 1;

pub(in super::super) async fn handle<R: Runtime>(call: &Call<R>) -> Result<Reply, Malformed> {
    let request = UpdateFeaturesRequest::decode(call.version, call.body())?;
    let mut faults = Vec::new();
    for update in request.feature_updates.iter() {
        let fault = finalize(call, &update, &request).await.err();
        faults.push((update.feature, fault));
    }
    let first = faults.iter().find_map(|(_, fault)| fault.as_ref());
    let first = first.filter(|_| call.version > LAST_WITH_RESULTS);
    let results = faults
        .iter()
        .map(|(feature, fault)| UpdatableFeatureResult {
            feature,
            error_code: code(fault.as_ref()),
            error_message: message(fault.as_ref()),
        });
    Ok(call.reply(&UpdateFeaturesResponse {
        error_code: code(first),
        error_message: message(first),
        results: results.collect(),
        ..Default::default()
    }))
}

async fn finalize<R: Runtime>(
    call: &Call<R>,
    update: &FeatureUpdateKey<'_>,
    request: &UpdateFeaturesRequest<'_>,
) -> Result<(), Fault> {
    let refused = |why: &str| Err(Fault::new(ErrorCode::INVALID_UPDATE_VERSION, why));
    if update.feature != LEVEL_FEATURE {
        return refused("this feature has one level, which doesn't change");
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

fn code(fault: Option<&Fault>) -> ErrorCode {
    fault.map_or(ErrorCode::NONE, |fault| fault.code)
}

fn message(fault: Option<&Fault>) -> Option<&str> {
    fault.and_then(|fault| fault.message.as_deref())
}
