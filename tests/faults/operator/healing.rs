//! The wait for a whole cluster, and the commands that `cluster health` names on the way.

use std::time::{Duration, Instant};

use serde_json::Value;

use super::site::{LOOK_EVERY, Site, UNCHECKED};
use super::steps::{add_node, alter_replicas};
use crate::metrics::is_ready;
use crate::{Run, pause};

const HEALED_WITHIN: Duration = Duration::from_secs(180);
/// The operator recovers only if health has named the command for so long.
const NAMED_FOR: Duration = Duration::from_secs(2);
const RECOVER: &str = "cluster recover";

/// Which partitions may wait for a person after a step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Commands {
    /// The disks of a quorum of each checked partition are intact, so those heal by themselves.
    ForUnchecked,
    ForAll,
}

/// Waits until every node is ready and calls the cluster healthy, and nothing moves. Gives how many commands that took.
///
/// # Errors
/// What is still wrong after three minutes, or a node has ended that had no reason to.
pub(crate) async fn heal(
    run: &mut Run,
    site: &mut Site,
    commands: Commands,
) -> Result<u64, String> {
    let since = Instant::now();
    let mut named = None::<Instant>;
    let mut third_named = None::<Instant>;
    let mut count = 0;
    let mut answer = String::new();
    loop {
        restart_refusing(site)?;
        let Err(trouble) = look(site).await else {
            site.members.iter_mut().for_each(|m| m.may_refuse = false);
            return Ok(count);
        };
        if since.elapsed() > HEALED_WITHIN {
            return Err(format!("the cluster does not heal: {trouble} {answer}"));
        }
        let needs_third = commands == Commands::ForAll && names_third_replica(&trouble);
        third_named = needs_third.then(|| third_named.unwrap_or_else(Instant::now));
        if site.replicas == 2 && third_named.is_some_and(|since| since.elapsed() > NAMED_FOR) {
            count += 1;
            if site.nodes() < 3 {
                add_node(run, site)?;
                until_ready(site, 2).await?;
            }
            alter_replicas(site, 3).await?;
        }
        named = names_recover(&trouble).then(|| named.unwrap_or_else(Instant::now));
        if named.take_if(|since| since.elapsed() > NAMED_FOR).is_some() {
            answer = site.try_command(RECOVER).unwrap_or_else(|refusal| refusal);
            if let Some(lost) = lost_in(&answer, commands) {
                let line = format!("{RECOVER} --lost {lost}");
                let ended = site.try_command(&line);
                count += u64::from(ended.is_ok());
                answer += &ended.unwrap_or_else(|refusal| refusal);
                site.notes().fault(format!("corelog {line}: {answer}"));
            }
        }
        pause(LOOK_EVERY).await;
    }
}

/// Waits for `/ready` of one node and for nothing else, as an orchestrator does.
pub(super) async fn until_ready(site: &mut Site, at: usize) -> Result<(), String> {
    let since = Instant::now();
    while !is_ready(site.members[at].setup()).await {
        restart_refusing(site)?;
        if since.elapsed() > HEALED_WITHIN {
            let log = site.members[at].setup().log.display();
            return Err(format!("a node does not get ready; see {log}"));
        }
        pause(LOOK_EVERY / 6).await;
    }
    Ok(())
}

/// A node that refuses its harmed directory gets an empty one.
fn restart_refusing(site: &mut Site) -> Result<(), String> {
    for at in 0..site.nodes() {
        let member = &mut site.members[at];
        if member.node.is_running() {
            continue;
        }
        let log = member.setup().log.clone();
        let said = std::fs::read_to_string(&log).unwrap_or_default();
        if !member.may_refuse || said.contains("panicked") {
            let last = said.lines().last().unwrap_or_default();
            return Err(format!("a node has ended; see {}: {last}", log.display()));
        }
        site.empty_directory(at)?;
        site.start_all()?;
    }
    Ok(())
}

/// The error is the document of `cluster health`, or a sentence.
async fn look(site: &Site) -> Result<(), Value> {
    let mut unready = None;
    for setup in site.setups() {
        if !is_ready(setup).await {
            unready = Some(format!("{} is not ready", setup.host));
            continue;
        }
        let address = setup.address();
        let ended = site.corelog(["cluster", "health", "--format", "json", "-b", &address])?;
        let health: Value = serde_json::from_slice(&ended.stdout)
            .map_err(|_| String::from_utf8_lossy(&ended.stderr).into_owned())?;
        if health["healthy"] != true {
            return Err(health);
        }
        if health["nodes"].as_array().map(Vec::len) != Some(site.nodes()) {
            return Err(format!("{} knows other members: {health}", setup.host).into());
        }
    }
    if let Some(unready) = unready {
        return Err(unready.into());
    }
    let moves = site.try_command("cluster moves --format json")?;
    match moves.trim() {
        "[]" => Ok(()),
        moves => Err(format!("partitions move: {moves}").into()),
    }
}

fn names_recover(health: &Value) -> bool {
    let mut problems = health["problems"].as_array().into_iter().flatten();
    problems.any(|problem| problem["command"] == format!("corelog {RECOVER}"))
}

/// One of two replicas has lost a file, and can't be rebuilt while the quorum needs it.
fn names_third_replica(health: &Value) -> bool {
    let problems = health["problems"].as_array().into_iter().flatten();
    let mut messages = problems.filter_map(|problem| problem["message"].as_str());
    messages.any(|message| message.contains("needs a third replica"))
}

/// The nodes that the listing of `cluster recover` advises to give up. None if the step doesn't permit that for
/// all partitions that miss a node.
fn lost_in(listing: &str, commands: Commands) -> Option<&str> {
    let mut missing = listing.lines().filter(|line| line.contains("; lost: "));
    let is_permitted = commands == Commands::ForAll || missing.all(|l| l.starts_with(UNCHECKED));
    let (_, advice) = listing.rsplit_once("--lost ").filter(|_| is_permitted)?;
    advice.split_whitespace().next()
}

#[test]
fn only_a_step_that_destroys_a_quorum_permits_a_command_for_a_checked_topic() {
    let unchecked = "unchecked:2  no copy is left; lost: 2\n\nIf it is lost for good: --lost 2,3\n";
    let both = format!("faults-1:0  node 1 has offsets 0 to 9; lost: 2, 3\n{unchecked}");
    assert_eq!(lost_in(unchecked, Commands::ForUnchecked), Some("2,3"));
    assert_eq!(lost_in(&both, Commands::ForUnchecked), None);
    assert_eq!(lost_in(&both, Commands::ForAll), Some("2,3"));
    assert_eq!(
        lost_in("all partitions have a leader", Commands::ForAll),
        None
    );
}
