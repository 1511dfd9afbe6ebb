//! The wait for a whole cluster, and the commands that `cluster health` names on the way.

use std::time::{Duration, Instant};

use serde_json::Value;

use super::site::{LOOK_EVERY, Site, UNCHECKED};
use crate::metrics::is_ready;
use crate::pause;

const HEALED_WITHIN: Duration = Duration::from_secs(180);
/// The operator runs a command only if health has named it for so long.
const NAMED_FOR: Duration = Duration::from_secs(3);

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
pub(crate) async fn heal(site: &mut Site, commands: Commands) -> Result<u64, String> {
    let since = Instant::now();
    let mut named: Option<(String, Instant)> = None;
    let (mut count, mut answer) = (0, String::new());
    loop {
        restart_refusing(site)?;
        let Err(trouble) = look(site).await else {
            site.members.iter_mut().for_each(|m| m.may_refuse = false);
            return Ok(count);
        };
        if since.elapsed() > HEALED_WITHIN {
            return Err(format!("the cluster does not heal: {trouble} {answer}"));
        }
        named = match (command_in(&trouble, commands), named) {
            (Some(now), Some((before, since))) if now == before => Some((before, since)),
            (now, _) => now.map(|line| (line, Instant::now())),
        };
        if let Some((line, _)) = named.take_if(|(_, since)| since.elapsed() > NAMED_FOR) {
            answer = site.try_command(&line).unwrap_or_else(|refusal| refusal);
            let note = format!("as health says, corelog {line}: {answer}");
            site.notes().fault(note);
            count += 1;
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

/// The arguments of the first command that health names for a problem, and that the step permits.
fn command_in(health: &Value, commands: Commands) -> Option<String> {
    let is_permitted = |problem: &&Value| {
        let partitions = problem["partitions"].as_array();
        let is_unchecked = |partition: &Value| partition.to_string().contains(UNCHECKED);
        commands == Commands::ForAll
            || partitions.is_some_and(|all| !all.is_empty() && all.iter().all(is_unchecked))
    };
    let problems = health["problems"].as_array()?.iter().filter(is_permitted);
    let mut lines = problems.filter_map(|p| p["command"].as_str()?.strip_prefix("corelog "));
    lines.next().map(str::to_owned)
}

#[test]
fn only_a_step_that_destroys_a_quorum_permits_a_command_for_a_checked_topic() {
    let problem = |partition: &str| {
        let command = format!("corelog cluster recover {partition}");
        serde_json::json!({"partitions": [partition], "command": command})
    };
    let health = serde_json::json!({"problems": [problem("faults-1-0"), problem("unchecked-2")]});
    let found = |commands| command_in(&health, commands).unwrap();
    assert_eq!(found(Commands::ForAll), "cluster recover faults-1-0");
    assert_eq!(found(Commands::ForUnchecked), "cluster recover unchecked-2");
    assert_eq!(command_in(&"not ready".into(), Commands::ForAll), None);
}
