//! The settings with which a user's clients connect, as `corelog user` prints them.

use std::fmt::Write;
use std::path::PathBuf;

use corelog_auth::{SaslMechanism, ScramHash, read_text_file};
use corelog_client::{Broker, Client};

use crate::registry::route::usual_urls;

/// The client settings that are printed for a user. They reach the cluster as this command did: by
/// the same listener, with the same trust store.
pub(crate) struct UserClientSettings<'a> {
    /// The lines that are the same for Java and librdkafka.
    common_lines: String,
    /// The URLs that the brokers' schema registries have at their usual port.
    registry_urls: String,
    trust: TrustStoreFile,
    user: &'a str,
    password: &'a str,
}

/// The trust store that a client needs to verify the brokers.
enum TrustStoreFile {
    /// The connection has no TLS, or uses the host's certificate authorities.
    NotNeeded,
    /// A file of PEM certificates.
    Pem(PathBuf),
    /// JKS or PKCS12, which librdkafka doesn't read as a trust store.
    JavaKeyStore(PathBuf),
}

impl<'a> UserClientSettings<'a> {
    /// Derives the settings from the brokers and the TLS configuration of `client`.
    pub(crate) fn from_client(
        client: &Client,
        hash: ScramHash,
        user: &'a str,
        password: &'a str,
    ) -> Self {
        let brokers: Vec<String> =
            client.cached_metadata().brokers.values().map(Broker::address).collect();
        let tls = client.security().tls();
        let shared = format!(
            "bootstrap.servers={}\nsecurity.protocol={}\nsasl.mechanism={}\n",
            brokers.join(","),
            if tls.is_some() { "SASL_SSL" } else { "SASL_PLAINTEXT" },
            SaslMechanism::Scram(hash)
        );

        let file = tls.and_then(|tls| std::path::absolute(tls.trust_file()?).ok());
        let trust = match file {
            None => TrustStoreFile::NotNeeded,
            Some(path) => match read_text_file(&path) {
                Ok(file) if file.text.contains("BEGIN CERTIFICATE") => TrustStoreFile::Pem(path),
                _ => TrustStoreFile::JavaKeyStore(path),
            },
        };

        let registry_urls = usual_urls(&brokers, tls.is_some());
        Self { common_lines: shared, registry_urls, trust, user, password }
    }

    /// Formats the settings as a `client.properties` for Java clients.
    pub(crate) fn to_java(&self) -> String {
        // Escape twice: for a JAAS string, and then for the properties file.
        let quoted =
            |text: &str| escape_java_property(&text.replace('\\', "\\\\").replace('"', "\\\""));
        let trust = self.java_trust("");

        format!(
            "{}sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
             username=\"{}\" password=\"{}\";\n{trust}",
            self.common_lines,
            quoted(self.user),
            quoted(self.password)
        )
    }

    /// Formats the settings for Confluent's Java serializers.
    pub(crate) fn to_serializers(&self) -> String {
        let login = escape_java_property(&format!("{}:{}", self.user, self.password));
        format!(
            "schema.registry.url={}\nbasic.auth.credentials.source=USER_INFO\n\
             basic.auth.user.info={login}\n{}",
            self.registry_urls,
            self.java_trust("schema.registry.")
        )
    }

    /// Returns Java's settings for the trust store, with `prefix` before each key.
    fn java_trust(&self, prefix: &str) -> String {
        let location = |path: &PathBuf| {
            format!(
                "{prefix}ssl.truststore.location={}\n",
                escape_java_property(&path.to_string_lossy())
            )
        };
        match &self.trust {
            TrustStoreFile::NotNeeded => String::new(),
            TrustStoreFile::Pem(path) => {
                format!("{}{prefix}ssl.truststore.type=PEM\n", location(path))
            }
            TrustStoreFile::JavaKeyStore(path) => {
                format!(
                    "{}# Add {prefix}ssl.truststore.password, if the store has one.\n",
                    location(path)
                )
            }
        }
    }

    /// Formats the settings for librdkafka and kcat.
    pub(crate) fn to_librdkafka(&self) -> String {
        let trust = match &self.trust {
            TrustStoreFile::NotNeeded => String::new(),
            TrustStoreFile::Pem(path) => format!("ssl.ca.location={}\n", path.display()),
            TrustStoreFile::JavaKeyStore(_) => {
                "# Add ssl.ca.location, with the authority's certificate as PEM.\n".to_owned()
            }
        };

        let Self { common_lines: shared, user, password, .. } = self;
        format!("{shared}sasl.username={user}\nsasl.password={password}\n{trust}")
    }
}

/// Escapes a value as printable ASCII for `java.util.Properties`, which reads Latin-1.
fn escape_java_property(text: &str) -> String {
    let mut out = String::new();
    for unit in text.replace('\\', "\\\\").encode_utf16() {
        match u8::try_from(unit) {
            Ok(byte @ b' '..=b'~') => out.push(char::from(byte)),
            _ => write!(out, "\\u{unit:04x}").expect("writing to a String cannot fail"),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use corelog_auth::{ExposeSecret, JaasConfig, parse_properties};

    use super::*;

    #[test]
    fn any_name_survives_both_layers_of_javas_escapes() {
        let user = "DOM\\Jö \"x\"";
        let settings = UserClientSettings {
            common_lines: String::new(),
            registry_urls: String::new(),
            trust: TrustStoreFile::NotNeeded,
            user,
            password: "p",
        };

        assert!(settings.to_java().is_ascii());
        let jaas = JaasConfig::parse(&parse_properties(&settings.to_java())[0].value).unwrap();
        assert_eq!(jaas.get("username").unwrap().expose_secret(), user);
    }
}
