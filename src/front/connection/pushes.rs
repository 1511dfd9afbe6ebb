//! Lets a stream send responses without a request for each.

use super::lane::Lane;
use super::service::{Reply, Response};

/// The handle through which a stream pushes responses to its connection.
#[derive(Clone)]
pub(crate) struct Pushes/*>PushSender*/(pub(super) Lane);

impl Pushes {
    /// Waits until the connection has few enough unsent bytes for another push. Never returns once
    /// the connection has ended.
    pub(crate) async fn room/*>wait_for_capacity*/(&self) {
        self.0.may_push().await;
    }

    /// Queues a response after those that are already finished.
    pub(crate) fn push(&self, response: Response) {
        self.0.finish_aside(Reply::Send(response));
    }

    /// Closes the connection once the finished responses are sent.
    pub(crate) fn close(&self) {
        self.0.finish_aside(Reply::Close);
    }
}
