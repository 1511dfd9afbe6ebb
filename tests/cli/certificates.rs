//! Whom a certificate names, and who may vouch for it.

use corelog_faults::{ClusterSecurity, free_ports};
use corelog_tls::testing::TestAuthority;

use super::mirror_switch::eventually;
use super::*;

/// A folder with a node's data and log, and with the files that its settings name.
pub(super) struct Site {
    pub(super) dir: TempDir,
    /// Kafka's. The next ones are for HTTP, the peers, and the native protocol.
    pub(super) port: u16,
}

impl Site {
    pub(super) fn new() -> Self {
        let dir = scratch_dir();
        let port = free_ports();
        Self { dir, port }
    }

    pub(super) fn put(&self, name: &str, text: &str) {
        fs::write(self.dir.path().join(name), text).unwrap();
    }

    pub(super) fn text(&self, name: &str) -> String {
        fs::read_to_string(self.dir.path().join(name)).unwrap()
    }

    /// From now on, the node and all commands have a security directory.
    pub(super) fn secure(&self) {
        ClusterSecurity::init(BINARY, self.dir.path().join("security"));
    }

    fn enter<'c>(&self, command: &'c mut Command) -> &'c mut Command {
        let keys = Some(self.dir.path().join("security")).filter(|keys| keys.exists());
        command
            .current_dir(self.dir.path())
            .env_remove("CORELOG_REWRITE")
            .env("XDG_CONFIG_HOME", self.dir.path())
            .env("CORELOG_SECURITY__DIR", keys.unwrap_or("off".into()))
    }

    /// `settings` are the lines of a `server.properties`.
    pub(super) fn serve(&self, settings: &str) -> ChildGuard {
        let [kafka, http, native] = [0, 1, 3].map(|above| self.port + above);
        let all = format!(
            "num.partitions=1\nkafka.listen=localhost:{kafka}\nhttp.listen=127.0.0.1:{http}\n\
             native.listen=localhost:{native}\n{settings}"
        );
        self.put("server.properties", &all);

        let last = |key: &str| all.lines().rev().find_map(|line| line.strip_prefix(key)).unwrap();

        let serve =
            ServeCommand::new(BINARY).kafka(last("kafka.listen=")).http(last("http.listen="));
        let serve = serve.native(last("native.listen=")).data(self.dir.path().join("data"));
        let serve =
            serve.args(["--config", "server.properties"]).log_to(self.dir.path().join("log"));
        serve.with(|command| self.enter(command)).start()
    }

    pub(super) fn run(&self, line: &str) -> CommandOutput {
        let mut command = corelog_with_timeout();
        command.args(words(line)).env("CORELOG_BOOTSTRAP", format!("localhost:{}", self.port));
        output_of(self.enter(&mut command))
    }

    /// The command ends with this code, and says these words.
    #[track_caller]
    pub(super) fn check(&self, line: &str, expected: i32, words: &str) {
        let (code, out, error) = self.run(line);
        let said = out + &error;
        assert!(code == expected && said.contains(words), "{line}: {code}: {said}");
    }

    /// The number of topics that a native client with the settings of this file sees.
    pub(super) fn native_topics(&self, file: &str) -> Result<usize, corelog_native::Error> {
        let security = corelog_native::Security::from_file(self.dir.path().join(file)).unwrap();
        let builder = corelog_native::Client::builder().security(security);
        let builder = builder.bootstrap(format!("localhost:{}", self.port + 3));
        let runtime = tokio::runtime::Runtime::new().unwrap();
        runtime.block_on(async { Ok(builder.connect().await?.topics().await?.len()) })
    }
}

#[test]
fn clients_are_told_the_name_that_the_certificate_has() {
    for is_named_in_join in [false, true] {
        let site = Site::new();
        let authority = TestAuthority::new("root");
        site.put("broker.pem", &authority.issue("broker", &["localhost"]).pem());
        site.put("root.pem", &authority.pem());
        site.put("client", "ssl.ca.location=root.pem");

        let join = is_named_in_join.then(|| format!("join=127.0.0.1:{}", site.port + 2));
        let join = join.unwrap_or_default();
        let _node = site.serve(&format!("protocol=SSL\nssl.keystore.location=broker.pem\n{join}"));

        site.check("cluster info -F client", 0, "localhost");
        site.check("topic create orders -F client", 0, "orders");
        assert_eq!(site.native_topics("client").unwrap(), 1);
        assert!(!site.text("log").contains("does not name"));
    }
}

#[test]
fn a_certificate_names_the_first_administrator_only_if_that_is_a_super_user() {
    let root = TestAuthority::new("root");
    for (super_user, is_served) in [("other", false), ("admin", true)] {
        let site = Site::new();
        site.put("broker.pem", &root.issue("broker", &["localhost", "127.0.0.1"]).pem());
        site.put("client.pem", &root.issue("admin", &[]).pem());
        site.put("root.pem", &root.pem());
        site.put("password", "secret");
        let _node = site.serve(&format!(
            "protocol=SSL\nssl.keystore.location=broker.pem\nssl.client.auth=required\n\
             ssl.truststore.location=root.pem\nssl.principal.mapping.rules=RULE:^CN=(.*)$/$1/\n\
             sasl.admin_password_file=password\nsuper.users=User:{super_user}"
        ));

        let (code, _, said) =
            site.run("acl list -X ssl.keystore.location=client.pem -X ssl.ca.location=root.pem");
        assert_eq!(code == 0, is_served, "{said}");
        // Another thread writes the log, so the advice may follow the refusal.
        eventually(|| site.text("log").contains("add User:admin to acl.super_users") != is_served);
    }
}

#[test]
fn a_client_in_the_trust_store_signs_for_nobody_else() {
    let site = Site::new();
    let root = TestAuthority::new("root");
    let billing = TestAuthority::end_entity("billing");
    let shop = TestAuthority::new("shop");

    site.put("broker.pem", &root.issue("broker", &["localhost", "127.0.0.1"]).pem());
    site.put("root.pem", &root.pem());
    site.put("clients.pem", &(billing.pem() + &shop.pem()));
    let _node = site.serve(
        "protocol=SSL\nssl.keystore.location=broker.pem\nssl.client.auth=required\n\
         ssl.truststore.location=clients.pem\nsuper.users=User:CN=admin",
    );

    for (shown, trusted, words) in [
        (billing.issue("admin", &[]), "root.pem", "a client certificate that it trusts"),
        (billing.certificate_and_key(), "root.pem", "User:CN=billing"),
        (shop.certificate_and_key(), "broker.pem", "User:CN=shop"),
    ] {
        site.put("client.pem", &shown.pem());
        let (code, _, said) = site.run(&format!(
            "acl list -X ssl.keystore.location=client.pem -X ssl.ca.location={trusted}"
        ));
        assert!(code != 0 && said.contains(words), "{words}: {code}: {said}");
    }

    assert!(site.text("log").contains("lets CN=shop sign certificates"));
}

#[test]
fn only_the_key_of_this_cluster_s_node_passes_a_listener_with_certificates() {
    const REQUIRED: &str = "protocol=SSL\nssl.client.auth=required";
    let site = Site::new();
    let other = Site::new();
    other.secure();
    let mut node = other.serve(REQUIRED);
    other.check("acl allow billing --read orders", 0, "billing");
    assert!(node.stop());

    // The trust store lacks this cluster's authority, and no rule names a node.
    site.secure();
    site.put("clients.pem", &other.text("security/authority.pem"));
    site.put("other.pem", &other.text("security/node.pem"));
    let _node = site.serve(&format!(
        "{REQUIRED}\nssl.truststore.location=clients.pem\nssl.principal.mapping.rules=RULE:CN=app-(.*)/$1/"
    ));
    site.check("topic create orders", 0, "orders");
    for (key, seen) in [("security/node.pem", Some(1)), ("other.pem", None)] {
        site.put(
            "client",
            &format!("ssl.ca.location=security/authority.pem\nssl.keystore.location={key}"),
        );
        assert_eq!(site.native_topics("client").ok(), seen, "{key}");
    }
}

#[test]
fn the_audit_log_calls_a_listener_without_a_name_by_its_protocol() {
    let site = Site::new();
    site.secure();
    let mut node = site.serve("");

    site.check("topic create orders", 0, "orders");
    assert!(node.stop());

    let audit = site.text("data/audit.log");
    assert!(audit.contains("\"SASL_SSL\"") && !audit.contains("PLAINTEXT"), "{audit}");
}

#[test]
fn a_key_without_backslashes_is_read_and_never_printed() {
    let site = Site::new();
    let issued = TestAuthority::new("root").issue("broker", &["127.0.0.1"]);
    let key = issued.key_pem;
    let chain = issued.chain_pem;
    let settings = format!(
        "listeners=SSL://127.0.0.1:{}\nssl.keystore.key={key}ssl.keystore.certificate.chain={chain}",
        site.port
    );
    site.put("server.properties", &settings);

    let (code, out, error) = site.run("config explain server.properties");
    let said = out + &error;
    let secret = key.lines().nth(1).unwrap();
    assert!(code == 0 && !said.contains(secret), "{said}");
}
