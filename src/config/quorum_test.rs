use super::*;

const THREE: &str = "controller.quorum.voters=1@a:9093,2@b:9093,3@c:9093";
const COMBINED: &str = "process.roles=broker,controller";
const LISTENERS: &str = "listeners=PLAINTEXT://:9092,CONTROLLER://:9093";

/// Translates `lines` for node 2 on a machine with four CPUs. Lines with a corelog name are applied
/// as its settings.
fn outcome(lines: &[&str], directory: &StoredMembership) -> QuorumTranslation {
    let mut kafka = BTreeMap::new();
    let mut settings = NodeSettings { node_id: Some(NodeId(2)), ..NodeSettings::default() };
    for (name, value) in lines.iter().map(|line| line.split_once('=').unwrap()) {
        if NodeSettings::is_known_key(name) {
            settings.set(name, value).unwrap()
        } else {
            drop(kafka.insert(name.to_owned(), value.to_owned()))
        }
    }

    translate_quorum(&kafka, &settings, directory, 4)
}

/// Asserts the derived `settings`. `expected_message` is a part of the refusal or of the last
/// notice, and is empty if there is neither.
#[track_caller]
fn check_in(directory: &StoredMembership, lines: &[&str], settings: &str, expected_message: &str) {
    let translation = outcome(lines, directory);
    let set = translation.settings.iter().map(|(k, v)| format!("{k}={v}"));
    assert_eq!(set.collect::<Vec<_>>().join(" "), settings);

    let refusal = translation.refusal.map(|reason| format!("refused: {reason}"));
    let message = refusal.or(translation.notices.last().cloned()).unwrap_or_default();
    assert!(message.contains(expected_message), "{message}");
    assert_eq!(message.is_empty(), expected_message.is_empty(), "{message}");
}

#[track_caller]
fn check(lines: &[&str], settings: &str, expected_message: &str) {
    check_in(&StoredMembership::Empty, lines, settings, expected_message);
}

#[test]
fn controllers_that_are_brokers_form_a_cluster() {
    let join = "join=a:9093,b:9093,c:9093";
    let derived = format!("{join} peers.advertise=b:9093 peers.listen=:9093");
    check(&[THREE, COMBINED, LISTENERS], &derived, "stands for --join");

    let named = format!("{join} peers.advertise=b:9093");
    check(&[THREE], &named, "stands for --join");

    let servers = "controller.quorum.bootstrap.servers=C:9093, b:9093,a:9093";
    let advertised = "advertised.listeners=CONTROLLER://b:9093";
    check(&[servers, COMBINED, LISTENERS, advertised], &derived, "stands for");

    // The start finds this node by the addresses of its machine.
    let unnamed = format!("{join} peers.listen=:9093");
    check(&[servers, COMBINED, LISTENERS], &unnamed, "stands for");

    let local = "controller.quorum.bootstrap.servers=localhost:9093,localhost:19093";
    let on_loopback = "join=localhost:9093,localhost:19093 peers.advertise=localhost:9093";
    check(&[local, COMBINED, LISTENERS], on_loopback, "stands for");
}

#[test]
fn own_settings_count_more() {
    check(&[THREE, COMBINED, "join=x:9292"], "", "");
    check(&["zookeeper.connect=z:2181", "join=x:9292"], "", "");
    let named = "join=a:9093,b:9093,c:9093 peers.advertise=b:9093";
    let elsewhere = "peers.listen=127.0.0.1:7";
    check(&[THREE, LISTENERS, elsewhere], named, "at b:9093");
}

#[test]
fn a_single_node_starts_without_a_word() {
    for only in [
        "controller.quorum.voters=2@broker:29093",
        "controller.quorum.voters=2@0.0.0.0:9093,",
        "controller.quorum.voters=",
        "controller.quorum.bootstrap.servers=localhost:9093",
        "controller.quorum.bootstrap.servers=b:9093",
    ] {
        let advertised = "advertised.listeners=PLAINTEXT://b:9092";
        check(&[only, COMBINED, LISTENERS, advertised], "", "");
    }
}

#[test]
fn a_node_that_cannot_know_the_other_brokers_is_refused() {
    let advertised = "kafka.advertise=IN://localhost:1,OUT://b:2";
    let line = "--join b:9292,HOST2:9292,HOST3:9292";
    check(&["zookeeper.connect=z:2181", advertised], "", line);

    let alone = "refused: this node would be a cluster of its own";
    check(&["zookeeper.connect=z:2181", "process.roles=broker"], "", alone);
    check(&["zookeeper.connect=z:2181", THREE], "", alone);
    let one_voter = "controller.quorum.voters=1@a:9093";
    check(&[one_voter, "process.roles=broker"], "", alone);
    let first = "controller.quorum.bootstrap.servers=a:9093";
    check(&[first, COMBINED, LISTENERS], "", alone);

    let refused = "refused: this node is none of these controllers";
    let servers = "controller.quorum.bootstrap.servers=a:9093,c:9093";
    check(&[servers, "process.roles=broker"], "", refused);
    check(&[THREE, COMBINED, "node_id=4"], "", refused);

    let malformed = "controller.quorum.voters=1@a,2@b";
    check(&[malformed], "", "refused: it stands for --join, which must be a");
}

#[test]
fn a_directory_with_data_keeps_its_cluster() {
    let member =
        |name: &str, is_alone| StoredMembership::Member { name: name.parse().ok(), is_alone };
    let file = [THREE, COMBINED, LISTENERS];

    let alone = member("", true);
    check_in(&alone, &file, "", "--join a:9093,b:9093,c:9093");
    check_in(&alone, &[THREE, "process.roles=broker"], "", "stays alone");
    check_in(&alone, &["controller.quorum.voters=2@a,1@b"], "", "alone");
    check_in(&alone, &["controller.quorum.voters=2@b:9093"], "", "");

    let listens = "peers.advertise=b:9093 peers.listen=:9093";
    check_in(&member("b:9093", false), &file, listens, "");
    check_in(&member("b:9292", false), &file, "", "");
    check_in(&member("b:9292", false), &["zookeeper.connect=z:1"], "", "");
}

#[test]
fn the_ports_of_the_cores_fit_between_the_listeners() {
    let named = "join=a:9093,b:9093,c:9093 peers.advertise=b:9093";
    let near = "kafka.listen=IN://:9092,OUT://:9095";
    check(&[THREE, near], &format!("{named} cores=2"), "2 of 4 cores");
    check(&[THREE, near, "cores=4"], named, "Start with --cores 2");
    let one_machine = "controller.quorum.voters=2@a:9093,3@a:9099";
    let one_core = "join=a:9093,a:9099 peers.advertise=a:9093 cores=1";
    check(&[one_machine], one_core, "1 of 4 cores");
}
