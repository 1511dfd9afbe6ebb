//! A node with many cores fits its default budgets into the machine's memory.

use crate::world::World;

#[test]
fn a_node_with_128_cores_and_64_gib_starts_without_settings() {
    let world = World::new();
    let node = world.node();

    // The journals are small only to spare the simulated disk, which is in memory.
    let mut log = corelog_log::LogOptions::default();
    (log.journal.file_bytes, log.journal.prewrite_bytes) = (1 << 20, 64 << 10);
    node.serve("--cores 128", log);

    node.says("kafka.memory_bytes=155MiB, log.unsettled_bytes=116MiB");
    node.is_ready();
    node.create("t", 1, 1);
    node.produce("t", 0, 3);
    assert_eq!(node.consume("t", 0), 3);
}
