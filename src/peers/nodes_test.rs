use super::*;

fn nodes/*>peer_table*/() -> Nodes {
    Nodes::new(Options {
        connections_max: 2,
        ..Options::default()
    })
}

fn hello(node: i32, core: u16) -> Hello {
    Hello {
        cluster: [1; 16],
        node: NodeId(node),
        incarnation: 7,
        core: CoreId(core),
        cores: 2,
        versions: 1..=1,
        lane: Lane::Urgent,
        process: [0; 3],
    }
}

fn pulse/*>liveness*/() -> Pulse {
    Pulse::new(Notify::new(), Notify::new())
}

fn key(node: i32, core: u16, direction: Way) -> Key {
    (NodeId(node), CoreId(core), Lane::Urgent, direction)
}

#[test]
fn a_node_is_lost_with_its_last_connection() {
    let mut table = nodes();
    let first = table.up(&hello(1, 0), Way::In, pulse()).unwrap();
    assert_eq!(first.reach, Some(Reach::Connected));
    let second = table.up(&hello(1, 0), Way::Out, pulse()).unwrap();
    assert_eq!(second.reach, None);
    assert!(table.is_up(NodeId(1)));
    assert_eq!(table.down(key(1, 0, Way::In), first.id), None);
    assert_eq!(
        table.down(key(1, 0, Way::Out), second.id),
        Some(Reach::Lost)
    );
    assert_eq!(table.missed(NodeId(1)), None);
    assert_eq!(table.missed(NodeId(2)), Some(Reach::Lost));
}

#[test]
fn a_newer_connection_replaces_the_older_one() {
    let mut table = nodes();
    let older = table.up(&hello(1, 0), Way::In, pulse()).unwrap();
    let newer = table.up(&hello(1, 0), Way::In, pulse()).unwrap();
    assert!(older.replaced.is_none() && newer.replaced.is_some());
    assert_eq!(table.down(key(1, 0, Way::In), older.id), None);
    assert_eq!(table.down(key(1, 0, Way::In), newer.id), Some(Reach::Lost));
}

#[test]
fn a_new_process_ends_what_an_older_one_has_left() {
    let mut table = nodes();
    let hello_from = |core, process| Hello {
        process: [process; 3],
        ..hello(1, core)
    };
    let first = table.up(&hello_from(0, 1), Way::Out, pulse()).unwrap();
    table.up(&hello_from(1, 1), Way::In, pulse()).unwrap();
    assert!(table.outlived(&hello_from(0, 1)).is_empty());
    assert!(table.outlived(&hello_from(0, 0)).is_empty(), "no process id");
    assert_eq!(table.outlived(&hello_from(0, 2)).len(), 2);
    assert_eq!(table.missed(NodeId(1)), Some(Reach::Lost));
    assert_eq!(table.down(key(1, 0, Way::Out), first.id), None);
    let restarted = table.up(&hello_from(0, 2), Way::In, pulse()).unwrap();
    assert_eq!(restarted.reach, Some(Reach::Connected));
}

#[test]
fn only_what_others_make_counts_against_the_bound() {
    let mut table = nodes();
    let first = table.up(&hello(1, 0), Way::In, pulse()).unwrap();
    assert!(table.up(&hello(1, 1), Way::In, pulse()).is_ok());
    assert!(table.up(&hello(2, 0), Way::Out, pulse()).is_ok());
    let refused = table.up(&hello(2, 0), Way::In, pulse());
    assert!(matches!(refused, Err(Refusal::Full)));
    assert!(
        table.up(&hello(1, 0), Way::In, pulse()).is_ok(),
        "it replaces one"
    );
    table.down(key(1, 0, Way::In), first.id);
    assert!(
        table.up(&hello(2, 0), Way::In, pulse()).is_err(),
        "that one had gone before"
    );
    table.closed = true;
    assert!(table.up(&hello(1, 0), Way::Out, pulse()).is_err());
}
