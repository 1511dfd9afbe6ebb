//! Files of Java's clients and brokers mean what they mean there.

use std::io::Read;
use std::net::TcpListener;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use corelog_auth::testing::TestIssuer;
use corelog_base::TimestampMs;

use super::certificates::Site;
use super::*;

const MODULES: &str = "sasl.jaas.config=org.apache.kafka.common.security";

#[test]
fn a_directory_provides_a_whole_file() {
    let site = Site::new();
    site.secure();
    let _node = site.serve("protocol=SSL");
    site.put(
        "client",
        "config.providers=dir\n\
         config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider\n\
         ssl.truststore.certificates=${dir:security:authority.pem}",
    );
    site.check("topic create orders -F client", 0, "orders");
}

#[test]
fn a_password_beyond_ascii_passes_only_as_written() {
    let site = Site::new();
    let plain = format!("{MODULES}.plain.PlainLoginModule required");
    let _node = site.serve(&format!(
        "protocol=SASL_PLAINTEXT\ninsecure=true\n{plain} user_ann=\"Köln\" user_bob=\"K\\u00c3\\u00b6ln\";"
    ));

    for (user, password, passes) in [
        ("ann", "Köln", true),
        ("ann", "K\\u00f6ln", true),
        ("ann", "K\\u00c3\\u00b6ln", false),
        ("bob", "K\\u00c3\\u00b6ln", true),
        ("bob", "Köln", false),
        ("bob", "Käln", false),
    ] {
        let login = format!("{plain} username=\"{user}\" password=\"{password}\";");
        site.put("client", &format!("security.protocol=SASL_PLAINTEXT\n{login}"));
        let ended = site.run("topic list -F client");
        assert_eq!(ended.0 == 0, passes, "{login}: {ended:?}");
        assert_eq!(site.native_topics("client").is_ok(), passes, "{login}");
    }
}

#[test]
fn a_check_names_a_password_beyond_ascii_and_the_command_for_javas_files() {
    let site = Site::new();
    let users = r#"user_ann="hunterö" user_bob="hunter2""#;
    let plain = format!("{MODULES}.plain.PlainLoginModule required {users};");
    site.put("server.properties", &format!("protocol=SASL_PLAINTEXT\ninsecure=true\n{plain}"));

    let (code, out, error) = site.run("config check server.properties --cores 1");
    assert!(code == 0 && out.contains("warning: the password of user_ann"), "{out}{error}");
    assert!(!out.contains("user_bob") && !out.contains("hunter"), "{out}");

    site.put("client.properties", "password=ö😀");
    let (_, command) = out.lines().find_map(|line| line.split_once("is UTF-8: ")).unwrap();
    Command::new("sh").args(["-c", command]).current_dir(site.dir.path()).status().unwrap();
    assert_eq!(site.text("client.properties"), r"password=\u00f6\ud83d\ude00");
}

/// Answers one request, whose scope ends with `_end`. Returns it.
fn give_token(endpoint: &TcpListener) -> String {
    let mut stream = endpoint.accept().unwrap().0;
    let mut request = String::new();
    while !request.ends_with("_end") {
        let mut byte = [0];
        stream.read_exact(&mut byte).unwrap();
        request.push(byte[0].into());
    }

    let token = TestIssuer::new(1).token("ann", TimestampMs(1 << 50));
    let body = format!(r#"{{"id_token":"{token}","expires_in":6000}}"#);
    write!(stream, "HTTP/1.1 201 Created\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();
    request
}

/// Kafka 4.4 sends these credentials and scopes, and takes such an answer.
#[test]
fn a_token_is_asked_for_as_java_asks() {
    let site = Site::new();
    site.put("keys.json", &TestIssuer::new(1).key_set_json());
    let _node = site.serve(&format!(
        "protocol=SASL_PLAINTEXT\nsasl.oauth.jwks_url=file:keys.json\nsasl.oauth.issuer={}\nsasl.oauth.audience={}",
        TestIssuer::ISSUER,
        TestIssuer::AUDIENCE
    ));

    for (urlencode, pair, scope) in
        [(true, "a+b:c%2B%2F%3D*", "x%2520y_end"), (false, "a b:c+/=*", "x%20y_end")]
    {
        let endpoint = TcpListener::bind("127.0.0.1:0").unwrap();
        let settings = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.oauthbearer.header.urlencode={urlencode}\n\
             sasl.oauthbearer.token.endpoint.url=http://{}/token\n\
             {MODULES}.oauthbearer.OAuthBearerLoginModule required clientId='a b' clientSecret='c+/=* ' scope='x%20y_end';",
            endpoint.local_addr().unwrap()
        );
        site.put("client", &settings);

        let request = std::thread::spawn(move || give_token(&endpoint));
        site.check("topic list -F client", 0, "");

        let request = request.join().unwrap();
        let header = format!("Basic {}\r\n", STANDARD.encode(pair));
        assert!(request.contains(&header) && request.ends_with(scope), "{request}");
    }
}
