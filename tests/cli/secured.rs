//! Nodes that are secured by `corelog security`, from their start or while they run.

use std::sync::atomic::{AtomicBool, Ordering};

use corelog_faults::ClusterSecurity;

use super::failover::{Writer, until_healthy};
use super::formation::{Node, cluster, nodes};
use super::until::{WAIT_MAX, poll_until, until_output, until_success};
use super::*;

pub(super) const CREATE: [&str; 6] = ["topic", "create", "orders", "-p", "3", "--if-not-exists"];

/// A command on the machine that has this security directory.
pub(super) fn run_at(dir: &Path, brokers: &str, arguments: &[&str]) -> CommandOutput {
    let mut command = corelog_with_timeout();
    command.args(arguments).env("CORELOG_SECURITY__DIR", dir);
    output_of(command.env("CORELOG_BOOTSTRAP", brokers))
}

pub(super) fn security(dir: &Path, arguments: &[&str]) -> CommandOutput {
    run_at(dir, "", &[&["security"], arguments].concat())
}

/// Repeats something until it succeeds. Gives what it has printed.
#[track_caller]
pub(super) fn until_done(command: impl Fn() -> CommandOutput) -> String {
    poll_until("success", WAIT_MAX, command, |(code, ..)| *code == 0).1
}

/// What all nodes say under this key, once all answer.
#[track_caller]
pub(super) fn of_each(dir: &Path, key: &str) -> Vec<Value> {
    let status = until_done(|| security(dir, &["status", "--format", "json"]));
    let status: Value = serde_json::from_str(&status).unwrap();
    status["nodes"].as_array().unwrap().iter().map(|node| node[key].clone()).collect()
}

pub(super) fn start_secured(node: &mut Node, join: &str, (key, value): (&str, String)) {
    node.join_with(join, &["--set", &format!("{key}={value}")]);
}

#[track_caller]
pub(super) fn is_refused(node: &mut Node, words: &str, code: i32) {
    node.says(words);
    assert_eq!(node.ends(), Some(code), "{words}");
}

#[test]
fn three_nodes_form_a_secure_cluster_and_outlive_the_first_machine() {
    let keys = scratch_dir();
    let (mut nodes, join) = nodes(3);
    let secured = ClusterSecurity::init(BINARY, keys.path());

    // It waits for the node that has the authority, and is killed meanwhile.
    start_secured(&mut nodes[1], &join, secured.setting(1));
    nodes[1].says("waits for a node that accepts its token");
    nodes[1].kill();

    for (index, node) in nodes.iter_mut().enumerate() {
        start_secured(node, &join, secured.setting(index));
    }
    nodes.iter().for_each(Node::is_ready);
    assert_eq!(of_each(keys.path(), "stage"), ["require"; 3]);

    until_done(|| run_at(keys.path(), &nodes[1].kafka(), &CREATE));
    let stranger = run_at(Path::new("off"), &nodes[1].kafka(), &["topic", "list"]);
    assert!(stranger.0 != 0 && !stranger.1.contains("orders"), "{stranger:?}");

    // It had no client without a login, so nothing is opened for one.
    let (code, out, _) = security(keys.path(), &["enable"]);
    assert!(code == 0 && !out.contains("ANONYMOUS"), "{out}");

    // A restart needs no token. As after a kill just behind the first write, it has only the
    // authority's key.
    nodes[2].kill();
    let kept = nodes[2].data().join("security");
    let data = nodes[2].data().to_str().unwrap();
    let (_, _, error) = run_at(&kept, "", &["log", "recover", data, "--lost", "1,2"]);
    assert!(error.contains("it is a member of this cluster"), "{error}");

    for name in ["authority.pem", "node.pem"] {
        fs::remove_file(kept.join(name)).unwrap();
    }
    nodes[2].join(&join);
    nodes[2].is_ready();

    nodes[0].kill();
    // Commands on a machine that has joined log in by its node's key.
    let listed = until_done(|| run_at(&kept, &nodes[2].kafka(), &["topic", "list"]));
    assert!(listed.contains("orders"), "{listed}");

    let mut fourth = Node::new();
    let file = keys.path().join("token");
    fs::write(&file, security(&kept, &["token"]).1).unwrap();
    fourth.join_with(&nodes[1].name(), &["--token-file", file.to_str().unwrap()]);
    fourth.is_ready();

    let (code, out, error) = security(&kept, &["status"]);
    assert_eq!(code, 4, "{out}{error}");
    assert!(out.contains("require") && error.contains("node 1 at"), "{out}{error}");

    // Nobody takes a secure node for an open one.
    nodes[0].join_with(&join, &["--set", "security.dir=off", "--insecure"]);
    is_refused(&mut nodes[0], "finds no security directory", 2);

    // It comes back with another data directory, which its next certificate names.
    nodes[0].lose_data();
    start_secured(&mut nodes[0], &join, secured.setting(0));
    nodes[0].is_ready();
    assert_eq!(nodes[0].identity().1, 1);

    let id = fourth.identity().1.to_string();
    until_done(|| run_at(keys.path(), &nodes[1].kafka(), &["cluster", "remove", &id]));
    is_refused(&mut fourth, "was removed from cluster", 0);
    assert!(!fourth.has("security/authority.key") && !fourth.has("security/node.pem"));
}

#[test]
fn a_repeatable_init_creates_an_authority_and_refuses_one_without_its_key() {
    let keys = scratch_dir();
    let init = || security(keys.path(), &["init", "--if-not-exists"]);
    assert_eq!(init().0, 0);

    fs::remove_file(keys.path().join("authority.key")).unwrap();
    let (code, _, error) = init();
    assert!(code == 1 && error.contains("has an authority already"), "{error}");
}

#[test]
fn a_machine_without_a_good_token_is_told_why_and_gets_nothing() {
    let keys = scratch_dir();
    let other_keys = scratch_dir();
    let secured = ClusterSecurity::init(BINARY, keys.path());

    let before = fs::read(keys.path().join("authority.key")).unwrap();
    let (code, _, error) = security(keys.path(), &["init"]);
    assert!(code == 1 && error.contains("has an authority already"), "{error}");
    assert_eq!(security(keys.path(), &["init", "--if-not-exists"]).0, 0);
    assert!(fs::read(keys.path().join("authority.key")).unwrap() == before);

    let brief = security(keys.path(), &["token", "--valid-for", "1s"]).1;
    let mut first = Node::new();
    let mut second = Node::new();
    let name = first.name();
    // It listens for 2.5 s before it forms a cluster, so the brief token has expired by then.
    start_secured(&mut first, &name, secured.setting(0));
    first.is_ready();

    let foreign = ClusterSecurity::init(BINARY, other_keys.path());
    let cut = &secured.token()[..60];
    for (token, words, code) in [
        (brief.trim(), "the token expired at", 1),
        (foreign.token(), "the token is for another cluster's authority", 1),
        (cut, "the token was altered or cut short", 2),
    ] {
        second.join_with(&name, &["--token", token]);
        is_refused(&mut second, words, code);
        assert!(!second.has("security/authority.key"));
    }

    start_secured(&mut second, &name, secured.setting(0));
    is_refused(&mut second, "is in use by another process", 1);

    start_secured(&mut second, &name, foreign.setting(0));
    is_refused(&mut second, "different authorities", 1);

    second.join_with(&name, &["--set", "security.dir=off"]);
    is_refused(&mut second, "one node requires TLS", 1);

    let third = Node::new();
    let data = scratch_dir();
    let serve = ServeCommand::new(BINARY).data(data.path()).join(&name, &third.name());
    let _third =
        serve.with(|command| command.env("CORELOG_SECURITY__TOKEN", secured.token())).start();
    assert_eq!(of_each(keys.path(), "node"), [1, 2]);
}

#[test]
#[ignore = "needs an idle machine: `just test-timed` runs it"]
fn certificates_renew_themselves() {
    let keys = scratch_dir();
    let (mut nodes, join) = nodes(2);
    let secured = ClusterSecurity::init(BINARY, keys.path());
    for (index, node) in nodes.iter_mut().enumerate() {
        let (key, value) = secured.setting(index);
        let setting = format!("{key}={value}");
        node.join_with(&join, &["-s", &setting, "-s", "security.certificate_seconds=8"]);
    }
    nodes.iter().for_each(Node::is_ready);

    let first = of_each(keys.path(), "certificate_expires_ms");
    // After three renewals, the certificates with which the nodes have connected have expired.
    for node in &nodes {
        (0..3).for_each(|_| drop(node.says("renewed this node's certificate")));
    }
    let later = of_each(keys.path(), "certificate_expires_ms");
    assert!(first.iter().zip(&later).all(|(a, b)| a.as_i64() < b.as_i64()));

    // A cluster of two needs both, and the command needs the listener's renewed certificate.
    nodes[1].kill();
    nodes[1].join(&join);
    nodes[1].is_ready();
    until_done(|| run_at(keys.path(), &nodes[0].kafka(), &CREATE));
}

/// Restarts each node with its certificate, and takes all through the stages.
fn turn_on(nodes: &mut [Node], join: &str, keys: &Path) {
    let secured = ClusterSecurity::init(BINARY, keys);
    for (index, node) in nodes.iter_mut().enumerate() {
        stop_in_turn(node);
        start_secured(node, join, secured.setting(index));
        node.is_ready();
        if index == 0 {
            let (code, _, error) = security(keys, &["enable"]);
            assert!(code == 1 && error.contains("start it with --token"), "{error}");
        }
    }
    assert_eq!(of_each(keys, "stage"), ["off"; 3]);

    let mut interrupted = Command::new(BINARY);
    interrupted.args(["security", "enable", "--dir"]).arg(keys);
    let mut interrupted = ChildGuard::spawn(interrupted.stdout(Stdio::null()));
    nodes[2].says("TLS between nodes is at a new stage");
    interrupted.kill_and_wait();

    let (code, out, error) = security(keys, &["enable"]);
    assert!(code == 0 && out.contains("All nodes require TLS"), "{out}{error}");
    assert_eq!(of_each(keys, "stage"), ["require"; 3]);
    assert_eq!(of_each(keys, "plain_connections"), [0; 3]);
}

/// Restarts each node with a second listener, which has TLS and logins. Gives the address of the
/// last one.
fn add_listeners(nodes: &mut [Node], join: &str, keys: &Path) -> String {
    let mut secure = String::new();
    for (index, node) in nodes.iter_mut().enumerate() {
        stop_in_turn(node);

        secure = free_address();
        let listen = format!("kafka.listen=PLAINTEXT://{},SASL_SSL://{secure}", node.kafka());
        let mut more = vec!["--insecure", "--set", &listen];
        if index == 0 {
            more.extend(["--security-dir", keys.to_str().unwrap()]);
        }

        node.join_with(join, &more);
        node.is_ready();
    }

    assert_eq!(of_each(keys, "stage"), ["require"; 3], "the stage is kept");
    secure
}

fn stop_in_turn(node: &mut Node) {
    let id = node.identity().1.to_string();
    until_success(&node.kafka(), &["cluster", "may-stop", &id]);
    node.stop();
}

#[test]
fn a_running_cluster_turns_security_on_under_a_producer() {
    let keys = scratch_dir();
    let (mut nodes, join, brokers) = cluster(3);
    until_success(&brokers, &CREATE);

    let is_done = AtomicBool::new(false);
    let (written, secure) = std::thread::scope(|scope| {
        let writing = scope.spawn(|| {
            let mut writer = Writer::start(&brokers);
            while !is_done.load(Ordering::Relaxed) {
                writer.write();
            }
            writer.end()
        });

        let turned = scope
            .spawn(|| {
                turn_on(&mut nodes, &join, keys.path());
                add_listeners(&mut nodes, &join, keys.path())
            })
            .join();
        // Stop the writer before unwrapping the result. Otherwise a failure would leave the scope
        // waiting for it forever.
        is_done.store(true, Ordering::Relaxed);
        (writing.join().unwrap(), turned.unwrap())
    });

    until_healthy(&brokers);
    let read = until_success(&brokers, &["consume", "orders", "-e", "-f", "%v\\n"]);
    let mut read: Vec<usize> = read.lines().map(|line| line[1..].parse().unwrap()).collect();
    read.sort_unstable();
    assert!(read.iter().copied().eq(0..written), "{} of {written}", read.len());

    // The ACLs can be seen, and without them the old listener is closed.
    let listed = until_done(|| run_at(keys.path(), &secure, &["acl", "list"]));
    assert!(listed.contains("ANONYMOUS"), "{listed}");

    until_done(|| run_at(keys.path(), &secure, &["acl", "revoke", "ANONYMOUS", "--all"]));
    until_output(&brokers, &["topic", "describe", "orders"], |(code, ..)| *code == 1);

    let (code, out, _) = security(keys.path(), &["enable"]);
    assert!(code == 0 && !out.contains("ANONYMOUS"), "they don't come back: {out}");
}

#[test]
fn a_list_with_commas_is_never_one_name_in_silence() {
    let keys = scratch_dir();
    let secured = ClusterSecurity::init(BINARY, keys.path());
    let mut node = Node::new();
    let name = node.name();
    start_secured(&mut node, &name, secured.setting(0));
    node.is_ready();

    let run = |line: &str| run_at(keys.path(), &node.kafka(), &Vec::from_iter(line.split(' ')));
    let names = |line: &str| {
        let out = until_done(|| run(&format!("{line} --format json")));
        let rows: Vec<Value> = serde_json::from_str(&out).unwrap();
        let mut names =
            Vec::from_iter(rows.iter().map(|row| row["name"].as_str().unwrap().to_owned()));
        names.sort();
        names
    };

    until_done(|| run(r"acl deny CN=u,O=x --read a,b --group c,d\,e --txn f,g*"));
    assert_eq!(names("acl list CN=u,O=x"), ["a", "b", "c", "d,e", "f", "g"]);
    assert_eq!(names("acl list CN=u,O=x --topic a,b --group c,z"), ["a", "b", "c"]);

    until_done(|| run("topic create a,b,c --if-not-exists"));
    assert_eq!(names("topic list a,c"), ["a", "c"]);

    for line in [
        "acl deny u,v --read a",
        "quota set u,v --produce 1MB",
        "quota set --client-id u,v --produce 1MB",
    ] {
        let (code, _, error) = run(line);
        assert!(code == 2 && error.contains("takes one name"), "{error}");
    }

    let (_, _, error) = run("acl deny app=u,v --read a");
    assert!(error.contains("'app=u,v' is read as one name"), "{error}");
    for line in ["group delete u,v", "txn describe u,v", "user delete u,v"] {
        let (_, _, error) = run(line);
        assert!(error.contains("'u,v' is read as one name"), "{error}");
    }
}
