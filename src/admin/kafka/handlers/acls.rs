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

/// Kafka's code that matches every value in an enumerated field of an ACL filter.
const ANY/*>FILTER_ANY*/: i8 = 1;
/// Kafka's pattern type that selects all ACLs that apply to a resource name.
const MATCH/*>PATTERN_TYPE_MATCH*/: i8 = 2;
/// The memory reserved for a DescribeAcls response, as a multiple of the size of all stored ACLs.
const DESCRIBE_MEMORY_FACTOR: u64 = 3;

/// Handles DescribeAcls: returns the ACLs that match a filter, grouped by resource.
pub(in super::super) async fn describe(call: &Call) -> Result<Reply, Malformed> {
    let request = DescribeAclsRequest::decode(call.version, call.body())?;
    let acls = match stored(call) {
        Ok(acls) => acls,
        Err(error) => {
            return Ok(call.reply(&DescribeAclsResponse {
                error_code: error.code,
                error_message: error.message.as_deref(),
                ..Default::default()
            }));
        }
    };
    let credit = call
        .session
        .pools()
        .take_work(acls.bytes() as u64 * DESCRIBE_MEMORY_FACTOR)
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
    // A filter with an unknown code matches nothing, because no stored ACL can have that code.
    let mut matching = filter.map_or(Vec::new(), |filter| acls.matching(&filter));
    matching.sort_unstable();
    let resources = matching
        .chunk_by(|a, b| resource(a) == resource(b))
        .map(|resource_acls| {
            let (resource_type, pattern_type, resource_name) = resource(resource_acls[0]);
            DescribeAclsResource {
                resource_type,
                resource_name,
                pattern_type,
                acls: resource_acls.iter().map(|acl| description(acl)).collect(),
            }
        });
    let response = DescribeAclsResponse {
        resources: resources.collect(),
        ..Default::default()
    };
    Ok(call.reply(&response).holding(credit))
}

/// Handles CreateAcls: validates each ACL, and has the controller store the valid ones.
pub(in super::super) async fn create(call: &Call) -> Result<Reply, Malformed> {
    let request = CreateAclsRequest::decode(call.version, call.body())?;
    let count = request.creations.len();
    let outcomes = match stored(call).and(check_count(count)) {
        Ok(()) => {
            let parts = request.creations.iter().map(|creation| acl(&creation)).collect();
            Ok(change(call, parts, PolicyRequest::CreateAcls).await)
        }
        Err(error) => Err(error),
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

/// Handles DeleteAcls: deletes the ACLs that match each filter, and returns them.
///
/// This node evaluates the filters, and the controller deletes exactly the matched ACLs. So a
/// deletion that is resent after an election deletes nothing more.
pub(in super::super) async fn delete(call: &Call) -> Result<Reply, Malformed> {
    let request = DeleteAclsRequest::decode(call.version, call.body())?;
    let count = request.filters.len();
    let matched = match_filters(call, &request).await;
    let matches_of = |filter_index: usize| match matched.as_ref().map(|per_filter| &per_filter[filter_index]) {
        Ok(Ok(acls)) => acls.as_slice(),
        _ => &[],
    };
    // Several filters may match one ACL. Delete it once, and report the outcome under each filter.
    let to_delete: BTreeSet<&Acl> = (0..count).flat_map(matches_of).collect();
    let to_delete = Vec::from_iter(to_delete);
    let parts = to_delete.iter().map(|acl| Ok(Acl::clone(acl))).collect();
    let outcomes = change(call, parts, PolicyRequest::DeleteAcls).await;
    let results = each_told(&matched, count).enumerate();
    let results = results.map(|(filter_index, (error_code, error_message))| {
        let rows = matches_of(filter_index).iter().map(|acl| {
            let acl_index = to_delete.partition_point(|other| *other < acl);
            deleted(acl, &outcomes[acl_index])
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

/// Returns the ACLs that each filter of a DeleteAcls request matches. A filter fails if it would
/// bring the total above [`POLICY_PARTS_MAX`].
async fn match_filters(
    call: &Call,
    request: &DeleteAclsRequest<'_>,
) -> Result<Vec<Result<Vec<Acl>, Fault>>, Fault> {
    stored(call).and(check_count(request.filters.len()))?;
    // A lagging node would miss an ACL, and report to the client that there is none.
    if !call.context.broker.confirm_metadata().await {
        return Err(Error::NotController { leader: None }.into());
    }
    let acls = stored(call)?;
    let rt = call.context.broker.runtime();
    let mut matched = Vec::new();
    let mut remaining = POLICY_PARTS_MAX;
    let mut time_slice = Turn::begin(rt);
    for wire_filter in request.filters.iter() {
        matched.push(filter(&wire_filter).and_then(|filter| {
            let matching = acls.matching(&filter);
            remaining = remaining.checked_sub(matching.len()).ok_or_else(|| {
                invalid(format!(
                    "one request deletes at most {POLICY_PARTS_MAX} ACLs: narrow the filter"
                ))
            })?;
            Ok(matching.into_iter().cloned().collect())
        }));
        time_slice.next(rt).await;
    }
    Ok(matched)
}

/// Returns the cluster's ACLs, or `SECURITY_DISABLED` if this node enforces none and the cluster
/// has never had a user or an ACL.
///
/// Enforcement is not required, because a cluster that is being secured needs its ACLs before any
/// node enforces them.
fn stored/*>stored_acls*/(call: &Call) -> Result<Arc<Acls>, Fault> {
    call.context.broker.image(|image| {
        let has_had_user_or_acl = image.users().has_ever_had_user() || image.acls().revision() > 0;
        if has_had_user_or_acl || call.context.access.is_enforced() {
            return Ok(Arc::clone(image.acls()));
        }
        let message =
            "no authorizer is configured: every client that reaches this broker may do everything";
        Err(Fault::new(ErrorCode::SECURITY_DISABLED, message))
    })
}

/// Converts and validates one ACL of a CreateAcls request.
fn acl/*>parse_acl*/(creation: &AclCreation<'_>) -> Result<Acl, Fault> {
    let acl = Acl {
        resource_type: known(
            "resource type",
            creation.resource_type,
            ResourceType::of_number,
        )?,
        pattern_type: known(
            "pattern type",
            creation.resource_pattern_type,
            PatternType::of_number,
        )?,
        operation: known("operation", creation.operation, AclOperation::of_number)?,
        permission: known("permission", creation.permission_type, Permission::of_number)?,
        name: creation.resource_name.to_owned(),
        principal: creation.principal.to_owned(),
        host: creation.host.to_owned(),
    };
    acl.check().map_err(refusal)?;
    Ok(acl)
}

/// Converts an ACL filter from its wire form. Fails if it has an unknown code.
fn filter/*>parse_filter*/<'a>(filter: &DeleteAclsFilter<'a>) -> Result<AclFilter<'a>, Fault> {
        /// Converts the code of an enumerated field. Returns `None` for [`ANY`].
        fn unless_any<T>(field: &str, code: i8, from_code: fn(i8) -> Option<T>) -> Result<Option<T>, Fault> {
            (code != ANY).then(|| known(field, code, from_code)).transpose()
        }
    Ok(AclFilter {
        resource_type: unless_any(
            "resource type",
            filter.resource_type_filter,
            ResourceType::of_number,
        )?,
        pattern: match filter.pattern_type_filter {
            ANY => PatternFilter::Any,
            MATCH => PatternFilter::Match,
            number => PatternFilter::Only(known("pattern type", number, PatternType::of_number)?),
        },
        name: filter.resource_name_filter,
        principal: filter.principal_filter,
        host: filter.host_filter,
        operation: unless_any("operation", filter.operation, AclOperation::of_number)?,
        permission: unless_any("permission", filter.permission_type, Permission::of_number)?,
    })
}

/// Converts the code of an enumerated ACL field. `field` names it in the error for an unknown code.
fn known/*>parse_code*/<T>(field: &str, code: i8, from_code: fn(i8) -> Option<T>) -> Result<T, Fault> {
    from_code(code).ok_or_else(|| invalid(format!("no ACL can have the {field} {code}")))
}

/// Returns an ACL's resource type, pattern type and resource name, in their wire form.
fn resource/*>resource_pattern*/(acl: &Acl) -> (i8, i8, &str) {
    (
        acl.resource_type.number(),
        acl.pattern_type.number(),
        &acl.name,
    )
}

/// Builds an ACL's entry in a DescribeAcls response.
fn description/*>acl_description*/(acl: &Acl) -> AclDescription<'_> {
    AclDescription {
        principal: &acl.principal,
        host: &acl.host,
        operation: acl.operation.number(),
        permission_type: acl.permission.number(),
    }
}

/// Builds a matched ACL's entry in a DeleteAcls response.
fn deleted/*>deletion_result*/<'a>(acl: &'a Acl, outcome: &'a Result<(), Fault>) -> DeleteAclsMatchingAcl<'a> {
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
