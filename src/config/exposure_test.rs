use std::time::Duration;

use crate::{NodeSettings, SettingsLoader, explain};

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const OAUTH: &str = "sasl.oauthbearer.expected.issuer=i\nsasl.oauthbearer.expected.audience=a,b\n";

/// Loads `text` as a `server.properties`, and adds a key store and a trust store if it mentions
/// SSL.
fn sources(text: &str) -> (SettingsLoader, tempfile::TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("server.properties");
    let keys = dir.path().join("keys.pem");
    let authority = corelog_tls::testing::TestAuthority::new("test");
    std::fs::write(&keys, authority.issue("node", &["localhost"]).pem()).unwrap();
    std::fs::write(dir.path().join("ca.pem"), authority.pem()).unwrap();

    let dir_text = dir.path().display();
    let stores = if text.contains("SSL") {
        format!(
            "ssl.keystore.location={dir_text}/keys.pem\nssl.truststore.location={dir_text}/ca.pem"
        )
    } else {
        String::new()
    };
    std::fs::write(&file, format!("log.dirs={dir_text}/data\n{stores}\n{text}\n")).unwrap();

    let mut sources = SettingsLoader::default();
    sources.load_file(&file);
    (sources, dir)
}

/// Returns the settings and their warnings, or the errors.
fn read(text: &str) -> Result<(NodeSettings, String), String> {
    let (sources, _dir) = sources(text);
    let (settings, warnings) = sources.finish("explain").map_err(|errors| errors.join("\n"))?;
    Ok((settings, warnings.join("\n")))
}

/// Asserts that `text` is rejected with an error that contains `refusal`, or accepted if that is
/// `None`.
fn check(text: &str, refusal: Option<&str>) {
    match (read(text), refusal) {
        (Ok(_), None) => {}
        (Err(error), Some(expected)) => {
            assert!(error.contains(expected) && !error.contains("s3cret"), "{text}: {error}")
        }
        (result, _) => panic!("{text}: {:?}", result.map(|(_, warnings)| warnings)),
    }
}

/// Returns a file with one listener that is not on loopback, followed by `more`.
fn public_listener(protocol: &str, more: &str) -> String {
    format!("listeners={protocol}://192.0.2.1:9092\n{more}")
}

#[test]
fn another_address_than_loopback_needs_tls_and_authentication_or_insecure() {
    check("listeners=PLAINTEXT://127.0.0.1:9092", None);
    for command in
        ["corelog security init", "corelog security token", "corelog serve --token", "--insecure"]
    {
        check(&public_listener("PLAINTEXT", ""), Some(command));
        check("join=192.0.2.1:9292,192.0.2.2:9292", Some(command));
    }
    check(&public_listener("PLAINTEXT", "insecure=true"), None);

    check(&public_listener("SASL_SSL", ""), None);
    check(&public_listener("SASL_PLAINTEXT", ""), Some("--insecure"));
    check(&public_listener("SASL_PLAINTEXT", "insecure=true"), None);

    check(&public_listener("SSL", ""), Some("--insecure"));
    check(&public_listener("SSL", "ssl.client.auth=requested"), Some("--insecure"));
    check(&public_listener("SSL", "ssl.client.auth=required"), None);

    check(
        &public_listener("SASL_SSL", "native.listen=192.0.2.1:9192"),
        Some("192.0.2.1:9192 serves"),
    );
    check(
        &public_listener("SASL_SSL", "http.listen=192.0.2.1:9644"),
        Some("192.0.2.1:9644 serves"),
    );
    check(&public_listener("SASL_SSL", "http.listen=192.0.2.1:9644\nhttp.protocol=SSL"), None);

    check(&public_listener("SASL_SSL", "peers.listen=192.0.2.1:9292"), Some("serves other nodes"));
    check(
        &public_listener("SASL_SSL", "join=192.0.2.1:9292,192.0.2.2:9292"),
        Some("security init"),
    );
}

#[test]
fn a_node_with_logins_opens_no_unprotected_port_for_nodes_by_itself() {
    let offers = |text: &str| read(text).unwrap().0.may_open_default_peer_port();
    assert!(offers("listeners=PLAINTEXT://127.0.0.1:9092"));
    assert!(offers(&public_listener("SASL_SSL", "insecure=true")));
    assert!(!offers(&public_listener("SASL_SSL", "")));
    assert!(!offers(&public_listener("SSL", "ssl.client.auth=required")));
}

#[test]
fn what_would_weaken_a_login_stops_the_start() {
    let secure = |more: &str| public_listener("SASL_SSL", more);
    let clear = "listeners=SASL_PLAINTEXT://127.0.0.1:9092\nsasl.enabled.mechanisms=PLAIN\n";
    check(clear, Some("PLAIN without TLS"));
    check(&format!("{clear}insecure=true"), None);
    check("sasl.enabled.mechanisms=PLAIN", Some("no listener has it"));

    for (line, expected) in [
        ("sasl.enabled.mechanisms=PLAIN,GSSAPI", "Kerberos"),
        ("sasl.kerberos.service.name=kafka", "Kerberos"),
        ("sasl.enabled.mechanisms=OAUTHBEARER", "jwks.endpoint.url"),
        ("sasl.oauthbearer.jwks.endpoint.url=https://a.test", "expected.issuer"),
        (
            "sasl.oauthbearer.jwks.endpoint.url=/k\nsasl.oauthbearer.expected.issuer=i",
            "expected.audience",
        ),
        (&format!("{OAUTH}sasl.oauthbearer.jwks.endpoint.url=http://a.test"), "use https"),
        ("sasl.oauthbearer.jwks.endpoint.url=https://u:s3cret@a.test", "password"),
        ("sasl.oauthbearer.allow.unverified.issuer=true", "always checked"),
        (
            "listener.name.sasl_ssl.plain.sasl.server.callback.handler.class=a.Ldap",
            "no Java classes",
        ),
        (
            "listener.name.sasl_ssl.plain.sasl.jaas.config=a.Ldap required a=s3cret;",
            "no Java classes",
        ),
        (
            &format!("listener.name.sasl_ssl.plain.sasl.jaas.config={PLAIN} user_a=\"s3cret\""),
            "semicolon",
        ),
        ("listener.name.sasl_ssl.sasl.enabled.mechanism=PLAIN", "enabled.mechanism"),
        ("connections.max.reauth.ms=soon", "must be a number"),
        (
            "security.inter.broker.protocol=SASL_SSL\ninsecure=true\njoin=127.0.0.1:9292",
            "security init",
        ),
    ] {
        check(&secure(line), Some(expected));
    }
}

#[test]
fn users_of_a_jaas_line_count_only_where_plain_is_on() {
    let have_users = |mechanisms: &str| {
        let more = format!(
            "sasl.enabled.mechanisms={mechanisms}\nsasl.jaas.config={PLAIN} user_a=\"s3cret\";"
        );
        let (settings, _) = read(&public_listener("SASL_SSL", &more)).unwrap();
        let listeners = settings.sasl_listeners().unwrap().into_iter();
        let with_users = listeners.filter(|(_, sasl)| !sasl.passwords.is_empty());
        with_users.map(|(endpoint, _)| endpoint.name).collect::<Vec<_>>()
    };

    assert_eq!(have_users("PLAIN"), ["SASL_SSL", "HTTP"]);
    assert_eq!(have_users("SCRAM-SHA-512"), [""; 0]);
}

#[test]
fn a_listeners_own_settings_lie_over_those_of_all() {
    let text = format!(
        "listeners=A://127.0.0.1:1,SASL_SSL://127.0.0.1:2,C://127.0.0.1:3\n\
         listener.security.protocol.map=A:SASL_PLAINTEXT,C:PLAINTEXT\n\
         connections.max.reauth.ms=1h\n{OAUTH}\
         listener.name.a.connections.max.reauth.ms=0\n\
         listener.name.sasl.ssl.oauthbearer.sasl.oauthbearer.jwks.endpoint.url=https://a.test/k\n\
         listener.name.sasl_ssl.plain.sasl.jaas.config={PLAIN} username=\"x\" password=\"s3cret\" user_a=\"s3cret\";\n\
         listener.name.c.sasl.enabled.mechanisms=PLAIN\n\
         listener.name.sasl_ssl.oauthbearer.sasl.oauthbearer.assertion.private.key.passphrase=s3cret\n\
         sasl.mechanism.inter.broker.protocol=PLAIN\n\
         security.inter.broker.protocol=SASL_SSL"
    );
    let (settings, warnings) = read(&text).unwrap();

    let listeners = settings.sasl_listeners().unwrap();
    let names: Vec<&str> = listeners.iter().map(|(endpoint, _)| endpoint.name.as_str()).collect();
    assert_eq!(names, ["A", "SASL_SSL", "HTTP"]);

    let a = &listeners[0].1;
    let secure = &listeners[1].1;
    assert_eq!((a.mechanisms.len(), a.session_max, a.passwords.is_empty()), (2, None, true));
    assert_eq!((secure.mechanisms.len(), secure.session_max), (4, Some(Duration::from_secs(3600))));
    assert_eq!(secure.oauth.as_ref().unwrap().rules.audiences, ["a", "b"]);
    assert!(!secure.passwords.is_empty());
    assert!(
        warnings.contains("listener C have no effect") && warnings.contains("sasl.mechanism.inter"),
        "{warnings}"
    );

    let explained = explain(&mut sources(&text).0);
    assert!(explained.iter().any(|row| row.name.ends_with("plain.sasl.jaas.config")));
    let shown = format!("{settings:?} {explained:?}");
    assert!(!shown.contains("s3cret"), "{shown}");
}
