//! The interface through which a listener's clients get the status of the cluster.

use corelog_metrics::Detail;
use corelog_rt::{BoxFuture, Runtime};

use crate::access::Viewer;
use crate::operation::Fault;

/// Provides the status of the cluster, which `corelog top` requests.
pub trait StatusSource {
    /// Returns the cluster's status as JSON, limited to what `viewer` may see. `rt` is the runtime
    /// of the calling core.
    fn status_json<'a>(
        &'a self,
        rt: &'a Runtime,
        viewer: Viewer,
        detail: Detail,
    ) -> BoxFuture<'a, Result<String, Fault>>;
}
