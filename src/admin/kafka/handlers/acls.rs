//! DescribeAcls, CreateAcls and DeleteAcls (KIP-140, KIP-290).

use std::collections::BTreeSet;
use std::sync::Arc;

use corelog_broker::Error;
use corelog_cluster::{
    Acl, AclFilter, AclOperation, Acls, POLICY_PARTS_MAX, PatternFilter, PatternType, Permission,
    PolicyRequest, ResourceType,
};
use corelog_front::Reply;
use corelog_front::kafka::{Call, Fault, Malformed};
use corelog_front::operation::Turn;
use corelog_wire::kafka::{
    AclCreation, AclCreationResult, AclDescription, CreateAclsRequest, CreateAclsResponse,
    DeleteAclsFilter, DeleteAclsFilterResult, DeleteAclsMatchingAcl, DeleteAclsRequest,
    DeleteAclsResponse, DescribeAclsRequest, DescribeAclsResource, DescribeAclsResponse, ErrorCode,
};

use super::policy::{change, check_count, each_told, invalid, refusal, told};

/// In a filter: every value of an enumeration.
const ANY: i8 = 1;
/// As a filter's pattern type: the ACLs that apply to a name.
const MATCH: i8 = 2;

pub(in super::super) async fn describe(call: &Call) -> Result<Reply, Malformed> {
    let request = DescribeAclsRequest::decode(call.version, call.body())?;
    let acls = match stored(call) {
        Ok(acls) => acls,
        Err(fault) => {
            return Ok(call.reply(&DescribeAclsResponse {
                error_code: fault.code,
                error_message: fault.message.as_deref(),
                ..Default::default()
            }));
        }
    };
    let credit = call
        .session
        .pools()
        .take_work(acls.bytes() as u64 * 3)
        .await;
    let filter = filter(&DeleteAclsFilter {
        resource_type_filter: request.resource_type_filter,
        resource_name_filter: request.resource_name_filter,
        pattern_type_filter: request.pattern_type_filter,
        principal_filter: request.principal_filter,
        host_filter: request.host_filter,
        operation: request.operation,
        permission_type: request.permission_type,
    });
    // No ACL has a number that is unknown here.
    let mut found = filter.map_or(Vec::new(), |filter| acls.matching(&filter));
    found.sort_unstable();
    let resources = found
        .chunk_by(|a, b| resource(a) == resource(b))
        .map(|same| {
            let (resource_type, pattern_type, resource_name) = resource(same[0]);
            DescribeAclsResource {
                resource_type,
                resource_name,
                pattern_type,
                acls: same.iter().map(|acl| description(acl)).collect(),
            }
        });
    let response = DescribeAclsResponse {
        resources: resources.collect(),
        ..Default::default()
    };
    Ok(call.reply(&response).holding(credit))
}

pub(in super::super) async fn create(call: &Call) -> Result<Reply, Malformed> {
    let request = CreateAclsRequest::decode(call.version, call.body())?;
    let count = request.creations.len();
    let outcomes = match stored(call).and(check_count(count)) {
        Ok(()) => {
            let parts = request.creations.iter().map(|asked| acl(&asked)).collect();
            Ok(change(call, parts, PolicyRequest::CreateAcls).await)
        }
        Err(fault) => Err(fault),
    };
    let results =
        each_told(&outcomes, count).map(|(error_code, error_message)| AclCreationResult {
            error_code,
            error_message,
        });
    Ok(call.reply(&CreateAclsResponse {
        results: results.collect(),
        ..Default::default()
    }))
}

/// The filters are matched here, and the controller deletes exactly what they have matched. So a deletion that is sent
/// again after an election deletes nothing more.
pub(in super::super) async fn delete(call: &Call) -> Result<Reply, Malformed> {
    let request = DeleteAclsRequest::decode(call.version, call.body())?;
    let count = request.filters.len();
    let matched = match_filters(call, &request).await;
    let of_filter = |at: usize| match matched.as_ref().map(|all| &all[at]) {
        Ok(Ok(acls)) => acls.as_slice(),
        _ => &[],
    };
    let doomed: BTreeSet<&Acl> = (0..count).flat_map(of_filter).collect();
    let doomed = Vec::from_iter(doomed);
    let parts = doomed.iter().map(|acl| Ok(Acl::clone(acl))).collect();
    let outcomes = change(call, parts, PolicyRequest::DeleteAcls).await;
    let results = each_told(&matched, count).enumerate();
    let results = results.map(|(at, (error_code, error_message))| {
        let rows = of_filter(at).iter().map(|acl| {
            let place = doomed.partition_point(|other| *other < acl);
            deleted(acl, &outcomes[place])
        });
        DeleteAclsFilterResult {
            error_code,
            error_message,
            matching_acls: rows.collect(),
        }
    });
    Ok(call.reply(&DeleteAclsResponse {
        filter_results: results.collect(),
        ..Default::default()
    }))
}

/// The ACLs of each filter.
async fn match_filters(
    call: &Call,
    request: &DeleteAclsRequest<'_>,
) -> Result<Vec<Result<Vec<Acl>, Fault>>, Fault> {
    stored(call).and(check_count(request.filters.len()))?;
    // A node that lags would miss an ACL, and tell the client that there is none.
    if !call.context.broker.confirm_metadata().await {
        return Err(Error::NotController { leader: None }.into());
    }
    let acls = stored(call)?;
    let rt = call.context.broker.runtime();
    let mut matched = Vec::new();
    let mut left = POLICY_PARTS_MAX;
    let mut turn = Turn::begin(rt);
    for asked in request.filters.iter() {
        matched.push(filter(&asked).and_then(|filter| {
            let found = acls.matching(&filter);
            left = left.checked_sub(found.len()).ok_or_else(|| {
                invalid(format!(
                    "one request deletes at most {POLICY_PARTS_MAX} ACLs: narrow the filter"
                ))
            })?;
            Ok(found.into_iter().cloned().collect())
        }));
        turn.next(rt).await;
    }
    Ok(matched)
}

/// A cluster that is being secured needs its ACLs before any node enforces them. So they can also be managed once it
/// has had a user or an ACL.
fn stored(call: &Call) -> Result<Arc<Acls>, Fault> {
    call.context.broker.image(|image| {
        let is_begun = image.users().has_ever_had_user() || image.acls().revision() > 0;
        if is_begun || call.context.access.is_enforced() {
            return Ok(Arc::clone(image.acls()));
        }
        let why =
            "no authorizer is configured: every client that reaches this broker may do everything";
        Err(Fault::new(ErrorCode::SECURITY_DISABLED, why))
    })
}

fn acl(asked: &AclCreation<'_>) -> Result<Acl, Fault> {
    let acl = Acl {
        resource_type: known(
            "resource type",
            asked.resource_type,
            ResourceType::of_number,
        )?,
        pattern_type: known(
            "pattern type",
            asked.resource_pattern_type,
            PatternType::of_number,
        )?,
        operation: known("operation", asked.operation, AclOperation::of_number)?,
        permission: known("permission", asked.permission_type, Permission::of_number)?,
        name: asked.resource_name.to_owned(),
        principal: asked.principal.to_owned(),
        host: asked.host.to_owned(),
    };
    acl.check().map_err(refusal)?;
    Ok(acl)
}

fn filter<'a>(asked: &DeleteAclsFilter<'a>) -> Result<AclFilter<'a>, Fault> {
    fn unless_any<T>(what: &str, number: i8, of: fn(i8) -> Option<T>) -> Result<Option<T>, Fault> {
        (number != ANY).then(|| known(what, number, of)).transpose()
    }
    Ok(AclFilter {
        resource_type: unless_any(
            "resource type",
            asked.resource_type_filter,
            ResourceType::of_number,
        )?,
        pattern: match asked.pattern_type_filter {
            ANY => PatternFilter::Any,
            MATCH => PatternFilter::Match,
            number => PatternFilter::Only(known("pattern type", number, PatternType::of_number)?),
        },
        name: asked.resource_name_filter,
        principal: asked.principal_filter,
        host: asked.host_filter,
        operation: unless_any("operation", asked.operation, AclOperation::of_number)?,
        permission: unless_any("permission", asked.permission_type, Permission::of_number)?,
    })
}

fn known<T>(what: &str, number: i8, of: fn(i8) -> Option<T>) -> Result<T, Fault> {
    of(number).ok_or_else(|| invalid(format!("no ACL can have the {what} {number}")))
}

/// Its type, pattern type and name.
fn resource(acl: &Acl) -> (i8, i8, &str) {
    (
        acl.resource_type.number(),
        acl.pattern_type.number(),
        &acl.name,
    )
}

fn description(acl: &Acl) -> AclDescription<'_> {
    AclDescription {
        principal: &acl.principal,
        host: &acl.host,
        operation: acl.operation.number(),
        permission_type: acl.permission.number(),
    }
}

fn deleted<'a>(acl: &'a Acl, outcome: &'a Result<(), Fault>) -> DeleteAclsMatchingAcl<'a> {
    let (error_code, error_message) = told(outcome);
    let (resource_type, pattern_type, resource_name) = resource(acl);
    DeleteAclsMatchingAcl {
        error_code,
        error_message,
        resource_type,
        resource_name,
        pattern_type,
        principal: &acl.principal,
        host: &acl.host,
        operation: acl.operation.number(),
        permission_type: acl.permission.number(),
    }
}
