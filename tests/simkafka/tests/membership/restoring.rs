//! Members that are started from an older data directory.

use std::time::Duration;

use corelog_base::OffsetNumbering;
use corelog_sim::DiskSnapshot;
use corelog_simkafka::OperatorCommand;

use crate::world::{Node, World};

const OUTDATED: &str = "the data directory is older than what the other nodes have received";

/// Three nodes, whose only partition has 100 records.
fn three(world: &World) -> ([Node; 3], String) {
    let (nodes, join) = world.cluster();
    nodes[0].create("orders", 1, 3);
    nodes[0].produce("orders", 0, 100);
    nodes[0].is_healthy();
    (nodes, join)
}

#[test]
fn a_restored_node_makes_no_quorum_with_one_that_lags() {
    let world = World::new();
    let ([restored, lagging, whole], join) = three(&world);
    restored.stop();
    let old = restored.backup();
    restored.join(&join);
    restored.is_ready();
    whole.is_healthy();

    lagging.stop();
    whole.produce("orders", 0, 100);
    whole.stop();

    restored.put_data(&old);
    lagging.join(&join);
    // A restart doesn't make it forget that.
    for _ in 0..2 {
        restored.kill();
        restored.join(&join);
        restored.says(OUTDATED);
    }
    restored.says(&format!("waits for {}", whole.name()));
    assert!(restored.unready_reason().is_some() && lagging.unready_reason().is_some());

    whole.join(&join);
    restored.is_ready();
    whole.is_healthy();
    assert_eq!(whole.consume("orders", 0), 200);

    // It is repaired, and counts again.
    whole.kill();
    restored.stop();
    restored.join(&join);
    restored.is_ready();
    restored.produce("orders", 0, 100);
    assert_eq!(restored.consume("orders", 0), 300);
}

#[test]
fn a_node_that_is_found_outdated_while_it_runs_starts_again() {
    let world = World::new();
    let ([a, b, witness], join) = world.cluster();
    b.stop();
    a.stop();
    let old = a.backup();

    a.join(&join);
    a.is_ready();
    a.stop();
    witness.stop();

    a.put_data(&old);
    b.join(&join);
    a.join(&join);
    a.is_ready();

    witness.join(&join);
    a.says("the node restarts");
    a.says(OUTDATED);
}

#[test]
fn a_replica_keeps_what_an_unnoticed_backup_has_voted_away() {
    for seed in 0..4 {
        let world = World::with_seed(seed);
        let ([restored, lagging, whole], join) = three(&world);
        [&restored, &lagging, &whole].into_iter().for_each(|node| node.kill());
        let old = restored.backup();

        // Both histories go on from the same term, with batches of the same size.
        for other in [&whole, &lagging] {
            restored.put_data(&old);
            restored.join(&join);
            other.join(&join);
            other.produce("orders", 0, 20);
            world.sim.run_for(Duration::from_secs(3));
            whole.kill();
        }

        // Without this file, the last witness of the backup is gone.
        whole.host.disk(|disk| disk.delete("/data/age".as_ref())).unwrap();
        whole.join(&join);
        // The history with the higher term may win an election. Then the other one refuses it.
        let refusal = |node: &Node| node.has_said("keeps its log, and refuses its leader");
        whole.until(|| refusal(&whole).or_else(|| refusal(&lagging)));
    }
}

#[test]
fn a_cluster_that_is_restored_as_a_whole_goes_on() {
    let world = World::new();
    let (nodes, join) = three(&world);
    nodes.iter().for_each(Node::stop);
    let backups = nodes.each_ref().map(Node::backup);

    nodes.iter().for_each(|node| node.join(&join));
    nodes.iter().for_each(Node::is_ready);
    nodes[0].produce("orders", 0, 100);

    for (node, old) in nodes.iter().zip(&backups) {
        node.put_data(old);
        node.join(&join);
    }
    nodes.iter().for_each(Node::is_ready);
    nodes[0].is_healthy();
    assert_eq!(nodes[0].consume("orders", 0), 100);
}

/// Returns three nodes, and a snapshot from when the first was a single node.
fn grown(world: &World) -> ([Node; 3], DiskSnapshot) {
    let ([first, b, c], _) = world.nodes();
    first.start_alone();
    first.create("orders", 1, 1);
    first.produce("orders", 0, 20);
    first.stop();
    let old = first.backup();

    first.start_alone();
    first.produce("orders", 0, 200);
    for node in [&b, &c] {
        node.join(&first.name());
        node.is_ready();
    }

    b.command(|| OperatorCommand::SetReplicas(vec!["orders".into()], 3));
    b.create("later", 1, 3);
    b.produce("later", 0, 7);
    world.sim.run_for(Duration::from_secs(10));
    b.is_healthy();
    ([first, b, c], old)
}

/// A single node was copied, has grown to three, and runs on that copy again. The others can't
/// reach it yet.
fn forked(world: &World) -> [Node; 3] {
    let ([first, b, c], old) = grown(world);
    first.put_data(&old);
    for node in [&b, &c] {
        node.host.pause(Duration::from_secs(5));
    }
    first.start_alone();

    // At the same index and in the same term as the 200 records, and under the same ids as `later`.
    first.produce("orders", 0, 5);
    first.create("audit", 12, 1);
    first.produce("audit", 0, 5);
    [first, b, c]
}

#[test]
fn a_backup_from_before_the_cluster_grew_serves_nobody_beside_running_members() {
    let world = World::new();
    let ([first, b, c], old) = grown(&world);
    first.put_data(&old.copied());
    for node in [&b, &c] {
        node.host.pause(Duration::from_millis(500));
    }

    first.start_alone();
    first.until(|| {
        assert!(!first.is_serving());
        first.has_said("the node restarts")
    });
}

#[test]
fn a_backup_that_is_killed_while_it_waits_for_members_waits_again() {
    let world = World::new();
    let ([first, b, c], old) = grown(&world);
    first.put_data(&old.copied());
    for node in [&b, &c] {
        node.host.pause(Duration::from_secs(2));
    }

    first.start_alone();
    world.sim.run_for(Duration::from_millis(1500));
    assert!(!first.is_serving());
    first.kill();

    first.start_alone();
    first.until(|| {
        assert!(!first.is_serving());
        first.has_said("the node restarts")
    });
}

#[test]
fn a_single_node_that_is_restored_after_it_has_grown_is_rebuilt_and_keeps_its_logs() {
    let world = World::new();
    let [first, b, c] = forked(&world);
    first.says(OUTDATED);

    first.kill();
    first.start_alone();
    first.is_ready();
    b.is_healthy();
    world.sim.run_for(Duration::from_secs(40));

    c.stop();
    assert_eq!(first.consume("orders", 0), 220);
    first.produce("later", 0, 1);
    assert_eq!(first.consume("later", 0), 8);

    let is_kept = |path: &str| {
        path.contains(".kept/") && path.ends_with(".log") && !path.contains("-000000000001/")
    };
    let files = first.host.disk(|disk| disk.files()).into_iter();
    let kept: u64 =
        files.filter(|(path, _)| is_kept(&path.to_string_lossy())).map(|(_, bytes)| bytes).sum();
    assert!(kept >= 30_000, "{kept} bytes of 30 records are kept");

    let health = b.run(async |client| client.health().await);
    assert!(health.warnings.iter().any(|found| found.kind == "kept_log"), "{health:?}");
}

#[test]
fn a_removed_node_says_to_keep_a_directory_with_unconfirmed_records() {
    let world = World::new();
    let [first, b, _c] = forked(&world);
    first.says(OUTDATED);
    b.is_healthy();

    b.command(|| OperatorCommand::SetReplicas(vec!["orders".into(), "later".into()], 2));
    b.remove(first.id());
    first.exits(0, "Keep /data");

    first.start_alone();
    first.exits(2, "Keep /data");
}

#[test]
fn a_restored_single_node_waits_for_log_recover_if_the_others_are_gone() {
    let world = World::new();
    let [first, b, c] = forked(&world);
    first.says("the node restarts");
    b.kill();
    c.kill();

    for _ in 0..2 {
        first.kill();
        first.start_alone();
        world.sim.run_for(Duration::from_secs(20));
        assert!(first.unready_reason().is_some());
    }

    first.kill();
    first.wait_for(first.recover(Some(vec![2, 3]), OffsetNumbering::Jump)).unwrap().unwrap();
    first.start_alone();
    first.is_ready();
    assert_eq!(first.consume("orders", 0), 25);
}

#[test]
fn a_backup_from_before_a_recovery_takes_no_writes() {
    let world = World::new();
    let ([first, lost, new], _) = world.nodes();
    first.start_alone();
    first.create("orders", 1, 1);
    let old = first.backup();

    lost.join(&first.name());
    lost.is_ready();
    lost.kill();
    first.kill();

    first.wait_for(first.recover(Some(vec![2]), OffsetNumbering::Jump)).unwrap().unwrap();
    first.start_alone();
    new.join(&first.name());
    new.is_ready();

    first.put_data(&old);
    first.start_alone();
    first.is_unready("a backup from before `corelog log recover`");
    world.sim.run_for(Duration::from_secs(1));
    assert!(!first.send("orders", 0, 1));
}

#[test]
fn a_restored_node_of_five_is_repaired_while_another_one_is_dead() {
    let world = World::new();
    let ([a, b, _c, restored, dead], join) = world.cluster();
    a.create("orders", 1, 5);
    let old = restored.backup();
    a.produce("orders", 0, 100);
    world.sim.run_for(Duration::from_secs(12));

    dead.kill();
    restored.put_data(&old);
    restored.join(&join);
    restored.says(OUTDATED);
    restored.is_ready();

    b.kill();
    restored.produce("orders", 0, 1);
    assert_eq!(restored.consume("orders", 0), 101);
}

#[test]
fn a_start_takes_the_members_from_the_log_if_their_list_could_not_be_written() {
    let world = World::new();
    let ([first, b, c], _) = world.nodes();

    let voters = || first.read_json("member.json").unwrap()["voters"].as_array().unwrap().len();
    let restart_with_room = |listed: usize, members: usize| {
        world.sim.run_for(Duration::from_secs(5));
        first.kill();
        assert_eq!(voters(), listed);
        first.host.disk(|disk| disk.faults.capacity_bytes = None);
        first.start_alone();
        first.is_ready();
        first.until(|| (voters() == members).then_some(()));
    };

    let fill = || {
        world.sim.run_for(Duration::from_secs(3));
        first.host.disk(|disk| disk.faults.capacity_bytes = Some(1));
    };

    first.start_alone();
    first.is_ready();
    fill();
    for node in [&b, &c] {
        node.join(&first.name());
        node.is_ready();
    }
    restart_with_room(1, 3);

    fill();
    for node in [&c, &b] {
        first.remove(node.id());
        node.until(|| (!node.is_running()).then_some(()));
    }
    restart_with_room(3, 1);
}

/// This is a limit, which `docs/internals/failures.md` states. The restored node gives a replica id
/// to a second node, and the first owner of that id can't tell this from its removal.
#[test]
fn a_member_that_a_restored_single_node_has_replaced_stops_and_keeps_its_records() {
    let world = World::new();
    let [restored] = world.grown();
    let old = restored.backup();

    let ([member, newcomer], _) = world.nodes();
    member.join(&format!("{} --node-id 7", restored.name()));
    member.is_ready();
    restored.create("orders", 1, 2);
    restored.produce("orders", 0, 100);

    let side = [member.host.index()];
    let hosts = newcomer.host.index() + 1;
    world.sim.links(|links| links.split(hosts, &side));
    restored.put_data(&old);
    restored.start_alone();
    newcomer.join(&restored.name());
    newcomer.is_ready();

    // Its directory's counter passes the value that the member has heard.
    world.sim.run_for(Duration::from_secs(30));
    world.sim.links(|links| links.heal());
    member.exits(0, "node 7 was removed");

    assert_ne!(member.host.disk(|disk| disk.find_bytes(&[7; 1000])), []);
}
