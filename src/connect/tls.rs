//! A client's side of TLS.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use corelog_tls::authority::lineage;
use corelog_tls::rustls::pki_types::ServerName;
use corelog_tls::rustls::{ClientConfig, ClientConnection};
use corelog_tls::{
    Connector, HostNameCheck, StoreOptions, TlsClientOptions, TrustStore, server_name,
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::properties::read_text;
use crate::{Properties, SecurityError};

/// A client's TLS configuration: the authorities that it trusts, and its own certificate.
#[derive(Clone, Debug)]
pub struct Tls {
    connector: Connector,
    trust_file: Option<PathBuf>,
    /// Whether only one authority and its successors are trusted.
    is_pinned: bool,
}

impl Tls {
    /// Loads the trust store and the key store that the `ssl.*` keys name.
    pub(crate) fn from_properties(properties: &Properties) -> Result<Self, SecurityError> {
        let mut stores = StoreOptions::default();
        for (key, value) in properties.iter() {
            // For librdkafka, `probe` and a directory such as /etc/ssl/certs both stand for many
            // authorities.
            match (key, value) {
                ("ssl.ca.location", "probe") => {}
                ("ssl.ca.location", path) if Path::new(path).is_dir() => {
                    stores.trusted = Some(read_certificate_dir(Path::new(path))?);
                }
                _ => drop(stores.set(key, value)?),
            }
        }

        let trust = stores.load_trust_store()?;
        let identity = stores.load_identity()?;
        if let Some(identity) = &identity {
            identity.check_valid(corelog_tls::now())?;
        }

        let has_one_authority = |trust: &TrustStore| {
            let mut certificates = trust.certificates().iter();
            let first = certificates.next();
            certificates.all(|next| {
                first.is_some_and(|first| lineage(&first.subject) == lineage(&next.subject))
            })
        };
        let is_pinned = trust.as_ref().is_some_and(has_one_authority);

        let versions = properties.get("ssl.enabled.protocols").map(str::parse);
        let options = TlsClientOptions {
            trust,
            identity,
            host_name_check: host_name_check(properties)?,
            versions: versions.transpose().map_err(SecurityError::new)?.unwrap_or_default(),
        };
        Ok(Self { connector: Connector::new(&options)?, trust_file: stores.truststore, is_pinned })
    }

    /// Performs the TLS handshake with the broker at `address`, which is `HOST:PORT`.
    ///
    /// # Errors
    /// See [`crate::Mismatch::of_handshake`].
    pub async fn connect<S>(&self, address: &str, stream: S) -> io::Result<TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let connector = TlsConnector::from(self.connector.config());
        connector.connect(parse_server_name(address)?, stream).await
    }

    /// Creates a rustls session before its handshake, for a caller that does the I/O itself.
    ///
    /// # Errors
    /// If `address` has no valid host name.
    pub fn session(&self, address: &str) -> io::Result<ClientConnection> {
        ClientConnection::new(self.connector.config(), parse_server_name(address)?)
            .map_err(io::Error::other)
    }

    /// Returns rustls's configuration, for a connection of another protocol such as HTTPS.
    pub fn config(&self) -> Arc<ClientConfig> {
        self.connector.config()
    }

    /// Returns the path of the trust store, if it is a file.
    pub fn trust_file(&self) -> Option<&Path> {
        self.trust_file.as_deref()
    }

    /// Returns whether only one authority and its successor are trusted. Otherwise anybody who owns
    /// a domain may pass the handshake.
    pub fn is_pinned(&self) -> bool {
        self.is_pinned
    }
}

/// Extracts the TLS server name from `HOST:PORT`, without IPv6 brackets or zone.
fn parse_server_name(address: &str) -> io::Result<ServerName<'static>> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_matches(['[', ']']);
    let without_zone = host.split('%').next().unwrap_or(host);
    server_name(without_zone).map_err(io::Error::other)
}

/// Reads whether the broker's host name is verified. Fails if the settings turn off certificate
/// verification.
fn host_name_check(properties: &Properties) -> Result<HostNameCheck, SecurityError> {
    let verifies = properties.get("enable.ssl.certificate.verification");
    if verifies.is_some_and(|value| !value.eq_ignore_ascii_case("true")) {
        return Err(SecurityError::new(
            "enable.ssl.certificate.verification can only be true: name the broker's authority in ssl.ca.location",
        ));
    }

    let algorithm = properties.get_raw("ssl.endpoint.identification.algorithm");
    match algorithm.map(str::to_ascii_lowercase).as_deref() {
        None | Some("https") => Ok(HostNameCheck::On),
        Some("" | "none") => Ok(HostNameCheck::Off),
        Some(other) => Err(SecurityError::new(format!(
            "ssl.endpoint.identification.algorithm is https, none or empty, not '{other}'"
        ))),
    }
}

/// Concatenates the PEM certificates in a directory. Skips unreadable files.
fn read_certificate_dir(directory: &Path) -> Result<String, SecurityError> {
    let entries = directory.read_dir().map_err(|error| {
        SecurityError::new(format!("{} can't be read: {error}", directory.display()))
    })?;

    let paths = entries.flatten().map(|entry| entry.path());
    let files = paths.filter(|path| path.is_file()).filter_map(|path| read_text(&path).ok());
    let certificates =
        files.map(|file| file.text).filter(|text| text.contains("BEGIN CERTIFICATE"));
    Ok(certificates.map(|text| text + "\n").collect())
}
