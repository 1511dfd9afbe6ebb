//! Members whose journals are gone, while the rest of the data directory is there.

use std::time::Duration;

use crate::world::{Node, World};

fn lose_journals(node: &Node) {
    node.kill();
    let deleted = node.host.disk(|disk| disk.delete("/data/journal".as_ref()));
    deleted.unwrap();
}

/// Another number of cores replaces the journals, and the new ones have lost nothing. If the node
/// forgot the loss with them, its empty metadata would elect a voter that lacks the topic.
#[test]
fn a_loss_outlasts_an_interrupted_start_on_more_cores() {
    let world = World::new();
    let ([resized, lagging, whole], join) = world.cluster();
    lagging.stop();
    whole.create("orders", 1, 2);
    whole.produce("orders", 0, 100);
    whole.kill();
    lose_journals(&resized);
    let flags = format!("--join {join} --advertise-peers {}", resized.name());
    resized.start_with_cores(2, &flags);
    resized.says("waits for");
    assert_eq!(resized.journals().len(), 2);
    resized.kill();

    resized.start_with_cores(2, &flags);
    lagging.join(&join);
    world.sim.run_for(Duration::from_secs(10));
    for node in [&resized, &lagging] {
        assert!(node.unready().is_some(), "it serves without the topic");
    }
    whole.join(&join);
    resized.is_ready();
    whole.is_healthy();
    assert_eq!(resized.consume("orders", 0), 100);

    // The loss is over, so a replica that the next start doesn't find is a new one.
    resized.stop();
    resized.expect_whole_journals();
    resized.start_with_cores(2, &flags);
    resized.is_ready();
}
