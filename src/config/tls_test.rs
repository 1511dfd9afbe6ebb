use super::*;
use crate::{SettingsLoader, explain};

const LISTENERS: &str = "listeners=IN://127.0.0.1:1,OUT://127.0.0.1:2,CONTROLLER://127.0.0.1:3\n\
    listener.security.protocol.map=IN:SSL,OUT:SSL,CONTROLLER:SSL\n";

fn sources(file: &str, variables: &[(&str, &str)]) -> SettingsLoader {
    let dir = tempfile::tempdir().unwrap();
    let name = if file.contains("\n[") { "corelog.toml" } else { "server.properties" };
    let path = dir.path().join(name);
    std::fs::write(&path, file).unwrap();

    let mut sources = SettingsLoader::default();
    sources.load_file(&path);
    let variables = || variables.iter().map(|(name, value)| ((*name).into(), (*value).into()));
    sources.load_kafka_env(variables());
    sources.load_env(variables());
    sources
}

fn configs(file: &str, variables: &[(&str, &str)]) -> Vec<TlsConfig> {
    let (settings, _) = sources(file, variables).finish("").unwrap();
    settings.tls_configs().into_iter().map(|(_, config)| config).collect()
}

#[test]
fn a_listener_s_own_settings_count_before_the_general_ones() {
    let file = format!(
        "{LISTENERS}listener.name.out.ssl.keystore.key=key\nlistener.name.out.ssl.client.auth=none\n\
         listener.name.controller.ssl.keystore.location=/c\nlistener.name.in.ssl.protocol=TLSv1.3\n\
         ssl.keystore.location=/a\nssl.key.password=p\nssl.client.auth=required\nssl.truststore.location=/t\n\
         ssl.endpoint.identification.algorithm=\nsecurity.inter.broker.protocol=SSL\n"
    );
    let [inner, outer] = &configs(&file, &[])[..] else {
        panic!("two listeners have TLS");
    };

    assert_eq!((inner.client_auth, outer.client_auth), (ClientAuth::Required, ClientAuth::None));
    assert_eq!(inner.stores.files(), ["/a", "/t"]);
    assert_eq!(outer.stores.files(), ["/t"]);
    assert!(outer.stores.key.is_some() && outer.stores.key_password.is_some());
}

#[test]
fn toml_and_variables_take_the_same_keys() {
    let toml = "protocol = \"SSL\"\n[ssl]\nkeystore.location = \"/a\"\n[listener.name.http.ssl]\nkeystore.location = \"/h\"\n";
    let native = ("CORELOG_LISTENER__NAME__NATIVE__SSL__KEYSTORE__LOCATION", "/n");
    let keystores: Vec<_> =
        configs(toml, &[native]).into_iter().map(|c| c.stores.keystore.unwrap()).collect();
    assert_eq!(keystores, ["/a", "/n", "/h"].map(PathBuf::from));

    let image = [("KAFKA_SSL_KEYSTORE_FILENAME", "k.jks"), ("KAFKA_SSL_KEY_CREDENTIALS", "creds")];
    let config = configs(LISTENERS, &image).remove(0);
    assert_eq!(config.stores.files(), ["/etc/kafka/secrets/k.jks"]);
    assert_eq!(config.password_files["ssl.key.password"], Path::new("/etc/kafka/secrets/creds"));
}

#[test]
fn the_general_client_auth_is_not_for_a_listener_with_logins() {
    let mut tls = TlsSettings::default();
    let endpoint = Endpoint {
        kind: ListenerKind::Kafka,
        name: "OUT".into(),
        address: None,
        protocol: corelog_tls::Protocol::SaslSsl,
        accepts_plaintext: false,
    };

    tls.set(None, CLIENT_AUTH, "required").unwrap();
    assert_eq!(tls.config(&endpoint).client_auth, ClientAuth::None);

    tls.set(Some("out"), CLIENT_AUTH, "required").unwrap();
    assert_eq!(tls.config(&endpoint).client_auth, ClientAuth::Required);
}

#[test]
fn a_setting_that_cannot_be_obeyed_never_means_off() {
    let check = |file: &str, expected: &str| {
        let errors = sources(file, &[]).finish("").unwrap_err();
        assert!(errors.len() == 1 && errors[0].contains(expected), "{file}: {errors:?}");
    };

    check(LISTENERS, "no certificate for the TLS of IN, OUT");
    check("ssl.keystore.location=/a", "no listener has TLS");
    check("ssl.client.auth=required", "no listener has TLS");
    check("listener.name.http.ssl.client.auth=required", "which is PLAINTEXT");

    for (line, expected) in [
        ("ssl.client.auth=yes", "is none, requested or required"),
        ("ssl.client.auth=required", "set ssl.truststore.location"),
        ("ssl.client.aut=required", "docs/tls.md"),
        ("listener.name.out.ssl.client.aut=required", "docs/tls.md"),
        ("listener.name.otu.ssl.client.auth=required", "the listeners are IN, OUT, NATIVE, HTTP"),
        ("ssl.enabled.protocols=TLSv1.1", "TLSv1.2"),
        ("ssl.principal.mapping.rules=RULE:a", "RULE:pattern"),
        ("ssl.keystore.type=PKCS11", "ssl.keystore.type is PEM, PKCS12 or JKS"),
        ("ssl.engine.factory.class=a.B", "no Java classes"),
    ] {
        check(&format!("{LISTENERS}ssl.keystore.location=/a\n{line}"), expected);
    }
}

#[test]
fn no_secret_is_shown() {
    let file = format!(
        "{LISTENERS}ssl.keystore.password=swordfish\nlistener.name.in.ssl.key.password=swordfish\n\
         ssl.keystore.key=swordfish\nssl.keystore.certificate.chain=-----BEGIN swordfish\n\
         ssl.key.location=-----BEGIN swordfish\nssl.key.pasword=swordfish\n"
    );
    let mut sources = sources(&file, &[]);
    let shown = format!("{:?} {:?}", explain(&mut sources), sources.settings);
    assert!(shown.contains("listener.name.in.ssl.key.password"), "{shown}");

    let shown = format!("{shown} {:?}", sources.finish(""));
    assert!(!shown.contains("swordfish"), "{shown}");
}
