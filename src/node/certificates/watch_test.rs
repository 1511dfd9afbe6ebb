use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use corelog_base::TimestampMs;
use corelog_config::NodeSettings;
use corelog_tls::authority::{CertificateAuthority, SecurityDir};
use corelog_tls::now;
use corelog_tls::testing::TestAuthority;

use super::CertificateWatcher;
use super::expiry::expiry_warning;

const DAY_MS: i64 = 24 * 3600 * 1000;

fn in_days(days: i64) -> TimestampMs {
    TimestampMs(now().0 + days * DAY_MS)
}

/// Returns a PEM key store whose certificate expires in `days` days.
fn key_store(name: &str, days: i64) -> String {
    TestAuthority::new("root").issue_until(name, &["127.0.0.1"], in_days(days)).pem()
}

/// Writes `text` as a key store, and returns settings that use it, with the store's path.
fn tls_settings(dir: &Path, text: &str) -> (NodeSettings, PathBuf) {
    let mut settings = NodeSettings::default();
    let path = dir.join("broker.pem");
    fs::write(&path, text).unwrap();

    settings.set("protocol", "SSL").unwrap();
    settings.set("ssl.keystore.location", path.to_str().unwrap()).unwrap();
    (settings, path)
}

/// Polls once, and returns the changed findings: `kind: message`, or the kind alone if cleared.
fn poll(certificates: &mut CertificateWatcher, now: TimestampMs) -> String {
    certificates.reload_changed(now);
    let lines = certificates.update_findings(now).into_iter().map(|(kind, message)| {
        format!(
            "{}{}",
            kind.name(),
            message.map_or(String::new(), |message| format!(": {message}"))
        )
    });
    lines.collect::<Vec<_>>().join("\n")
}

#[test]
fn a_bad_file_keeps_the_old_certificate_and_a_good_one_ends_the_warnings() {
    let dir = tempfile::tempdir().unwrap();
    let (mut settings, path) = tls_settings(dir.path(), &key_store("old", 40));
    let certificates = &mut CertificateWatcher::load(&mut settings).unwrap();
    assert_eq!(poll(certificates, now()), "");

    let late = in_days(11);
    assert!(
        poll(certificates, late)
            .starts_with("certificate_expires: the certificate of CN=old expires on 20")
    );

    let new = key_store("new", 400);
    for (bad, expected) in
        [(&new[..new.len() - 40], "cut short"), (&key_store("older", -1), "CN=older expired")]
    {
        fs::write(&path, bad).unwrap();
        // The writer may not be done.
        assert_eq!(poll(certificates, late), "");
        let findings = poll(certificates, late);
        assert!(
            findings.starts_with("certificate_not_reloaded: ") && findings.contains(expected),
            "{findings}"
        );
        assert_eq!(poll(certificates, late), "");
    }

    fs::write(&path, &new).unwrap();
    poll(certificates, late);
    assert_eq!(poll(certificates, late), "certificate_expires\ncertificate_not_reloaded");
}

#[test]
fn a_file_that_cannot_be_used_stops_the_start() {
    let dir = tempfile::tempdir().unwrap();
    for (text, expected) in
        [(key_store("old", -1), "expired on"), (String::new(), "broker.pem: it is empty")]
    {
        let (mut settings, _) = tls_settings(dir.path(), &text);
        let error = CertificateWatcher::load(&mut settings).err().unwrap().to_string();
        assert!(error.contains(expected) && error.lines().count() == 1, "{error}");
        assert!(settings.tls_listeners().is_err());
    }
}

#[test]
fn a_password_is_read_from_its_file() {
    let dir = tempfile::tempdir().unwrap();
    let (mut settings, path) = tls_settings(dir.path(), "");
    fs::write(path, include_bytes!("../../tls/fixtures/legacy.p12")).unwrap();
    let credentials = dir.path().join("credentials");
    settings.set("ssl.keystore.credentials", credentials.to_str().unwrap()).unwrap();
    assert!(
        CertificateWatcher::load(&mut settings).err().unwrap().to_string().contains("credentials")
    );

    fs::write(credentials, "store-secret\n").unwrap();
    assert!(CertificateWatcher::load(&mut settings).is_ok());
}

#[test]
fn a_readable_key_and_a_host_that_is_not_named_are_reported() {
    let dir = tempfile::tempdir().unwrap();
    let (mut settings, path) = tls_settings(dir.path(), &key_store("broker", 400));
    let certificates = CertificateWatcher::load(&mut settings).unwrap();

    fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
    assert_eq!(certificates.configuration_warnings(&settings), [""; 0]);

    fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
    settings.set("kafka.advertise", "other:1").unwrap();
    let warnings = certificates.configuration_warnings(&settings);
    assert!(
        warnings.len() == 2
            && warnings[0].contains("chmod 600")
            && warnings[1].contains("advertised host is other"),
        "{warnings:?}"
    );
}

#[test]
fn a_certificate_of_short_life_is_named_in_its_last_quarter() {
    let issued = TestAuthority::new("root").issue_until("short", &[], TimestampMs(4 * DAY_MS));
    let identity = issued.identity();
    let warning_at = |ms| expiry_warning(identity.certificates().iter(), TimestampMs(ms));

    assert_eq!(warning_at(3 * DAY_MS), None);
    assert_eq!(
        warning_at(3 * DAY_MS + 1).unwrap(),
        "the certificate of CN=short expires on 1970-01-05 00:00:00 UTC"
    );
    assert!(warning_at(5 * DAY_MS).unwrap().contains("expired"));
}

#[test]
fn no_warning_advises_replacing_the_files_that_the_node_writes() {
    let temp = tempfile::tempdir().unwrap();
    let dir = SecurityDir::new(temp.path());
    let mut settings = NodeSettings::default();
    let authority = CertificateAuthority::generate(now()).unwrap();
    fs::write(dir.authority_certificate_path(), authority.anchor().to_pem()).unwrap();
    fs::write(dir.node_key_store_path(), key_store("node", 8)).unwrap();

    let path = temp.path().to_str().unwrap();
    settings.set("security.dir", path).unwrap();
    settings.set("security.certificate_seconds", "8d").unwrap();

    let mut certificates = CertificateWatcher::load(&mut settings).unwrap();
    assert_eq!(poll(&mut certificates, in_days(5)), "");

    for (time, remedy) in [
        (in_days(7), "should have renewed"),
        (authority.anchor().not_after(), "security authority"),
    ] {
        let findings = poll(&mut certificates, time);
        assert!(findings.contains(remedy) && !findings.contains("replace"), "{findings}");
    }
}
