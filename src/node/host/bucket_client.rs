//! The S3 client of a node on a real host.

use corelog_rt::on_crypto_thread;
use corelog_s3::S3Connector;

use crate::config::NodeSettings;

/// Creates the client that all cores share. It has no thread until its first request.
///
/// A thread inherits the CPUs and the priority of its creator. So the client's threads are started
/// by a crypto thread, which never preempts a core. The first ones also avoid the cores' CPUs.
pub(crate) fn bucket_connector(settings: &NodeSettings) -> S3Connector {
    S3Connector::new(settings.tier.client.clone())
        .with_launcher(|start| Box::pin(async { on_crypto_thread(start).await? }))
}
