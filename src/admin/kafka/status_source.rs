//! Provides the cluster's status to the handler of DescribeCluster, through which `corelog top`
//! requests it.

use corelog_front::Viewer;
use corelog_front::kafka::{Fault, StatusSource};
use corelog_metrics::Detail;
use corelog_rt::{BoxFuture, Runtime};
use corelog_wire::kafka::ErrorCode;

use crate::status::{Desk, Refusal};

impl StatusSource for Desk {
    fn status_json<'a>(
        &'a self,
        rt: &'a Runtime,
        viewer: Viewer,
        detail: Detail,
    ) -> BoxFuture<'a, Result<String, Fault>> {
        Box::pin(async move {
            self.inquire(rt, viewer, detail).await.map_err(|error| {
                let code = match error {
                    Refusal::Forbidden(_) => ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
                    _ => ErrorCode::UNKNOWN_SERVER_ERROR,
                };
                Fault::new(code, error.why())
            })
        })
    }
}
