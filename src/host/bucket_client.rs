//! The S3 client of a node on a real host.

use corelog_config::NodeSettings;
use corelog_rt::{on_crypto_thread, place_background_thread};
use corelog_s3::{S3Connector, ThreadOptions};

/// The number of cores for which the client has one thread. A thread uploads about 200 MB/s.
const CORES_PER_THREAD: u16 = 2;
/// The most threads of the client, which then fill a link of 100 Gbit/s.
const THREADS_MAX: u16 = 64;

/// Creates the client that all cores share. It has no thread until its first request.
///
/// A thread inherits the priority of its creator. So the client's threads are started by a crypto
/// thread, which never preempts a core.
pub fn bucket_connector(settings: &NodeSettings, core_count: u16) -> S3Connector {
    S3Connector::new(settings.tier.client.clone()).with_threads(ThreadOptions {
        count: (core_count / CORES_PER_THREAD).min(THREADS_MAX).into(),
        launcher: |start| Box::pin(async { on_crypto_thread(start).await? }),
        on_start: place_background_thread,
    })
}
