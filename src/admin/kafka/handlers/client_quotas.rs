//! DescribeClientQuotas and AlterClientQuotas (KIP-546).

use std::collections::BTreeMap;

use corelog_cluster::{PolicyRequest, QuotaChange, QuotaEntity, QuotaKind, QuotaLimits, QuotaName};
use corelog_front::Reply;
use corelog_front::kafka::{Call, Fault, Malformed};
use corelog_wire::kafka::{
    AlterClientQuotasEntry, AlterClientQuotasRequest, AlterClientQuotasResponse,
    AlterClientQuotasResult, ClientQuotaEntity, ClientQuotaEntry, ClientQuotaValue,
    DescribeClientQuotasRequest, DescribeClientQuotasResponse, ErrorCode,
};

use super::policy::{change, check_count, each_told, invalid, refusal};

/// By entity type, the name that an entity must have. None is any name, or the default.
type Filter<'a> = BTreeMap<&'a str, Option<QuotaName>>;

pub(in super::super) async fn describe(call: &Call) -> Result<Reply, Malformed> {
    let request = DescribeClientQuotasRequest::decode(call.version, call.body())?;
    let filter = match filter(&request) {
        Ok(filter) => filter,
        Err(fault) => {
            return Ok(call.reply(&DescribeClientQuotasResponse {
                error_code: fault.code,
                error_message: fault.message.as_deref(),
                entries: None,
                ..Default::default()
            }));
        }
    };
    let broker = &call.context.broker;
    let bytes = broker.image(|image| image.quotas().bytes());
    let credit = call.session.pools().take_work(bytes as u64 * 4).await;
    let is_asked = |entity: &QuotaEntity| {
        let matching = entity.parts().filter(|(kind, name)| {
            let asked = filter.get(kind);
            asked.is_some_and(|asked| asked.as_ref().is_none_or(|asked| asked == *name))
        });
        matching.count() == filter.len()
            && (!request.strict || entity.parts().count() == filter.len())
    };
    let found: Vec<(QuotaEntity, QuotaLimits)> = broker.image(|image| {
        let found = image.quotas().iter().filter(|(entity, _)| is_asked(entity));
        found
            .map(|(entity, limits)| (entity.clone(), limits.clone()))
            .collect()
    });
    let response = DescribeClientQuotasResponse {
        entries: Some(
            found
                .iter()
                .map(|(entity, limits)| entry(entity, limits))
                .collect(),
        ),
        ..Default::default()
    };
    Ok(call.reply(&response).holding(credit))
}

pub(in super::super) async fn alter(call: &Call) -> Result<Reply, Malformed> {
    let request = AlterClientQuotasRequest::decode(call.version, call.body())?;
    let count = request.entries.len();
    let validate_only = request.validate_only;
    let outcomes = match check_count(count) {
        Ok(()) => {
            let mut parts =
                refuse_repeated(request.entries.iter().map(|e| quota_change(&e)).collect());
            refuse_too_new(call, &mut parts).await;
            let request = |changes| PolicyRequest::AlterQuotas {
                changes,
                validate_only,
            };
            Ok(change(call, parts, request).await)
        }
        Err(fault) => Err(fault),
    };
    let results = request.entries.iter().zip(each_told(&outcomes, count));
    let results = results.map(
        |(asked, (error_code, error_message))| AlterClientQuotasResult {
            error_code,
            error_message,
            entity: asked.entity,
        },
    );
    Ok(call.reply(&AlterClientQuotasResponse {
        entries: results.collect(),
        ..Default::default()
    }))
}

fn filter<'a>(request: &DescribeClientQuotasRequest<'a>) -> Result<Filter<'a>, Fault> {
    let mut filter = Filter::new();
    for component in request.components.iter() {
        let kind = component.entity_type;
        let name = match (component.match_type, component._match) {
            _ if kind.is_empty() => return Err(invalid("an entity type is empty")),
            (0, name @ Some(_)) | (1, name @ None) => Some(entity_name(kind, name)),
            (2, None) => None,
            _ => {
                return Err(invalid(
                    "match type 0 needs a name, and types 1 and 2 take none",
                ));
            }
        };
        if ![QuotaEntity::USER, QuotaEntity::CLIENT_ID, QuotaEntity::IP].contains(&kind) {
            let why = "the entity types are user, client-id and ip";
            return Err(Fault::new(ErrorCode::UNSUPPORTED_VERSION, why));
        }
        if filter.insert(kind, name).is_some() {
            return Err(invalid(format!("the entity type {kind} is named twice")));
        }
    }
    if filter.contains_key(QuotaEntity::IP) && filter.len() > 1 {
        Err(invalid("the entity type ip can't be combined with others"))
    } else {
        Ok(filter)
    }
}

/// An address is stored in one spelling.
fn entity_name(kind: &str, name: Option<&str>) -> QuotaName {
    let address = name
        .filter(|_| kind == QuotaEntity::IP)
        .and_then(|name| name.parse().ok());
    let address = address.and_then(|address| QuotaEntity::of_address(Some(address)).ip);
    address.unwrap_or_else(|| name.into())
}

/// The controller may run a version that can't read a change, so this node refuses it.
async fn refuse_too_new(call: &Call, parts: &mut [Result<QuotaChange, Fault>]) {
    let broker = &call.context.broker;
    let check = |change: &QuotaChange| change.check_level(broker.image(|image| image.level()));
    if parts.iter().flatten().any(|change| check(change).is_err()) {
        // The upgrade may just have been finalized through another node.
        broker.catch_up_metadata().await;
    }
    for part in parts {
        if let Ok(Err(error)) = part.as_ref().map(check) {
            *part = Err(refusal(error));
        }
    }
}

fn entry<'a>(entity: &'a QuotaEntity, limits: &QuotaLimits) -> ClientQuotaEntry<'a> {
    let parts = entity.parts().map(|(entity_type, name)| ClientQuotaEntity {
        entity_type,
        entity_name: name.as_str(),
    });
    let values = limits.iter().map(|(kind, value)| ClientQuotaValue {
        key: kind.key(),
        value: *value,
    });
    ClientQuotaEntry {
        entity: parts.collect(),
        values: values.collect(),
    }
}

fn quota_change(asked: &AlterClientQuotasEntry<'_>) -> Result<QuotaChange, Fault> {
    let mut entity = QuotaEntity::default();
    for part in asked.entity.iter() {
        let name = match part.entity_type {
            QuotaEntity::USER => &mut entity.user,
            QuotaEntity::CLIENT_ID => &mut entity.client_id,
            QuotaEntity::IP => &mut entity.ip,
            _ => {
                return Err(invalid(
                    "quotas are set for the entity types user, client-id and ip only",
                ));
            }
        };
        if name
            .replace(entity_name(part.entity_type, part.entity_name))
            .is_some()
        {
            return Err(invalid(format!(
                "the entity type {} is named twice",
                part.entity_type
            )));
        }
    }
    let mut values = Vec::new();
    for op in asked.ops.iter() {
        match QuotaKind::of_key(op.key) {
            Some(kind) => values.push((kind, (!op.remove).then_some(op.value))),
            // It is not there, as the client wants.
            None if op.remove => {}
            None => {
                let keys = QuotaKind::ALL.map(QuotaKind::key).join(", ");
                let key = &op.key[..op.key.floor_char_boundary(100)];
                return Err(invalid(format!(
                    "there is no quota {key:?}: use one of {keys}"
                )));
            }
        }
    }
    let change = QuotaChange { entity, values };
    change.check().map_err(refusal)?;
    Ok(change)
}

/// Clients match results by entity. Two changes of one entity would have one result, so neither is made.
fn refuse_repeated(mut parts: Vec<Result<QuotaChange, Fault>>) -> Vec<Result<QuotaChange, Fault>> {
    let entities = parts.iter().flatten().map(|change| &change.entity);
    let repeated = corelog_cluster::repeated(entities);
    let repeated: Vec<QuotaEntity> = repeated.into_iter().cloned().collect();
    for part in &mut parts {
        if part
            .as_ref()
            .is_ok_and(|change| repeated.binary_search(&change.entity).is_ok())
        {
            *part = Err(invalid("the entity is named twice"));
        }
    }
    parts
}
