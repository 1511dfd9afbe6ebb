//! What a certificate may do in a trust store.
//!
//! Only the fields that decide this are decoded. Public bundles have old roots that [`crate::Certificate`] can't read.

use x509_cert::der::oid::AssociatedOid;
use x509_cert::der::{self, AnyRef, Decode, Encode};
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage, KeyUsage, SubjectAltName};

/// The first bytes of two optional fields of a certificate (RFC 5280, section 4.1).
const VERSION: u8 = 0xa0;
const EXTENSIONS: u8 = 0xa3;
/// `keyCertSign`, in the first byte of the key usage.
const SIGNS_CERTIFICATES: u8 = 0x04;

pub(crate) struct TrustEntry {
    pub(crate) role: Role,
    /// In DER, as is the subject.
    pub(crate) issuer: Vec<u8>,
    pub(crate) subject: Vec<u8>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Role {
    Authority,
    /// An authority that may have been meant for one client: it has signed itself, and has no key usage or has the
    /// extensions of a client. `openssl req -x509` makes such ones.
    DoubtfulAuthority,
    /// It vouches for itself alone.
    EndEntity,
}

impl TrustEntry {
    /// None if it is no certificate.
    pub(crate) fn read(certificate: &[u8]) -> Option<Self> {
        let fields = elements(elements(certificate).ok()?.first()?).ok()?;
        let has_version = fields.first()?.starts_with(&[VERSION]);
        let [_serial, _algorithm, issuer, _validity, subject, rest @ ..] =
            fields.get(usize::from(has_version)..)?
        else {
            return None;
        };
        let role = match rest.iter().find(|field| field.starts_with(&[EXTENSIONS])) {
            Some(extensions) => role(extensions).unwrap_or(Role::EndEntity),
            // Version 1 can't say what it is. Old roots have it, and so have clients that `openssl x509 -req` has signed.
            None if !has_version && issuer == subject => Role::DoubtfulAuthority,
            None => Role::EndEntity,
        };
        Some(Self {
            role: match role {
                Role::DoubtfulAuthority if issuer != subject => Role::Authority,
                role => role,
            },
            issuer: issuer.clone(),
            subject: subject.clone(),
        })
    }
}

fn elements(sequence: &[u8]) -> der::Result<Vec<Vec<u8>>> {
    let all = Vec::<AnyRef<'_>>::from_der(sequence)?;
    all.iter().map(Encode::to_der).collect()
}

/// As in Java, an authority has `CA:TRUE`, and `keyCertSign` if it has a key usage.
fn role(extensions: &[u8]) -> der::Result<Role> {
    let all = Vec::<Extension>::from_der(AnyRef::from_der(extensions)?.value())?;
    let find = |oid| {
        Some(
            all.iter()
                .find(|one| one.extn_id == oid)?
                .extn_value
                .as_bytes(),
        )
    };
    let constraints = find(BasicConstraints::OID)
        .map(Vec::<AnyRef<'_>>::from_der)
        .transpose()?;
    let is_authority = constraints
        .iter()
        .flatten()
        .next()
        .is_some_and(|ca| ca.decode_as::<bool>() == Ok(true));
    let usage = find(KeyUsage::OID).map(AnyRef::from_der).transpose()?;
    // A bit string starts with the count of its unused bits.
    let signs = usage.map(|bits| {
        bits.value()
            .get(1)
            .is_some_and(|byte| byte & SIGNS_CERTIFICATES != 0)
    });
    let is_for_connections = find(SubjectAltName::OID)
        .or(find(ExtendedKeyUsage::OID))
        .is_some();
    Ok(match (is_authority, signs) {
        (false, _) | (_, Some(false)) => Role::EndEntity,
        (true, Some(true)) if !is_for_connections => Role::Authority,
        (true, _) => Role::DoubtfulAuthority,
    })
}
