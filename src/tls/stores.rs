//! Where keys and certificates are, in the words of Kafka's settings.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use secrecy::{ExposeSecret, SecretString};

use crate::error::{Error, ErrorKind};
use crate::formats::{self, Contents, Request};
use crate::identity::Identity;
use crate::trust::Trust;

/// The largest public bundle of authorities has a tenth of this.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// Files and inline texts add up: a chain may be in a file, and its key inline.
#[derive(Clone, Default, Debug)]
pub struct Stores {
    /// PEM, PKCS12 or JKS.
    pub keystore: Option<PathBuf>,
    pub keystore_password: Option<SecretString>,
    pub key_password: Option<SecretString>,
    /// A key in PEM that is not in `keystore`.
    pub key_file: Option<PathBuf>,
    /// PEM.
    pub key: Option<SecretString>,
    /// PEM.
    pub chain: Option<String>,
    /// PEM, PKCS12, JKS, or one certificate in DER.
    pub truststore: Option<PathBuf>,
    pub truststore_password: Option<SecretString>,
    /// PEM.
    pub trusted: Option<String>,
}

impl Stores {
    /// Takes a setting of Java's clients and brokers, or of librdkafka. An empty value clears it. False if the name is
    /// not about stores.
    ///
    /// # Errors
    /// A type of store that is no file.
    pub fn set(&mut self, name: &str, value: &str) -> Result<bool, Error> {
        let given = Some(value).filter(|value| !value.is_empty());
        let path = || given.map(|value| PathBuf::from(value.trim()));
        let secret = || given.map(SecretString::from);
        let text = || given.map(str::to_owned);
        match name {
            "ssl.keystore.location" | "ssl.certificate.location" => self.keystore = path(),
            "ssl.keystore.password" => self.keystore_password = secret(),
            "ssl.key.password" => self.key_password = secret(),
            "ssl.key.location" => self.key_file = path(),
            "ssl.keystore.key" | "ssl.key.pem" => self.key = secret(),
            "ssl.keystore.certificate.chain" | "ssl.certificate.pem" => self.chain = text(),
            "ssl.truststore.location" | "ssl.ca.location" => self.truststore = path(),
            "ssl.truststore.password" => self.truststore_password = secret(),
            "ssl.truststore.certificates" | "ssl.ca.pem" => self.trusted = text(),
            "ssl.keystore.type" | "ssl.truststore.type" => {
                let known = ["", "PEM", "PKCS12", "P12", "JKS"];
                if !known.contains(&value.trim().to_uppercase().as_str()) {
                    let text = format!("{name} is PEM, PKCS12 or JKS");
                    return Err(Error::new(ErrorKind::Setting, text));
                }
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Whether [`Stores::identity`] has anything to read.
    pub fn names_identity(&self) -> bool {
        let has_file = self.keystore.is_some() || self.key_file.is_some();
        has_file || self.key.is_some() || self.chain.is_some()
    }

    /// Whether [`Stores::trust`] has anything to read.
    pub fn names_trust(&self) -> bool {
        self.truststore.is_some() || self.trusted.is_some()
    }

    /// Reads the key and its chain; None if no setting names either. It blocks, and doesn't look at the clock.
    ///
    /// # Errors
    /// What is wrong, behind the name of the file or the setting.
    pub fn identity(&self) -> Result<Option<Identity>, Error> {
        let request = Request::Keys {
            store_password: self.keystore_password.as_ref(),
            key_password: self.key_password.as_ref(),
        };
        let files = [&self.keystore, &self.key_file];
        let texts = [
            ("ssl.keystore.certificate.chain", self.chain.as_deref()),
            (
                "ssl.keystore.key",
                self.key.as_ref().map(|key| key.expose_secret()),
            ),
        ];
        gather(&files, &texts, request, Identity::assemble)
    }

    /// Reads the authorities; None if no setting names any. It blocks.
    ///
    /// # Errors
    /// As [`Stores::identity`].
    pub fn trust(&self) -> Result<Option<Trust>, Error> {
        let password = self.truststore_password.as_ref();
        let texts = [("ssl.truststore.certificates", self.trusted.as_deref())];
        let trust = |contents: Contents| Trust::from_der(contents.certificates);
        gather(
            &[&self.truststore],
            &texts,
            Request::Certificates { password },
            trust,
        )
    }

    pub fn files(&self) -> Vec<&Path> {
        let all = [&self.keystore, &self.key_file, &self.truststore];
        all.into_iter().filter_map(Option::as_deref).collect()
    }
}

/// `texts` have the names of their settings beside them.
fn gather<T>(
    files: &[&Option<PathBuf>],
    texts: &[(&str, Option<&str>)],
    request: Request<'_>,
    make: fn(Contents) -> Result<T, Error>,
) -> Result<Option<T>, Error> {
    let mut contents = Contents::default();
    let mut places = Vec::new();
    let mut add = |place: String, bytes: &[u8]| {
        contents.extend(formats::read(bytes, request).map_err(|why| why.at(&place))?);
        places.push(place);
        Ok::<(), Error>(())
    };
    for path in files.iter().copied().flatten() {
        add(path.display().to_string(), &read_file(path)?)?;
    }
    for (setting, text) in texts {
        if let Some(text) = text {
            add((*setting).to_owned(), text.as_bytes())?;
        }
    }
    if places.is_empty() {
        return Ok(None);
    }
    let made = make(contents).map_err(|why| why.at(places.join(" and ")));
    made.map(Some)
}

fn read_file(path: &Path) -> Result<Vec<u8>, Error> {
    // The error would print the path, and this one holds a key.
    if path.to_string_lossy().contains("-----BEGIN") {
        let text = "a setting that names a file holds PEM text: use ssl.keystore.key, \
            ssl.keystore.certificate.chain or ssl.truststore.certificates for it";
        return Err(Error::new(ErrorKind::Setting, text));
    }
    let mut bytes = Vec::new();
    let read =
        File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    let shown = path.display();
    read.map_err(|why| Error::new(ErrorKind::Unreadable, format!("read {shown}: {why}")))?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(Error::format("it is too large for a key store").at(shown));
    }
    Ok(bytes)
}

#[cfg(test)]
#[path = "stores_test.rs"]
mod tests;
