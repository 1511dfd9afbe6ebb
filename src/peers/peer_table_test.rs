use super::*;

fn peer_table() -> PeerTable {
    PeerTable::new(TransportOptions { connections_max: 2, ..TransportOptions::default() })
}

fn hello(node: i32, core: u16) -> Hello {
    Hello {
        cluster: [1; 16],
        node: NodeId(node),
        incarnation: 7,
        core: CoreId(core),
        cores: 2,
        versions: 1..=1,
        class: TrafficClass::Urgent,
        process: [0; 3],
    }
}

fn liveness() -> ConnectionLiveness {
    ConnectionLiveness::new(Notify::new(), Notify::new())
}

fn queue() -> Shared<SendQueue> {
    Shared::new(SendQueue::new(1))
}

fn key(node: i32, core: u16, direction: ConnectionDirection) -> ConnectionKey {
    (NodeId(node), CoreId(core), TrafficClass::Urgent, direction)
}

#[test]
fn a_node_is_lost_with_its_last_connection() {
    let mut table = peer_table();
    let first =
        table.add_connection(&hello(1, 0), ConnectionDirection::In, liveness(), queue()).unwrap();
    assert_eq!(first.reachability, Some(PeerReachability::Connected));

    let second =
        table.add_connection(&hello(1, 0), ConnectionDirection::Out, liveness(), queue()).unwrap();
    assert_eq!(second.reachability, None);
    assert!(table.is_connected(NodeId(1)));

    assert_eq!(table.on_connection_closed(key(1, 0, ConnectionDirection::In), first.id), None);
    assert_eq!(
        table.on_connection_closed(key(1, 0, ConnectionDirection::Out), second.id),
        Some(PeerReachability::Lost)
    );
    assert_eq!(table.mark_lost_if_disconnected(NodeId(1)), None);
    assert_eq!(table.mark_lost_if_disconnected(NodeId(2)), Some(PeerReachability::Lost));
}

#[test]
fn a_newer_connection_replaces_the_older_one() {
    let mut table = peer_table();
    let older =
        table.add_connection(&hello(1, 0), ConnectionDirection::In, liveness(), queue()).unwrap();
    let newer =
        table.add_connection(&hello(1, 0), ConnectionDirection::In, liveness(), queue()).unwrap();
    assert!(older.replaced.is_none() && newer.replaced.is_some());

    assert_eq!(table.on_connection_closed(key(1, 0, ConnectionDirection::In), older.id), None);
    assert_eq!(
        table.on_connection_closed(key(1, 0, ConnectionDirection::In), newer.id),
        Some(PeerReachability::Lost)
    );
}

#[test]
fn a_new_process_ends_what_an_older_one_has_left() {
    let mut table = peer_table();
    let hello_from = |core, process| Hello { process: [process; 3], ..hello(1, core) };
    let first = table
        .add_connection(&hello_from(0, 1), ConnectionDirection::Out, liveness(), queue())
        .unwrap();
    table.add_connection(&hello_from(1, 1), ConnectionDirection::In, liveness(), queue()).unwrap();

    assert!(table.remove_stale_connections(&hello_from(0, 1)).is_empty());
    assert!(table.remove_stale_connections(&hello_from(0, 0)).is_empty(), "no process id");

    assert_eq!(table.remove_stale_connections(&hello_from(0, 2)).len(), 2);
    assert_eq!(table.mark_lost_if_disconnected(NodeId(1)), Some(PeerReachability::Lost));
    assert_eq!(table.on_connection_closed(key(1, 0, ConnectionDirection::Out), first.id), None);

    let restarted = table
        .add_connection(&hello_from(0, 2), ConnectionDirection::In, liveness(), queue())
        .unwrap();
    assert_eq!(restarted.reachability, Some(PeerReachability::Connected));
}

#[test]
fn only_what_others_make_counts_against_the_bound() {
    let mut table = peer_table();
    let first =
        table.add_connection(&hello(1, 0), ConnectionDirection::In, liveness(), queue()).unwrap();
    assert!(
        table.add_connection(&hello(1, 1), ConnectionDirection::In, liveness(), queue()).is_ok()
    );
    assert!(
        table.add_connection(&hello(2, 0), ConnectionDirection::Out, liveness(), queue()).is_ok()
    );

    let refused = table.add_connection(&hello(2, 0), ConnectionDirection::In, liveness(), queue());
    assert!(matches!(refused, Err(PeerRefusal::TooManyConnections)));
    assert!(
        table.add_connection(&hello(1, 0), ConnectionDirection::In, liveness(), queue()).is_ok(),
        "it replaces one"
    );

    table.on_connection_closed(key(1, 0, ConnectionDirection::In), first.id);
    assert!(
        table.add_connection(&hello(2, 0), ConnectionDirection::In, liveness(), queue()).is_err(),
        "that one had gone before"
    );

    table.is_closed = true;
    assert!(
        table.add_connection(&hello(1, 0), ConnectionDirection::Out, liveness(), queue()).is_err()
    );
}
