//! Tests which certificates the entries of a trust store make trusted.

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, CustomExtension, DnType, IsCa, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};
use rustls::pki_types::pem::PemObject;

use super::*;
use crate::{explain, server_name};

type Signer = CertifiedIssuer<'static, KeyPair>;

const AUTHORITY: IsCa = IsCa::Ca(BasicConstraints::Unconstrained);
const UNKNOWN/*>UNTRUSTED*/: &str = "is not signed by a trusted authority";

/// Creates a certificate that `issuer` signs, or else a self-signed one.
fn make/*>make_certificate*/(
    name: &str,
    issuer: Option<&Signer>,
    change: impl FnOnce(&mut CertificateParams),
) -> Signer {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name.push(DnType::CommonName, name);
    change(&mut parameters);
    let key = KeyPair::generate().unwrap();
    match issuer {
        Some(issuer) => Signer::signed_by(parameters, key, issuer).unwrap(),
        None => Signer::self_signed(parameters, key).unwrap(),
    }
}

fn trust/*>trust_store_with*/(entry: &CertificateDer<'static>) -> Trust {
    Trust::from_der(vec![entry.clone()]).unwrap()
}

/// Verifies `leaf` as a client and as a server against a trust store with only `entry`. The entry
/// is also sent after the leaf.
#[track_caller]
fn check(entry: &CertificateDer<'static>, leaf: &CertificateDer<'_>, expected: &str) {
    let trust = trust(entry);
    let chain = [entry.clone()];
    let now = UnixTime::now();
    let client = Clients::new(&trust).verify_client_cert(leaf, &chain, now);
    let verifier = Servers {
        trust,
        checks_name: false,
    };
    let server = verifier.verify_server_cert(leaf, &chain, &server_name("a").unwrap(), &[], now);
    for refusal in [client.err(), server.err()] {
        let message = refusal.map_or("passes".into(), |error| explain(&std::io::Error::other(error)));
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn each_entry_vouches_for_itself_and_only_an_authority_for_others() {
    let root = make("root", None, |p| p.is_ca = AUTHORITY);
    for (is_ca, usages, issued) in [
        (IsCa::NoCa, &[][..], UNKNOWN),
        (IsCa::ExplicitNoCa, &[KeyUsagePurpose::KeyCertSign], UNKNOWN),
        (AUTHORITY, &[KeyUsagePurpose::DigitalSignature], UNKNOWN),
        (AUTHORITY, &[KeyUsagePurpose::KeyCertSign], "passes"),
        (AUTHORITY, &[], "passes"),
    ] {
        for issuer in [None, Some(&root)] {
            let entry = make("billing", issuer, |p| {
                (p.is_ca, p.key_usages) = (is_ca, usages.to_vec())
            });
            check(entry.der(), entry.der(), "passes");
            check(
                entry.der(),
                make("admin", Some(&entry), |_| {}).der(),
                issued,
            );
            check(entry.der(), make("billing", issuer, |_| {}).der(), UNKNOWN);
            check(entry.der(), root.der(), UNKNOWN);
            let is_ambiguous = is_ca == AUTHORITY && usages.is_empty() && issuer.is_none();
            assert_eq!(
                trust(entry.der()).doubtful_authorities().len(),
                usize::from(is_ambiguous)
            );
        }
    }
}

#[test]
fn an_entry_with_corrupt_names_is_no_authority() {
    let names = CustomExtension::from_oid_content(&[2, 5, 29, 17], vec![0x30, 2, 5, 0]);
    let entry = make("billing", None, |p| p.custom_extensions.push(names));
    assert!(Certificate::parse(entry.der()).is_err());
    check(
        entry.der(),
        make("admin", Some(&entry), |_| {}).der(),
        UNKNOWN,
    );
}

#[test]
fn an_entry_still_needs_its_dates_its_version_and_the_host_s_name() {
    let expired = make("a", None, |p| p.not_after = date_time_ymd(2000, 1, 1));
    check(expired.der(), expired.der(), "expired on 2000");
    let early = make("a", None, |p| p.not_before = date_time_ymd(4000, 1, 1));
    check(early.der(), early.der(), "not valid before 4000");
    let version_1 = CertificateDer::from_pem_slice(include_bytes!("fixtures/version1.pem")).unwrap();
    check(&version_1, &version_1, "version 1: sign it again");
    assert!(trust(&version_1).roots().is_empty());
    let leaf = CertificateDer::from_pem_slice(include_bytes!("fixtures/leaf.pem")).unwrap();
    let verifier = Servers {
        trust: trust(&leaf),
        checks_name: true,
    };
    let passes = |host| {
        verifier
            .verify_server_cert(
                &leaf,
                &[],
                &server_name(host).unwrap(),
                &[],
                UnixTime::now(),
            )
            .is_ok()
    };
    assert!(passes("localhost") && !passes("other"));
    assert!(trust(&leaf).issuers()[0].as_ref().ends_with(b"middle"));
}
