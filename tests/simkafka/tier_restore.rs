//! Runs `corelog tier restore` from a simulated bucket into a simulated cluster.

use std::net::SocketAddr;

use corelog_client::ClientOptions;
use corelog_mirror::restore::{RestoreOptions, RestorePlan, RestoredPartition, TierRestore};
use corelog_rt::Runtime;
use corelog_sim::Simulated;

use crate::client_process::ClientProcess;
use crate::{SimBucket, Task};

/// The plan and the result of a restore that has succeeded.
#[derive(Debug)]
pub struct RestoreOutput {
    pub plan: RestorePlan,
    pub partitions: Vec<RestoredPartition>,
}

/// Restores a topic from [`SimBucket::location`], in a process on the host of `rt`. Dropping the
/// future kills that process.
pub fn restore_topic(
    rt: &Runtime,
    bucket: &SimBucket,
    bootstrap: SocketAddr,
    options: RestoreOptions,
) -> Task<Result<RestoreOutput, String>> {
    let bucket = bucket.connector(&rt.host()).open(&SimBucket::location());
    ClientProcess::run_command(rt, async move |dialer| {
        let client = dialer
            .connect_client(&[bootstrap], ClientOptions::default())
            .await?;
        let command = TierRestore::new(bucket, client);
        let plan = command.plan(&options).await?;
        let partitions = command.run(&plan, &|_| {}).await?;
        Ok(RestoreOutput { plan, partitions })
    })
}
