//! The interface through which a listener's clients get the status of the cluster.

use corelog_metrics::StatusDetail;
use corelog_rt::{BoxFuture, Runtime};

use crate::access::ClientIdentity;
use crate::operation::ApiError;

/// Provides the status of the cluster, which `corelog top` requests.
pub trait StatusSource {
    /// Returns the cluster's status as JSON, limited to what `viewer` may see. `rt` is the runtime
    /// of the calling core.
    fn status_json<'a>(
        &'a self,
        rt: &'a Runtime,
        viewer: ClientIdentity,
        detail: StatusDetail,
    ) -> BoxFuture<'a, Result<String, ApiError>>;
}
