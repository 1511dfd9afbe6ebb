//! Failed handshakes, in words that fit either side.

use std::io;

use corelog_base::TimestampMs;
use rustls::pki_types::UnixTime;
use rustls::{AlertDescription, CertificateError, InvalidMessage};

use crate::certificate::date;
use crate::identity::VERSION_1_REMEDY;

/// Whether a connection's first bytes are those of a TLS client.
pub fn starts_handshake(first_bytes: &[u8]) -> bool {
    first_bytes.starts_with(&[0x16, 0x03])
}

/// Whether a connection's first bytes are a TLS alert, which is what a TLS listener answers a plain client.
pub fn is_alert(first_bytes: &[u8]) -> bool {
    first_bytes.starts_with(&[0x15, 0x03])
}

/// Whether one side has refused the other. Another try won't help, unlike after a failure of the network.
pub fn is_tls_error(error: &io::Error) -> bool {
    inner(error).is_some()
}

/// What went wrong, with the remedy if one is known.
pub fn explain(error: &io::Error) -> String {
    match inner(error) {
        None => error.to_string(),
        Some(rustls::Error::InvalidCertificate(why)) => {
            format!("the other side's certificate {}", of_certificate(why))
        }
        Some(rustls::Error::AlertReceived(alert)) => of_alert(*alert),
        Some(rustls::Error::NoCertificatesPresented) => {
            "the other side has sent no certificate, and one is required: set its ssl.keystore.location".into()
        }
        Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
            "the other side does not speak TLS: check the port and security.protocol".into()
        }
        Some(rustls::Error::PeerIncompatible(why)) => format!("{INCOMPATIBLE} ({why:?})"),
        Some(other) => other.to_string(),
    }
}

const INCOMPATIBLE: &str = "the two sides have no TLS version or cipher in common: enable TLSv1.2 or TLSv1.3 with AES-GCM on both";

fn inner(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

fn of_certificate(why: &CertificateError) -> String {
    let day = |time: &UnixTime| {
        let seconds = i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
        date(TimestampMs(seconds.saturating_mul(1000)))
    };
    // rustls passes these on from its verifier, and has no names of its own for them.
    let is = |name: &str| matches!(why, CertificateError::Other(other) if format!("{other:?}").contains(name));
    match why {
        _ if matches!(
            why,
            CertificateError::UnknownIssuer | CertificateError::BadSignature
        ) || is("EndEntityUsedAsCa") =>
        {
            "is not signed by a trusted authority: add its authority to ssl.truststore.location"
                .into()
        }
        CertificateError::ExpiredContext { not_after, .. } => {
            format!("expired on {}: renew it", day(not_after))
        }
        CertificateError::NotValidYetContext { not_before, .. } => {
            format!("is not valid before {}: check both clocks", day(not_before))
        }
        CertificateError::NotValidForNameContext {
            expected,
            presented,
        } => format!(
            "does not name {} (it names: {}): connect by one of its names, or add this one to its subjectAltName",
            expected.to_str(),
            if presented.is_empty() {
                "nothing".into()
            } else {
                presented.join(", ")
            },
        ),
        CertificateError::InvalidPurposeContext { required, .. } => {
            format!("is not meant for {required}: issue it with that extendedKeyUsage")
        }
        _ if is("UnsupportedCertVersion") => format!("is X.509 version 1: {VERSION_1_REMEDY}"),
        _ if is("CaUsedAsEndEntity") => {
            "is that of an authority: issue one with basicConstraints=CA:FALSE".into()
        }
        other => format!("is refused: {other}"),
    }
}

fn of_alert(alert: AlertDescription) -> String {
    match alert {
        AlertDescription::CertificateRequired => {
            "the other side requires a certificate: set ssl.keystore.location".into()
        }
        AlertDescription::CertificateExpired => {
            "the other side says that this side's certificate has expired: renew it, or check both clocks".into()
        }
        AlertDescription::UnknownCA
        | AlertDescription::BadCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::DecryptError => format!(
            "the other side refuses this side's certificate ({alert:?}): its trust store must hold the authority, \
             and a server's certificate must name the host"
        ),
        AlertDescription::ProtocolVersion => INCOMPATIBLE.into(),
        other => format!("the other side has ended the handshake ({other:?}): its log says why"),
    }
}
