//! DescribeClientQuotas and AlterClientQuotas (KIP-546).

use std::collections::BTreeMap;

use corelog_cluster::{PolicyRequest, QuotaChange, QuotaEntity, QuotaKind, QuotaLimits, QuotaName};
use corelog_front::Reply;
use corelog_front::kafka::{ApiError, KafkaCall, MalformedRequest};
use corelog_wire::kafka::{
    AlterClientQuotasEntry, AlterClientQuotasRequest, AlterClientQuotasResponse,
    AlterClientQuotasResult, ClientQuotaEntity, ClientQuotaEntry, ClientQuotaValue,
    DescribeClientQuotasRequest, DescribeClientQuotasResponse, ErrorCode,
};

use super::policy::{
    check_part_count, error_fields_per_part, invalid_request, submit_policy_changes, to_api_error,
};

/// The match type of a filter component that selects the entity with the given name.
const MATCH_EXACT: i8 = 0;
/// The match type of a filter component that selects the default entity.
const MATCH_DEFAULT: i8 = 1;
/// The match type of a filter component that selects every entity of its type.
const MATCH_ANY: i8 = 2;
/// The memory reserved for a describe response, as a multiple of the size of all stored quotas.
const DESCRIBE_MEMORY_FACTOR: u64 = 4;
/// The length at which an unknown quota key is truncated in an error message.
const QUOTED_KEY_BYTES_MAX: usize = 100;

/// The name that a quota entity must have, by entity type. `None` matches any name, and the
/// default.
type QuotaFilter<'a> = BTreeMap<&'a str, Option<QuotaName>>;

/// Handles DescribeClientQuotas: returns the quotas of the entities that match a filter.
pub(in super::super) async fn describe(call: &KafkaCall) -> Result<Reply, MalformedRequest> {
    let request = DescribeClientQuotasRequest::decode(call.version, call.body())?;
    let filter = match parse_filter(&request) {
        Ok(filter) => filter,
        Err(error) => {
            return Ok(call.reply(&DescribeClientQuotasResponse {
                error_code: error.code,
                error_message: error.message.as_deref(),
                entries: None,
                ..Default::default()
            }));
        }
    };

    let broker = &call.context.broker;
    let bytes = broker.image(|image| image.quotas().estimated_bytes());
    let _credit = call.session.pools().take_work(bytes as u64 * DESCRIBE_MEMORY_FACTOR).await;

    let matches_filter = |entity: &QuotaEntity| {
        let matching = entity.parts().filter(|(entity_type, name)| {
            let required = filter.get(entity_type);
            required
                .is_some_and(|required| required.as_ref().is_none_or(|required| required == *name))
        });
        // A strict filter also excludes entities with types that it doesn't name.
        matching.count() == filter.len()
            && (!request.strict || entity.parts().count() == filter.len())
    };

    let quotas: Vec<(QuotaEntity, QuotaLimits)> = broker.image(|image| {
        let quotas = image.quotas().iter().filter(|(entity, _)| matches_filter(entity));
        quotas.map(|(entity, limits)| (entity.clone(), limits.clone())).collect()
    });

    let response = DescribeClientQuotasResponse {
        entries: Some(quotas.iter().map(|(entity, limits)| quota_entry(entity, limits)).collect()),
        ..Default::default()
    };
    Ok(call.reply(&response))
}

/// Handles AlterClientQuotas: validates each entity's changes, and sends the valid ones to the
/// controller.
pub(in super::super) async fn alter(call: &KafkaCall) -> Result<Reply, MalformedRequest> {
    let request = AlterClientQuotasRequest::decode(call.version, call.body())?;
    let count = request.entries.len();
    let validate_only = request.validate_only;

    let outcomes = match check_part_count(count) {
        Ok(()) => {
            let parts = reject_duplicate_entities(
                request.entries.iter().map(|entry| parse_quota_change(&entry)).collect(),
            );
            let request = |changes| PolicyRequest::AlterQuotas { changes, validate_only };
            Ok(submit_policy_changes(call, parts, request).await)
        }
        Err(error) => Err(error),
    };

    let results = request.entries.iter().zip(error_fields_per_part(&outcomes, count)).map(
        |(entry, (error_code, error_message))| AlterClientQuotasResult {
            error_code,
            error_message,
            entity: entry.entity,
        },
    );
    Ok(call.reply(&AlterClientQuotasResponse { entries: results.collect(), ..Default::default() }))
}

/// Converts and validates the filter of a DescribeClientQuotas request.
fn parse_filter<'a>(
    request: &DescribeClientQuotasRequest<'a>,
) -> Result<QuotaFilter<'a>, ApiError> {
    let mut filter = QuotaFilter::new();
    for component in request.components.iter() {
        let entity_type = component.entity_type;
        let name = match (component.match_type, component._match) {
            _ if entity_type.is_empty() => return Err(invalid_request("an entity type is empty")),
            (MATCH_EXACT, name @ Some(_)) | (MATCH_DEFAULT, name @ None) => {
                Some(canonical_entity_name(entity_type, name))
            }
            (MATCH_ANY, None) => None,
            _ => {
                return Err(invalid_request(
                    "match type 0 needs a name, and types 1 and 2 take none",
                ));
            }
        };

        if ![QuotaEntity::USER, QuotaEntity::CLIENT_ID, QuotaEntity::IP].contains(&entity_type) {
            let message = "the entity types are user, client-id and ip";
            return Err(ApiError::new(ErrorCode::UNSUPPORTED_VERSION, message));
        }
        if filter.insert(entity_type, name).is_some() {
            return Err(invalid_request(format!("the entity type {entity_type} is named twice")));
        }
    }

    if filter.contains_key(QuotaEntity::IP) && filter.len() > 1 {
        Err(invalid_request("the entity type ip can't be combined with others"))
    } else {
        Ok(filter)
    }
}

/// Returns an entity's name as it is stored: an IP address gets its canonical spelling, and `None`
/// is the default entity.
fn canonical_entity_name(entity_type: &str, name: Option<&str>) -> QuotaName {
    let address =
        name.filter(|_| entity_type == QuotaEntity::IP).and_then(|name| name.parse().ok());
    let address = address.and_then(|address| QuotaEntity::from_address(Some(address)).ip);
    address.unwrap_or_else(|| name.into())
}

/// Builds an entity's entry in a DescribeClientQuotas response.
fn quota_entry<'a>(entity: &'a QuotaEntity, limits: &QuotaLimits) -> ClientQuotaEntry<'a> {
    let parts = entity
        .parts()
        .map(|(entity_type, name)| ClientQuotaEntity { entity_type, entity_name: name.as_str() });
    let values =
        limits.iter().map(|(kind, value)| ClientQuotaValue { key: kind.key(), value: *value });

    ClientQuotaEntry { entity: parts.collect(), values: values.collect() }
}

/// Converts and validates one entry of an AlterClientQuotas request.
fn parse_quota_change(entry: &AlterClientQuotasEntry<'_>) -> Result<QuotaChange, ApiError> {
    let mut entity = QuotaEntity::default();
    for part in entry.entity.iter() {
        let name = match part.entity_type {
            QuotaEntity::USER => &mut entity.user,
            QuotaEntity::CLIENT_ID => &mut entity.client_id,
            QuotaEntity::IP => &mut entity.ip,
            _ => {
                return Err(invalid_request(
                    "quotas are set for the entity types user, client-id and ip only",
                ));
            }
        };
        if name.replace(canonical_entity_name(part.entity_type, part.entity_name)).is_some() {
            return Err(invalid_request(format!(
                "the entity type {} is named twice",
                part.entity_type
            )));
        }
    }

    let mut values = Vec::new();
    for op in entry.ops.iter() {
        match QuotaKind::from_key(op.key) {
            Some(kind) => values.push((kind, (!op.remove).then_some(op.value))),
            // Removing an unknown quota succeeds, because it is already absent.
            None if op.remove => {}
            None => {
                let keys = QuotaKind::ALL.map(QuotaKind::key).join(", ");
                let key = &op.key[..op.key.floor_char_boundary(QUOTED_KEY_BYTES_MAX)];
                return Err(invalid_request(format!(
                    "there is no quota {key:?}: use one of {keys}"
                )));
            }
        }
    }

    let change = QuotaChange { entity, values };
    change.check().map_err(to_api_error)?;
    Ok(change)
}

/// Replaces with an error all changes of an entity that is named more than once. Clients match
/// results by entity, so two changes would share one result.
fn reject_duplicate_entities(
    mut parts: Vec<Result<QuotaChange, ApiError>>,
) -> Vec<Result<QuotaChange, ApiError>> {
    let entities = parts.iter().flatten().map(|change| &change.entity);
    let repeated = corelog_cluster::find_duplicates(entities);
    let repeated: Vec<QuotaEntity> = repeated.into_iter().cloned().collect();

    for part in &mut parts {
        if part.as_ref().is_ok_and(|change| repeated.binary_search(&change.entity).is_ok()) {
            *part = Err(invalid_request("the entity is named twice"));
        }
    }

    parts
}
