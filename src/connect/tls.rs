//! A client's side of TLS.

use std::io;
use std::path::{Path, PathBuf};

use corelog_tls::authority::lineage;
use corelog_tls::rustls::ClientConnection;
use corelog_tls::rustls::pki_types::ServerName;
use corelog_tls::{ClientOptions, Connector, HostNameCheck, Stores, Trust, server_name};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::properties::text_of;
use crate::{Properties, SecurityError};

/// Whom a client trusts, and the certificate that it shows.
#[derive(Clone, Debug)]
pub struct Tls {
    connector: Connector,
    trust_file: Option<PathBuf>,
    is_pinned: bool,
}

impl Tls {
    pub(crate) fn of(properties: &Properties) -> Result<Self, SecurityError> {
        let mut stores = Stores::default();
        for (key, value) in properties.iter() {
            // For librdkafka, `probe` and a directory such as /etc/ssl/certs both stand for many authorities.
            match (key, value) {
                ("ssl.ca.location", "probe") => {}
                ("ssl.ca.location", path) if Path::new(path).is_dir() => {
                    stores.trusted = Some(certificates_in(Path::new(path))?);
                }
                _ => drop(stores.set(key, value)?),
            }
        }
        let trust = stores.trust()?;
        let identity = stores.identity()?;
        if let Some(identity) = &identity {
            identity.check_valid(corelog_tls::now())?;
        }
        let is_single = |trust: &Trust| {
            let mut all = trust.certificates().iter();
            let first = all.next();
            all.all(|next| {
                first.is_some_and(|first| lineage(&first.subject) == lineage(&next.subject))
            })
        };
        let is_pinned = trust.as_ref().is_some_and(is_single);
        let versions = properties.get("ssl.enabled.protocols").map(str::parse);
        let options = ClientOptions {
            trust,
            identity,
            host_name_check: host_name_check(properties)?,
            versions: versions
                .transpose()
                .map_err(SecurityError::new)?
                .unwrap_or_default(),
        };
        Ok(Self {
            connector: Connector::new(&options)?,
            trust_file: stores.truststore,
            is_pinned,
        })
    }

    /// Shakes hands with the broker at `address`, which is `HOST:PORT`.
    ///
    /// # Errors
    /// See [`crate::Mismatch::of_handshake`].
    pub async fn connect<S>(&self, address: &str, stream: S) -> io::Result<TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let connector = TlsConnector::from(self.connector.config());
        connector.connect(name_of(address)?, stream).await
    }

    /// A session before its handshake, for a caller that moves the bytes itself.
    ///
    /// # Errors
    /// If `address` has no valid host name.
    pub fn session(&self, address: &str) -> io::Result<ClientConnection> {
        ClientConnection::new(self.connector.config(), name_of(address)?).map_err(io::Error::other)
    }

    /// The trust store, if it is a file.
    pub fn trust_file(&self) -> Option<&Path> {
        self.trust_file.as_deref()
    }

    /// Whether a single authority is trusted, with its successor. Otherwise anybody who owns a domain may pass the handshake.
    pub fn is_pinned(&self) -> bool {
        self.is_pinned
    }
}

fn name_of(address: &str) -> io::Result<ServerName<'static>> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_matches(['[', ']']);
    let without_zone = host.split('%').next().unwrap_or(host);
    server_name(without_zone).map_err(io::Error::other)
}

fn host_name_check(properties: &Properties) -> Result<HostNameCheck, SecurityError> {
    let verifies = properties.get("enable.ssl.certificate.verification");
    if verifies.is_some_and(|value| !value.eq_ignore_ascii_case("true")) {
        return Err(SecurityError::new(
            "enable.ssl.certificate.verification can only be true: name the broker's authority in ssl.ca.location",
        ));
    }
    let algorithm = properties.written("ssl.endpoint.identification.algorithm");
    match algorithm.map(str::to_ascii_lowercase).as_deref() {
        None | Some("https") => Ok(HostNameCheck::On),
        Some("" | "none") => Ok(HostNameCheck::Off),
        Some(other) => Err(SecurityError::new(format!(
            "ssl.endpoint.identification.algorithm is https, none or empty, not '{other}'"
        ))),
    }
}

/// The PEM certificates of a directory, as one text.
fn certificates_in(directory: &Path) -> Result<String, SecurityError> {
    let entries = directory.read_dir().map_err(|error| {
        SecurityError::new(format!("{} can't be read: {error}", directory.display()))
    })?;
    let paths = entries.flatten().map(|entry| entry.path());
    let texts = paths
        .filter(|path| path.is_file())
        .filter_map(|path| text_of(&path).ok());
    let certificates = texts.filter(|text| text.contains("BEGIN CERTIFICATE"));
    Ok(certificates.map(|text| text + "\n").collect())
}
