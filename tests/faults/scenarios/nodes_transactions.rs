//! Row 13: requests of transactions come late, and come twice, while nodes are killed.
//!
//! Fault model: any request of a transactional producer (the beginning, a write, the end) is
//! repeated up to 4 s later, by which time others have followed it. In every second round nodes are
//! killed as in `nodes-kill`.

use std::time::Duration;

use super::nodes::{Work, rounds};
use super::nodes_kill::kill_some;
use crate::{ScenarioRun, pause};

const UNHARMED_MAX: Duration = Duration::from_secs(2);

/// # Errors
/// What keeps the scenario from being run.
pub async fn nodes_transactions(run: &mut ScenarioRun) -> Result<(), String> {
    let mut kills = 0;
    rounds(run, Work::Transactions, async |run, cluster, bench| {
        pause(run.random_duration(Duration::ZERO, UNHARMED_MAX)).await;
        if run.outcome.rounds % 2 == 1 {
            kills += kill_some(run, cluster, bench).await?;
        }
        cluster.start_all()
    })
    .await?;

    run.note("kills", kills);
    Ok(())
}
