//! UpdateFeatures: the cluster's level is finalized, or the scope of ACLs is set. No other feature of this broker changes.

use corelog_broker::{AdminRequest, Error};
use corelog_cluster::{ACL_SCOPE_FEATURE, AclScope, Kind, LEVEL_FEATURE};
use corelog_front::Reply;
use corelog_front::kafka::handlers::admin::{admin, done, limit};
use corelog_front::kafka::handlers::api_versions::finalized;
use corelog_front::kafka::{Call, Fault, Malformed};
use corelog_wire::kafka::{
    ErrorCode, FeatureUpdateKey, UpdatableFeatureResult, UpdateFeaturesRequest,
    UpdateFeaturesResponse,
};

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
    if update.feature == ACL_SCOPE_FEATURE {
        return set_acl_scope(call, update.max_version_level, request).await;
    }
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

/// Only the controller gives a cluster its first scope. Otherwise any client of an open cluster could lock all others out.
async fn set_acl_scope(
    call: &Call,
    level: i16,
    request: &UpdateFeaturesRequest<'_>,
) -> Result<(), Fault> {
    let refused = |why: &str| Err(Fault::new(ErrorCode::INVALID_UPDATE_VERSION, why));
    let scope = match (level, request.feature_updates.len()) {
        (0, 1) => AclScope::PerNode,
        (1, 1) => AclScope::Cluster,
        _ => return refused("this feature is set to 0 or 1, in a request of its own"),
    };
    let broker = &call.context.broker;
    if !broker.confirm_metadata().await {
        return Err(Error::NotController { leader: None }.into());
    }
    match (broker.image(|image| image.acl_scope()), scope) {
        (None, AclScope::Cluster) => refused(
            "the cluster takes over the enforcement of ACLs by itself, once all nodes enforce them and the upgrade is \
             finalized: see 'corelog cluster health' and 'corelog cluster upgrade'",
        ),
        (Some(present), _) if present != scope && !request.validate_only => {
            let asked = AdminRequest::Policy(broker.image(|image| image.scope_request(scope)));
            let outcomes = admin(call, asked, limit(request.timeout_ms), 1, done).await;
            Ok(outcomes.into_iter().collect::<Result<(), Error>>()?)
        }
        _ => Ok(()),
    }
}
