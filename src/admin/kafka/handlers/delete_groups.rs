//! DeleteGroups: groups without members, and all their offsets.

use corelog_coordinator::groups::Request;
use corelog_front::Reply;
use corelog_front::kafka::handlers::groups::{ask, code};
use corelog_front::kafka::handlers::share_group::described;
use corelog_front::kafka::{Call, Malformed};
use corelog_wire::kafka::{
    DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse, ErrorCode,
};

use super::share_offsets::forget;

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

/// Of a share group without members, its places in partitions.
async fn forget_places(call: &Call, group: &str) -> Result<(), ErrorCode> {
    let described = match described(call, group).await {
        // A group of another kind, or none: deleting it will say.
        Err(ErrorCode::GROUP_ID_NOT_FOUND) => return Ok(()),
        // After any other error the group may have places, and nobody would find them again.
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
