//! DeleteGroups.

use corelog_coordinator::groups::Request;
use corelog_front::Reply;
use corelog_front::kafka::handlers::groups::{ask, code};
use corelog_front::kafka::handlers::share_group::described;
use corelog_front::kafka::{Call, Malformed};
use corelog_wire::kafka::{
    DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse, ErrorCode,
};

use super::share_offsets::forget;

/// Handles DeleteGroups: deletes each group that has no members, with all its offsets.
pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = DeleteGroupsRequest::decode(call.version, call.body())?;
    let mut results = Vec::new();
    for group_id in request.groups_names.iter() {
        let error_code = match forget_places(call, group_id).await {
            Ok(()) => code(&ask(call, group_id, Request::Delete(group_id.to_owned())).await),
            Err(code) => code,
        };
        results.push(DeletableGroupResult {
            group_id,
            error_code,
            error_message: None,
        });
    }
    Ok(call.reply(&DeleteGroupsResponse {
        results: results.into(),
        ..Default::default()
    }))
}

/// Deletes a share group's state in all its partitions. Fails if the group has members, and does
/// nothing if it is not a share group.
async fn forget_places/*>delete_share_state*/(call: &Call, group: &str) -> Result<(), ErrorCode> {
    let described = match described(call, group).await {
        // The group has another type, or doesn't exist. The deletion itself will report which.
        Err(ErrorCode::GROUP_ID_NOT_FOUND) => return Ok(()),
        // After any other error the group may have state, which its deletion would orphan.
        described => described?,
    };
    if !described.members.is_empty() {
        return Err(ErrorCode::NON_EMPTY_GROUP);
    }
    for (topic, _, partitions) in &described.begun {
        forget(call, group, *topic, partitions).await?;
    }
    Ok(())
}
