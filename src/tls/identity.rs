//! A private key with its chain of certificates.

use std::fmt;
use std::sync::Arc;

use corelog_base::TimestampMs;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SigningKey};
use secrecy::SecretString;

use crate::certificate::Certificate;
use crate::error::{Error, ErrorKind};
use crate::formats::{self, Contents, Request};
use crate::provider::provider;

pub(crate) const VERSION_1_REMEDY: &str = "sign it again with an extension, such as \
    `openssl x509 -req … -extfile <(echo subjectAltName=DNS:HOST)`";

/// What one side of a connection shows to the other. Cheap to clone.
#[derive(Clone)]
pub struct Identity {
    key: Arc<CertifiedKey>,
    /// In the order of the chain. Never empty.
    certificates: Arc<[Certificate]>,
}

impl Identity {
    /// From one text with the key and the certificates, in any order.
    ///
    /// # Errors
    /// As [`Identity::from_der`]; the password doesn't fit.
    pub fn from_pem(pem: &[u8], password: Option<&SecretString>) -> Result<Self, Error> {
        let request = Request::Keys {
            store_password: None,
            key_password: password,
        };
        Self::assemble(formats::read(pem, request)?)
    }

    /// # Errors
    /// The key is of a kind that isn't supported, no certificate belongs to it, or one is of version 1.
    pub fn from_der(
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
    ) -> Result<Self, Error> {
        Self::assemble(Contents {
            keys: vec![key],
            certificates: chain,
        })
    }

    /// The certificate of the key.
    pub fn certificate(&self) -> &Certificate {
        &self.certificates[0]
    }

    /// The certificate of the key, then each one's issuer.
    pub fn certificates(&self) -> &[Certificate] {
        &self.certificates
    }

    pub fn chain(&self) -> &[CertificateDer<'static>] {
        &self.key.cert
    }

    pub fn certified_key(&self) -> Arc<CertifiedKey> {
        Arc::clone(&self.key)
    }

    /// Whether a client that connects to this host accepts the certificate's names.
    pub fn names(&self, host: &str) -> bool {
        match (
            ParsedCertificate::try_from(&self.key.cert[0]),
            ServerName::try_from(host),
        ) {
            (Ok(leaf), Ok(name)) => rustls::client::verify_server_name(&leaf, &name).is_ok(),
            _ => false,
        }
    }

    /// Looks only at the certificate of the key: the other side may know a newer one of an authority.
    ///
    /// # Errors
    /// It is not valid at that time.
    pub fn check_valid(&self, now: TimestampMs) -> Result<(), Error> {
        self.certificate().check_valid(now)
    }

    /// Takes the first key that has a certificate. A store may also hold certificates that belong to no key.
    pub(crate) fn assemble(contents: Contents) -> Result<Self, Error> {
        let parse = |der: CertificateDer<'static>| Ok((Certificate::parse(&der)?, der));
        let parsed = contents.certificates.into_iter().map(parse);
        let mut all: Vec<_> = parsed.collect::<Result<_, Error>>()?;
        let mut refusal = Error::format("there is no private key: is this a trust store?");
        for key in contents.keys {
            match find_leaf(key, &all) {
                Ok((key, leaf)) => return Self::chained(key, all.remove(leaf), all),
                Err(why) => refusal = why,
            }
        }
        Err(refusal)
    }

    fn chained(
        key: Arc<dyn SigningKey>,
        leaf: Parsed,
        mut rest: Vec<Parsed>,
    ) -> Result<Self, Error> {
        let mut chain = vec![leaf];
        while let Some((last, _)) = chain.last()
            && last.issuer != last.subject
            && let Some(next) = rest.iter().position(|(one, _)| one.subject == last.issuer)
        {
            chain.push(rest.remove(next));
        }
        // The other side has the root already, so its version doesn't matter.
        let old = chain.iter().enumerate().find(|(index, (one, _))| {
            one.is_version_1 && (*index == 0 || one.issuer != one.subject)
        });
        if let Some((_, (old, _))) = old {
            let subject = &old.subject;
            let text =
                format!("the certificate of {subject} is X.509 version 1: {VERSION_1_REMEDY}");
            return Err(Error::new(ErrorKind::Version1, text));
        }
        let (certificates, chain): (Vec<_>, Vec<_>) = chain.into_iter().unzip();
        Ok(Self {
            key: Arc::new(CertifiedKey::new(chain, key)),
            certificates: certificates.into(),
        })
    }
}

type Parsed = (Certificate, CertificateDer<'static>);

/// The key, and the index of its certificate. After a renewal there may be two: the one that lasts longer counts.
fn find_leaf(
    key: PrivateKeyDer<'static>,
    all: &[Parsed],
) -> Result<(Arc<dyn SigningKey>, usize), Error> {
    let key = provider().key_provider.load_private_key(key).map_err(|_| {
        Error::format(
            "the key is corrupt, or of a kind that is not supported: use RSA with 2048 bits or more, \
             ECDSA or Ed25519 (`keytool -genkeypair -keyalg RSA`)",
        )
    })?;
    let public = key.public_key().map(|public| public.to_vec());
    let own = all.iter().enumerate();
    let own = own.filter(|(_, (one, _))| Some(&one.public_key) == public.as_ref());
    match (own.max_by_key(|(_, (one, _))| one.not_after), all.first()) {
        (Some((index, _)), _) => Ok((key, index)),
        (None, None) => Err(Error::format("there is a key, but no certificate")),
        (None, Some((first, _))) => Err(Error::new(
            ErrorKind::KeyMismatch,
            format!(
                "the key does not match the certificate of {}: use the key that it was requested with",
                first.subject
            ),
        )),
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Identity({})", self.certificate().subject)
    }
}
