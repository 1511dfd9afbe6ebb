//! Tests of `client.properties` files, in the forms in which people save them.

use std::fs;
use std::time::Duration;

use corelog_auth::ExposeSecret;
use corelog_base::TimestampMs;
use corelog_tls::testing::TestAuthority;

use crate::sasl_exchange::reauth_delay;
use crate::{Properties, Security};

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";

fn security(text: &str) -> Result<Security, String> {
    let security =
        Properties::parse(text).and_then(|properties| Security::from_properties(&properties));
    security.map_err(|error| error.to_string())
}

async fn first_message(security: &Security) -> String {
    let (_, message) = security.login().unwrap().start().await.unwrap();
    String::from_utf8(message.expose_secret().to_vec()).unwrap()
}

#[tokio::test]
async fn a_password_arrives_as_its_client_would_send_it() {
    let dir = tempfile::tempdir().unwrap();
    let dir_path = dir.path().display();
    fs::write(dir.path().join("secret"), "\u{feff}in a file \r\n").unwrap();
    fs::write(dir.path().join("secrets"), "word=provided\na\\:b=colon\n").unwrap();

    let kcat = "sasl.mechanisms=plain\nsasl.username=ann\n";
    let java = |password: &str| {
        format!(
            "sasl.jaas.config={PLAIN} required \\\n  username=\"ann\" \\\n  password=\"{password}\";\n"
        )
    };
    let provider =
        |class: &str| format!("config.providers=p\nconfig.providers.p.class=a.{class}\n");

    for (text, password) in [
        (format!("{kcat}sasl.password=a\\b=c#d"), "a\\b=c#d"),
        (format!("{kcat}sasl.password = \"quoted\" "), "\"quoted\""),
        (format!("{kcat}sasl.password=${{p:x}}"), "${p:x}"),
        (format!("{kcat}sasl.password.file={dir_path}/secret"), "in a file "),
        (java("K\\u00f6ln"), "Köln"),
        (java("old") + "sasl.password=new", "new"),
        (
            provider("FileConfigProvider") + &java(&format!("${{p:{dir_path}/secrets:word}}")),
            "provided",
        ),
        (
            provider("FileConfigProvider") + &java(&format!("${{p:{dir_path}/secrets:a:b}}")),
            "colon",
        ),
        (provider("EnvVarConfigProvider") + &java("${p::CARGO_PKG_NAME}"), "corelog-connect"),
        (
            format!("{kcat}sasl.password=hunter2\nsasl.oauthbearer.header.urlencode=false"),
            "hunter2",
        ),
        (
            provider("DirectoryConfigProvider") + &java(&format!("${{p:{dir_path}:secret}}")),
            "in a file ",
        ),
        (provider("EnvVarConfigProvider") + &java("${p:CARGO_PKG_NAME}"), "corelog-connect"),
    ] {
        let text = format!("security.protocol=sasl_plaintext\nacks=all\n{text}");
        let security = security(&text).unwrap();
        assert!(security.tls().is_none());
        assert_eq!(first_message(&security).await, format!("\0ann\0{password}"), "{text}");

        let printed = format!("{security:?} {:?}", Properties::parse(&text));
        assert!(!printed.contains(password), "{printed}");
    }
}

#[tokio::test]
async fn a_token_file_is_read_for_each_login() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("token");
    let text = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.oauthbearer.token.file={}\nsasl.oauthbearer.extensions=a=1",
        path.display()
    );
    let security = security(&text).unwrap();

    for token in ["first", "second"] {
        fs::write(&path, format!("{token}\n")).unwrap();
        let expected = format!("n,,\x01auth=Bearer {token}\x01a=1\x01\x01");
        assert_eq!(first_message(&security).await, expected);
    }
}

#[test]
fn a_file_from_windows_finds_the_authority_beside_it() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("ca.pem"), TestAuthority::new("ours").pem()).unwrap();
    let text = format!(
        "\u{feff}# ours\r\nbootstrap.servers=a:1\r\nssl.truststore.location=ca.pem\r\nssl.keystore.location=\r\n\
         ssl.protocol=TLSv1.3\r\nsasl.jaas.config={SCRAM} required username='ann' password='x';\r\n"
    );
    let path = dir.path().join("client.properties");
    let bytes: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(&path, bytes).unwrap();
    assert_eq!(Properties::read(&path).unwrap().bootstrap(), Some("a:1"));
    let security = Security::from_file(&path).unwrap();
    assert_eq!(security.login().unwrap().mechanism(), "SCRAM-SHA-512");
    assert!(security.tls().unwrap().is_pinned());

    fs::write(dir.path().join("other.pem"), TestAuthority::new("other").pem()).unwrap();
    let many = self::security(&format!("ssl.ca.location={}", dir.path().display()));
    assert!(!many.unwrap().tls().unwrap().is_pinned());
}

#[test]
fn what_cannot_be_used_is_refused_without_its_secret() {
    let dir = tempfile::tempdir().unwrap();
    let expired = TestAuthority::new("ours").issue_until("ann", &[], TimestampMs(86_400_000));
    fs::write(dir.path().join("expired.pem"), expired.pem()).unwrap();
    let expired = format!("ssl.keystore.location={}/expired.pem", dir.path().display());

    for (text, expected) in [
        (
            "sasl.pasword=hunter2",
            "line 1: there is no client setting 'sasl.pasword': did you mean sasl.password?",
        ),
        ("security.protcol=SSL", "did you mean security.protocol?"),
        ("security.protocol=TLS", "security.protocol: "),
        ("sasl.password=hunter2", "a login needs a user and a password"),
        ("sasl.mechanism=GSSAPI", "sasl.mechanism: "),
        (
            "sasl.jaas.config=a.Krb5LoginModule required password=hunter2;",
            "a.Krb5LoginModule is not supported",
        ),
        ("sasl.jaas.config=a required password=\"hunter2", "sasl.jaas.config: "),
        ("sasl.mechanism=OAUTHBEARER", "OAUTHBEARER needs a token"),
        ("sasl.oauthbearer.token.endpoint.url=https://a/b", "needs sasl.oauthbearer.client.id"),
        ("ssl.ca.location=/no/such.pem", "/no/such.pem"),
        ("ssl.crl.location=a", "revocation lists"),
        ("security.protocol=SSL\nenable.ssl.certificate.verification=false", "can only be true"),
        (&expired, "expired"),
    ] {
        let error = security(text).unwrap_err();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{text}: {error}");
    }

    let unsupported = Security::from_properties(Properties::new().set("acks", "all"));
    assert!(unsupported.unwrap_err().to_string().contains("'acks' has no effect"));
}

#[test]
fn a_session_is_renewed_before_it_ends() {
    assert_eq!(reauth_delay(0), None);
    assert_eq!(reauth_delay(10_000), Some(Duration::from_secs(5)));
    assert_eq!(reauth_delay(1_000_000), Some(Duration::from_secs(850)));
    assert_eq!(reauth_delay(5), Some(Duration::from_millis(1100)));
}

#[test]
fn latin_1_is_refused_in_a_used_value_and_nowhere_else() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("client.properties");
    let read = |bytes: &[u8]| {
        fs::write(&path, bytes).unwrap();
        Properties::read(&path).map_err(|error| error.to_string())
    };

    let settings = read(b"# B\xFCro\ngroup.id=B\xFCro\nsasl.password=K\xC3\xB6ln\n").unwrap();
    assert_eq!(settings.get("sasl.password"), Some("Köln"));

    let secrets = dir.path().join("secrets");
    fs::write(&secrets, b"# B\xFCro\npassword=hunter\xF6\n").unwrap();
    let provider = "config.providers.f.class=FileConfigProvider";
    let provided = format!("{provider}\nsasl.password=${{f:{}:password}}", secrets.display());
    for (bytes, expected) in [
        (&b"\nsasl.password=hunter\xF6"[..], "client.properties: line 2 is not UTF-8"),
        (b"security.protocol\xA0=SSL", "client.properties: line 1 is not UTF-8"),
        (provided.as_bytes(), "secrets: line 2 is not UTF-8"),
    ] {
        let error = read(bytes).unwrap_err();
        assert!(error.contains(expected) && !error.contains("hunter"), "{error}");
    }
}
