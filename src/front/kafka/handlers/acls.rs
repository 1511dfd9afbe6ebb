//! DescribeAcls, CreateAcls and DeleteAcls: no authorizer is configured, and tools are told so.

use corelog_rt::Runtime;
use corelog_wire::kafka::{
    AclCreationResult, CreateAclsRequest, CreateAclsResponse, DeleteAclsFilterResult,
    DeleteAclsRequest, DeleteAclsResponse, DescribeAclsRequest, DescribeAclsResponse, ErrorCode,
};

use super::super::call::{Call, Malformed};
use crate::connection::Reply;

const WHY: &str =
    "no authorizer is configured: every client that reaches this broker may do everything";

pub(in super::super) async fn describe<R: Runtime>(call: &Call<R>) -> Result<Reply, Malformed> {
    DescribeAclsRequest::decode(call.version, call.body())?;
    Ok(call.reply(&DescribeAclsResponse {
        error_code: ErrorCode::SECURITY_DISABLED,
        error_message: Some(WHY),
        ..Default::default()
    }))
}

pub(in super::super) async fn create<R: Runtime>(call: &Call<R>) -> Result<Reply, Malformed> {
    let request = CreateAclsRequest::decode(call.version, call.body())?;
    let refused = request.creations.iter().map(|_| AclCreationResult {
        error_code: ErrorCode::SECURITY_DISABLED,
        error_message: Some(WHY),
    });
    Ok(call.reply(&CreateAclsResponse {
        results: refused.collect(),
        ..Default::default()
    }))
}

pub(in super::super) async fn delete<R: Runtime>(call: &Call<R>) -> Result<Reply, Malformed> {
    let request = DeleteAclsRequest::decode(call.version, call.body())?;
    let refused = request.filters.iter().map(|_| DeleteAclsFilterResult {
        error_code: ErrorCode::SECURITY_DISABLED,
        error_message: Some(WHY),
        ..Default::default()
    });
    Ok(call.reply(&DeleteAclsResponse {
        filter_results: refused.collect(),
        ..Default::default()
    }))
}
