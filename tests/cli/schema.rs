//! `corelog schema`, against the registry of a real node.

mod failures;
mod moving;
mod records;

use serde_json::json;

use super::secure_node::SecureNode;
use super::*;

const ORDER: &str = r#"{"type":"record","name":"Order","doc":"Größe","fields":[
{"name":"id","type":"long"},{"name":"note","type":"string"}]}
"#;

/// Returns [`ORDER`] with one more field.
fn order_with(field: &str) -> String {
    ORDER.replace("]}", &format!(",{field}]}}"))
}

/// Returns [`ORDER`], or a schema that is derived from it, as the registry stores it.
fn as_stored(schema: &str) -> String {
    schema.replace('\n', "")
}

/// A broker that serves a schema registry.
struct RegistryNode {
    broker: Broker,
    url: String,
    /// The directory of the schemas' files.
    files: TempDir,
}

impl RegistryNode {
    fn start() -> Self {
        let address = free_address();
        let broker = Broker::start_with(&["-s", &format!("registry.listen={address}")]);
        Self { broker, url: format!("http://{address}"), files: scratch_dir() }
    }

    /// Writes a file, and returns its path.
    fn save(&self, name: &str, content: impl AsRef<[u8]>) -> String {
        let path = self.files.path().join(name);
        fs::write(&path, content).unwrap();
        path.to_str().unwrap().to_owned()
    }

    /// Runs a command line with this node's registry.
    fn run(&self, line: &str, input: &str) -> CommandOutput {
        self.broker.run(&words(&format!("{line} --registry {}", self.url)), input)
    }

    /// Runs a command that must succeed, and returns its standard output.
    #[track_caller]
    fn run_ok(&self, line: &str, input: &str) -> String {
        let (code, out, error) = self.run(line, input);
        assert_eq!(code, 0, "{line}: {out}{error}");
        out
    }

    #[track_caller]
    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run_ok(&format!("{line} --format json"), "")).unwrap()
    }

    #[track_caller]
    fn assert_fails(&self, line: &str, input: &str, expected_code: i32, message: &str) {
        let (code, out, error) = self.run(line, input);
        assert!(code == expected_code && error.contains(message), "{line}: {code}: {out}{error}");
    }

    /// Registers an Avro schema, and returns its id.
    #[track_caller]
    fn register(&self, subject: &str, schema: &str) -> i64 {
        let line = format!("schema register {subject} - --type avro --format json");
        let registered: Value = serde_json::from_str(&self.run_ok(&line, schema)).unwrap();
        registered["id"].as_i64().unwrap()
    }
}

#[test]
fn schemas_are_registered_listed_shown_and_deleted() {
    let node = RegistryNode::start();
    assert_eq!(node.json("schema list"), json!([]));

    let register = format!("schema register a/b%c {}", node.save("order.AVSC", ORDER));
    let printed = [(); 2].map(|()| node.run_ok(&register, ""));
    let id = node.json("schema show a/b%c")["id"].as_i64().unwrap();
    for line in printed {
        assert_eq!(line, format!("Registered schema {id} as version 1 of a/b%c\n"));
    }
    let second = order_with(r#"{"name":"paid","type":"boolean","default":false}"#);
    let second_id = node.register("a/b%c", &second);
    let (first, second) = (as_stored(ORDER), as_stored(&second));

    assert_eq!(node.run_ok("schema list", ""), "SUBJECT\na/b%c\n");
    assert_eq!(node.run_ok("schema show a/b%c --text", ""), second);
    assert_eq!(node.run_ok(&format!("schema show --id {id} --text"), ""), first);
    let details =
        format!("subject      a/b%c\nversion      1\nid           {id}\ntype         AVRO\n\n");
    assert_eq!(node.run_ok("schema show a/b%c --version 1", ""), format!("{details}{first}\n"));
    let shown = json!({
        "subject": "a/b%c", "version": 2, "id": second_id, "type": "AVRO", "references": [], "schema": second,
    });
    assert_eq!(node.json("schema show a/b%c"), shown);

    assert_eq!(
        node.run_ok("schema delete a/b%c --dry", ""),
        "Would delete versions 1, 2 of a/b%c\n"
    );
    for flags in ["--permanent", "--permanent --dry"] {
        node.assert_fails(&format!("schema delete a/b%c {flags}"), "", 1, "without --permanent");
    }
    assert_eq!(node.run_ok("schema delete a/b%c --version 1", ""), "Deleted version 1 of a/b%c\n");
    let width = second_id.to_string().len();
    let versions = format!(
        "VERSION  {:width$}  TYPE  STATE\n1        {id:<width$}  AVRO  deleted\n2        {second_id}  AVRO  live\n",
        "ID"
    );
    assert_eq!(node.run_ok("schema list a/b%c --deleted", ""), versions);
    assert_eq!(node.json("schema list a/b%c").as_array().unwrap().len(), 1);

    node.run_ok("schema delete a/b%c", "");
    assert_eq!(node.json("schema list"), json!([]));
    assert_eq!(node.json("schema list --deleted"), json!([{ "subject": "a/b%c" }]));
    for flags in ["--permanent --dry", "--permanent"] {
        assert_eq!(node.json(&format!("schema delete a/b%c {flags}"))["versions"], json!([1, 2]));
    }
    node.assert_fails("schema show a/b%c", "", 1, "corelog schema list");
    node.assert_fails(&format!("schema show --id {id}"), "", 1, "40403");
}

#[test]
fn check_gives_the_verdict_of_register() {
    let node = RegistryNode::start();
    let check_then_register = |schema: &str, code: i32, message: &str| {
        for command in ["check", "register"] {
            node.assert_fails(&format!("schema {command} s - --type avro"), schema, code, message);
        }
    };

    check_then_register("{", 2, "The file was read as AVRO");
    check_then_register(ORDER, 0, "");
    let required = order_with(r#"{"name":"paid","type":"boolean"}"#);
    check_then_register(&required, 1, "paid");
    let (code, out, _) = node.run("schema check s - --type avro --format json", &required);
    let verdict: Value = serde_json::from_str(&out).unwrap();
    assert!(code == 1 && verdict["compatible"] == false, "{out}");
    assert!(verdict["reasons"][0].as_str().unwrap().contains("paid"), "{out}");

    // This is compatible with the second version, but not with the first.
    check_then_register(&order_with(r#"{"name":"paid","type":"boolean","default":true}"#), 0, "");
    node.run_ok("schema compatibility backward_transitive --subject s", "");
    check_then_register(&required, 1, "paid");

    // The first version is known, although it can't read the latest one.
    node.run_ok("schema compatibility NONE --subject s", "");
    check_then_register(r#""string""#, 0, "");
    assert_eq!(node.run_ok("schema compatibility --subject s", ""), "NONE\n");
    for _ in 0..2 {
        let unset = node.json("schema compatibility --subject s --unset");
        assert_eq!(unset["compatibility"], "BACKWARD");
    }
    check_then_register(ORDER, 0, "");

    let set = node.run_ok("schema mode readonly", "");
    assert_eq!(set, "Set the mode of the registry to READONLY\n");
    node.run_ok("schema mode readwrite --subject s", "");
    for _ in 0..2 {
        assert_eq!(node.json("schema mode --subject s --unset")["mode"], "READONLY");
    }
    assert_eq!(node.run_ok("schema mode --subject s", ""), "READONLY\n");
    check_then_register(r#"["null","string"]"#, 1, "mode");
    check_then_register(ORDER, 0, "");

    node.assert_fails("schema mode import", "", 1, "42205");
    assert_eq!(node.json("schema mode import --force")["mode"], "IMPORT");
    node.assert_fails("schema compatibility none --subject=", "", 2, "can't be empty");
}

#[test]
fn a_file_is_the_same_schema_however_it_was_saved() {
    let node = RegistryNode::start();
    let id = node.register("plain", ORDER);
    for (encoding, bytes) in super::encodings::saved(ORDER) {
        let register = format!("schema register {encoding} {}", node.save("order.avsc", bytes));
        if encoding == "latin-1" {
            node.assert_fails(&register, "", 2, "line 1 is not UTF-8");
        } else {
            assert_eq!(node.json(&register)["id"], id, "{encoding}");
        }
    }

    node.assert_fails("schema register s -", ORDER, 2, "add --type");
    node.assert_fails("schema register s - --type json", " \n", 2, "the input is empty");
    node.assert_fails("schema register s missing.proto", "", 2, "missing.proto can't be read");
    node.assert_fails("schema check s /dev/zero --type avro", "", 2, "too large");
    node.assert_fails("schema register s - --type avro --reference a", ORDER, 2, "NAME=SUBJECT");
}

#[test]
fn a_secured_node_serves_its_administrator_on_loopback_without_tls() {
    let address = free_address();
    let node = SecureNode::start(&["-s", &format!("registry.listen={address}")]);
    node.run_ok(&format!("schema compatibility full --registry http://{address}"));
    node.assert_fails(&format!("schema list --registry https://{address}"), 3, &["unavailable"]);

    // Without a scheme, the command finds it.
    fs::write(node.path("order.avsc"), ORDER).unwrap();
    node.run_ok(&format!("schema register s order.avsc --registry {address}"));
    let deleted = node.run_ok(&format!("schema delete s -X schema.registry.url={address}"));
    assert_eq!(deleted, "Deleted version 1 of s\n");
}

#[test]
fn a_secured_registry_gets_the_login_of_the_brokers() {
    let address = free_address();
    let listen = format!("registry.listen={address}");
    let node = SecureNode::start(&["-s", &listen, "-s", "http.protocol=SSL"]);
    fs::write(node.path("order.avsc"), ORDER).unwrap();
    node.run_ok(&format!("schema register orders-value order.avsc --registry {address}"));

    node.create_user("billing");
    let settings = fs::read_to_string(node.path("billing.java")).unwrap();
    let settings = format!("{settings}\nschema.registry.url=https://{address}\n");
    fs::write(node.path("billing.java"), settings).unwrap();
    let show = "schema show orders-value -F billing.java";
    node.assert_fails(show, 1, &["40301", "Describe", "corelog acl allow"]);

    node.run_ok("topic create orders");
    node.run_ok("acl allow billing --read orders --write orders");
    node.run_until(show, |(code, ..)| *code == 0);
    fs::write(node.path("input"), r#"{"id":1,"note":"a"}"#).unwrap();
    node.run_until("produce orders --value-schema orders-value -F billing.java", |out| out.0 == 0);
    // An unknown id is a fault of one record, also for a user with few ACLs.
    fs::write(node.path("input"), "0000000063\n").unwrap();
    node.run_ok(r"produce orders -f %v{hex}\n");
    let consumed = node.run_ok("consume orders -e --decode -F billing.java");
    assert_eq!(consumed, "{\"id\":1,\"note\":\"a\"}\n\0\0\0\0c\n");

    node.assert_fails("schema delete orders-value -F billing.java", 1, &["40301", "Delete"]);
    node.assert_fails(&format!("{show} -X sasl.password=wrong"), 1, &["refused the login"]);
}
