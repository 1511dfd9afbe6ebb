//! Waits for the reports of the mirror process.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::rules::{refuse, unready};
use crate::Error;
use crate::cluster::Cluster;
use crate::record::{Record, is_unchanged};
use crate::wait::LOOK_EVERY;

const REPORT_WAIT_MAX: Duration = Duration::from_secs(15);

impl Cluster<'_> {
    /// Refuses unless the mirror process keeps up with each partition. A new leader or role has no report at first.
    pub(crate) async fn await_reports(self, records: &[Record]) -> Result<(), Error> {
        let started = Instant::now();
        loop {
            let standings = self.standings(records).await?;
            let why = standings
                .iter()
                .find_map(|(at, standing)| Some(format!("{at}: {}", unready(standing)?)));
            if why.is_none() || started.elapsed() >= REPORT_WAIT_MAX {
                return refuse(why);
            }
            // The same command may have finished in another process, and then no report comes.
            if !is_unchanged(records, &self.reread(records).await?) {
                return Ok(());
            }
            sleep(LOOK_EVERY).await;
        }
    }
}
