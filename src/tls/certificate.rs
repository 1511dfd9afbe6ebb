//! Parses the names and dates of X.509 certificates. Nothing here verifies a signature.

use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use corelog_base::TimestampMs;
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::der::{DateTime, Decode, Encode, Tag, Tagged};
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::name::Name;
use x509_cert::time::Time;

use crate::error::{Error, ErrorKind};

/// The names, validity period and public key of an X.509 certificate.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CertificateInfo {
    /// The subject in the form of RFC 2253, exactly as Java prints it. So ACLs that were written
    /// for Kafka match the same client.
    pub subject: String,
    /// The issuer's name, in the same form as the subject.
    pub issuer: String,
    /// The start of the validity period (inclusive).
    pub not_before: TimestampMs,
    /// The end of the validity period (inclusive).
    pub not_after: TimestampMs,
    /// The DNS names among the subject alternative names.
    pub dns_names: Vec<String>,
    /// The IP addresses among the subject alternative names.
    pub ip_addresses: Vec<IpAddr>,
    /// The URIs among the subject alternative names.
    pub uris: Vec<String>,
    /// Whether the certificate is older than X.509 version 3, which an intermediate one needs.
    pub(crate) is_version_1: bool,
    /// The SubjectPublicKeyInfo, in DER.
    pub(crate) public_key: Vec<u8>,
}

impl CertificateInfo {
    /// Parses a certificate in DER, without verifying it.
    ///
    /// # Errors
    /// If the bytes are not a certificate.
    pub fn parse(der: &[u8]) -> Result<Self, Error> {
        Self::decode(der)
            .map_err(|error| Error::invalid_format(format!("a certificate is corrupt ({error})")))
    }

    /// Checks that `now` is within the certificate's validity period.
    ///
    /// # Errors
    /// If the certificate has expired, or is not valid yet.
    pub fn check_valid(&self, now: TimestampMs) -> Result<(), Error> {
        let problem = if now > self.not_after {
            format!("expired on {}: renew it", format_date(self.not_after))
        } else if now < self.not_before {
            let start = format_date(self.not_before);
            format!("is not valid before {start}: check this host's clock")
        } else {
            return Ok(());
        };

        let message = format!("the certificate of {} {problem}", self.subject);
        Err(Error::new(ErrorKind::Expired, message))
    }

    /// Extracts the fields from a certificate in DER, and returns the library's error on failure.
    fn decode(der: &[u8]) -> x509_cert::der::Result<Self> {
        let x509 = x509_cert::Certificate::from_der(der)?;
        let signed = x509.tbs_certificate();
        let to_timestamp = |time: Time| timestamp_from_unix(time.to_unix_duration());
        let mut certificate = Self {
            subject: format_rfc2253(signed.subject())?,
            issuer: format_rfc2253(signed.issuer())?,
            not_before: to_timestamp(signed.validity().not_before),
            not_after: to_timestamp(signed.validity().not_after),
            dns_names: Vec::new(),
            ip_addresses: Vec::new(),
            uris: Vec::new(),
            is_version_1: signed.version() != x509_cert::Version::V3,
            public_key: signed.subject_public_key_info().to_der()?,
        };

        let names = signed.get_extension::<SubjectAltName>()?;
        for name in names.into_iter().flat_map(|(_, names)| names.0) {
            match name {
                GeneralName::DnsName(name) => certificate.dns_names.push(name.to_string()),
                GeneralName::UniformResourceIdentifier(uri) => {
                    certificate.uris.push(uri.to_string());
                }
                GeneralName::IpAddress(octets) => {
                    certificate.ip_addresses.extend(ip_from_octets(octets.as_bytes()));
                }
                _ => {}
            }
        }

        Ok(certificate)
    }
}

/// Returns the current time of the operating system's clock.
pub fn now() -> TimestampMs {
    timestamp_from_unix(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default())
}

/// Formats a timestamp like `2027-01-31 12:00:00 UTC`.
pub fn format_date(time_ms: TimestampMs) -> String {
    let seconds = u64::try_from(time_ms.0 / 1000).unwrap_or(0);
    let time = DateTime::from_unix_duration(Duration::from_secs(seconds));
    let text = time.unwrap_or(DateTime::INFINITY).to_string();
    text.replace('T', " ").replace('Z', " UTC")
}

fn timestamp_from_unix(since_1970: Duration) -> TimestampMs {
    TimestampMs(i64::try_from(since_1970.as_millis()).unwrap_or(i64::MAX))
}

/// Converts 4 or 16 bytes to an IP address.
fn ip_from_octets(octets: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(octets).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(octets).map(IpAddr::from)).ok()
}

/// Formats a distinguished name like Java's `X500Principal.getName()`. The format of `x509_cert`
/// differs in keywords and escapes.
fn format_rfc2253(name: &Name) -> x509_cert::der::Result<String> {
    let mut parts = Vec::new();
    for part in name.iter_rdn() {
        let attributes: Result<Vec<String>, _> = part.iter().map(format_attribute).collect();
        parts.push(attributes?.join("+"));
    }

    // RFC 2253 lists the parts in the reverse of their encoded order.
    parts.reverse();
    Ok(parts.join(","))
}

/// Formats one attribute of a distinguished name, such as `CN=broker`. If the type has no keyword
/// or the value is not text, the value is `#` and its DER in hex.
fn format_attribute(attribute: &AttributeTypeAndValue) -> x509_cert::der::Result<String> {
    const KEYWORDS: [(&str, &str); 9] = [
        ("2.5.4.3", "CN"),
        ("2.5.4.6", "C"),
        ("2.5.4.7", "L"),
        ("2.5.4.8", "ST"),
        ("2.5.4.9", "STREET"),
        ("2.5.4.10", "O"),
        ("2.5.4.11", "OU"),
        ("0.9.2342.19200300.100.1.1", "UID"),
        ("0.9.2342.19200300.100.1.25", "DC"),
    ];

    let oid = attribute.oid.to_string();
    let keyword = KEYWORDS.iter().find(|(keyword_oid, _)| *keyword_oid == oid);
    let keyword = keyword.map(|(_, keyword)| *keyword);

    let value = &attribute.value;
    if let (Some(keyword), Some(text)) = (keyword, decode_asn1_string(value.tag(), value.value())) {
        return Ok(format!("{keyword}={}", escape_attribute_value(&text)));
    }

    Ok(format!("{}=#{}", keyword.unwrap_or(&oid), hex::encode(value.to_der()?)))
}

/// Decodes an ASN.1 string. Returns `None` if it is not valid text, because a lossy conversion
/// could give two subjects the same name.
fn decode_asn1_string(tag: Tag, bytes: &[u8]) -> Option<String> {
    match tag {
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String => {
            String::from_utf8(bytes.to_vec()).ok()
        }
        Tag::TeletexString => Some(bytes.iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            let (units, rest) = bytes.as_chunks::<2>();
            let units: Vec<u16> = units.iter().copied().map(u16::from_be_bytes).collect();
            String::from_utf16(&units).ok().filter(|_| rest.is_empty())
        }
        _ => None,
    }
}

/// Escapes the special characters and the leading and trailing blanks of a value in a distinguished
/// name, as Java does.
fn escape_attribute_value(text: &str) -> String {
    const BLANKS: [char; 2] = [' ', '\r'];

    let trimmed_range =
        text.len() - text.trim_start_matches(BLANKS).len()..text.trim_end_matches(BLANKS).len();
    let mut escaped = String::new();
    for (position, character) in text.char_indices() {
        if character == '\0' {
            escaped.push_str("\\00");
            continue;
        }
        if ",=+<>#;\"\\".contains(character) || !trimmed_range.contains(&position) {
            escaped.push('\\');
        }
        escaped.push(character);
    }

    escaped
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::CertificateDer;
    use rustls::pki_types::pem::PemObject;

    use super::*;

    fn certificate_with_unusual_names() -> CertificateInfo {
        let der = CertificateDer::from_pem_slice(include_bytes!("fixtures/names.pem"));
        CertificateInfo::parse(&der.unwrap()).unwrap()
    }

    /// The expected text is what Java 17 prints for this certificate.
    #[test]
    fn a_subject_is_written_as_java_writes_it() {
        let java = r#"1.2.840.113549.1.9.1=#160d61406578616d706c652e6f7267,CN=\ two \<words\>\ ,2.5.4.5=#130137,OU=x\=y+UID=\#1,O=A\, B \+ \"C\",STREET=a\;b,ST=Köln,C=DE,DC=org"#;
        let certificate = certificate_with_unusual_names();
        assert_eq!(certificate.subject, java);
        assert_eq!(certificate.issuer, "CN=middle");
        assert_eq!(certificate.dns_names, ["localhost"]);
        assert_eq!(certificate.ip_addresses, [IpAddr::from([127, 0, 0, 1])]);
    }

    #[test]
    fn a_certificate_is_valid_between_its_dates() {
        let certificate = certificate_with_unusual_names();
        let check = |time_ms: i64| certificate.check_valid(TimestampMs(time_ms));
        let first = certificate.not_before.0;
        let last = certificate.not_after.0;

        assert_eq!((check(first), check(last)), (Ok(()), Ok(())));
        assert!(check(first - 1).unwrap_err().to_string().contains("clock"));
        assert!(check(last + 1).unwrap_err().to_string().contains("expired on 21"));
        assert_eq!(format_date(TimestampMs(86_401_500)), "1970-01-02 00:00:01 UTC");
    }
}
