//! Lets a stream send responses without a request for each.

use super::pipeline::RequestPipeline;
use super::service::{Reply, ResponseFrame};

/// The handle through which a stream pushes responses to its connection.
#[derive(Clone)]
pub(crate) struct PushSender(pub(super) RequestPipeline);

impl PushSender {
    /// Waits until the connection has few enough unsent bytes for another push. Never returns once
    /// the connection has ended.
    pub(crate) async fn wait_for_capacity(&self) {
        self.0.wait_for_push_capacity().await;
    }

    /// Waits until the exclusive requests that were read so far have finished.
    pub(crate) async fn wait_for_queued_requests(&self) {
        self.0.wait_for_empty_queue().await;
    }

    /// Queues a response after those that are already finished.
    pub(crate) fn push(&self, response: ResponseFrame) {
        self.0.push_out_of_band(Reply::Send(response));
    }

    /// Closes the connection once the finished responses are sent.
    pub(crate) fn close(&self) {
        self.0.push_out_of_band(Reply::Close);
    }
}
