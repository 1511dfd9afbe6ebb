use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use corelog_base::{Principal, TimestampMs};
use serde_json::{Value, json};

use super::file::{AuditFile, OLDER_FILES};
use super::{Audit, Event, Fate, Line, Login, Verdict};

/// Audits a login of `user`, which has failed if there is a `refusal`.
fn login/*>record_login*/(audit: &Audit, user: &str, refusal: Option<&str>) {
    audit.login(Login {
        time: TimestampMs(1_709_210_096_007),
        address: ([10, 0, 0, 7], 4711).into(),
        listener: "SASL_SSL",
        mechanism: "PLAIN",
        principal: Some(&Principal::user(user)),
        refusal,
    });
}

/// Parses each line of an audit file.
fn lines/*>read_lines*/(path: &Path) -> Vec<Value> {
    let text = fs::read_to_string(path).unwrap();
    let parse = |line| serde_json::from_str(line).unwrap();
    text.lines().map(parse).collect()
}

fn mode/*>permission_bits*/(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[test]
fn a_login_is_one_line_whatever_the_client_calls_itself() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let audit = Audit::to_file(&path, 1 << 20).unwrap();
    let hostile_name = "a\"}\n{\"event\":\"login\"\u{1b}[2J";
    login(&audit, "billing", None);
    login(&audit, hostile_name, Some("wrong password"));
    login(&audit, &"ä".repeat(30_000), Some("no such user"));
    audit.flush();
    let written = lines(&path);
    let first = json!({
        "time": "2024-02-29T12:34:56.007Z", "event": "login", "principal": "User:billing",
        "address": "10.0.0.7:4711", "listener": "SASL_SSL", "mechanism": "PLAIN", "verdict": "allowed",
    });
    assert_eq!((written.len(), &written[0]), (3, &first));
    assert_eq!(written[1]["principal"], format!("User:{hostile_name}"));
    assert_eq!(written[1]["verdict"], "refused");
    assert_eq!(written[1]["reason"], "wrong password");
    assert_eq!(written[2]["principal"], format!("User:{}…", "ä".repeat(509)));
    assert_eq!(mode(&path), 0o600);
}

#[test]
fn a_file_that_was_moved_is_opened_again_and_is_private() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let moved = dir.path().join("moved");
    let audit = Audit::to_file(&path, 1 << 20).unwrap();
    login(&audit, "before", None);
    audit.flush();
    fs::rename(&path, &moved).unwrap();
    fs::write(&path, "").unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
    login(&audit, "after", None);
    audit.flush();
    assert_eq!(lines(&moved).len(), 1);
    assert_eq!(lines(&path)[0]["principal"], "User:after");
    assert_eq!(mode(&path), 0o600);
}

#[test]
fn full_files_are_rotated_and_the_oldest_goes() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let audit = Audit::to_file(&path, 400).unwrap();
    for number in 0..20 {
        login(&audit, &number.to_string(), None);
        audit.flush();
    }
    let files = fs::read_dir(dir.path()).unwrap().count();
    assert_eq!(files, 1 + OLDER_FILES as usize);
    let mut users = Vec::new();
    for suffix in [".4", ".3", ".2", ".1", ""] {
        let path = dir.path().join(format!("audit.log{suffix}"));
        assert!(fs::metadata(&path).unwrap().len() <= 400);
        assert_eq!(mode(&path), 0o600);
        users.extend(lines(&path).iter().map(|line| line["principal"].clone()));
    }
    let newest: Vec<String> = (10..20).map(|number| format!("User:{number}")).collect();
    assert_eq!(users, newest);
}

#[test]
fn a_link_is_not_rotated() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("stdout");
    let target = dir.path().join("target");
    symlink(&target, &path).unwrap();
    let audit = Audit::to_file(&path, 1).unwrap();
    for _ in 0..3 {
        login(&audit, "a", None);
        audit.flush();
    }
    assert!(path.is_symlink());
    assert_eq!(lines(&target).len(), 3);
}

#[test]
fn floods_of_logins_are_summed_and_leave_room_for_others() {
    let (audit, receiver) = Audit::queue();
    for number in 0..5000 {
        login(&audit, &number.to_string(), Some("wrong password"));
        login(&audit, "flood", None);
    }
    login(&audit, "billing", None);
    let written = receiver.lines();
    assert!(written.len() < 250 && audit.dropped() == 0);
    assert!(written.iter().any(|line| line["principal"] == "User:billing"));
    let counts = written.iter().map(|line| line["count"].as_u64().unwrap_or(1));
    assert_eq!(counts.sum::<u64>(), 10_001);
    login(&audit, "in the next interval", Some("wrong password"));
    assert_eq!(receiver.lines()[0]["event"], "login");
}

#[test]
fn failed_logins_from_many_addresses_are_bounded_together() {
    let (audit, receiver) = Audit::queue();
    for number in 0..20_000u32 {
        audit.put(|| Line {
            address: Some((number.to_be_bytes(), 1).into()),
            verdict: Some(Verdict::Refused),
            ..Line::new(TimestampMs(0), Event::Login)
        });
    }
    let written = receiver.lines();
    let counts = written.iter().map(|line| line["count"].as_u64().unwrap_or(1));
    assert!(written.len() < 1000 && counts.sum::<u64>() == 20_000);
}

#[test]
fn a_principal_that_fills_its_queue_loses_only_its_own_lines_and_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let (audit, receiver) = Audit::queue();
    let offer = |user: &str, event| {
        audit.offer(|| Line {
            principal: Some(user.into()),
            resource: Some("r".repeat(1000)),
            ..Line::new(TimestampMs(0), event)
        })
    };
    let queued = (0..)
        .take_while(|_| offer("flood", Event::Access) == Fate::Queued)
        .count();
    assert_eq!(offer("billing", Event::Access), Fate::Queued);
    assert_eq!(offer("flood", Event::Change), Fate::Queued);
    assert_eq!(audit.dropped(), 1);
    drop(audit);
    receiver.write_to(AuditFile::open(&path, 1 << 30).unwrap());
    let written = lines(&path);
    assert_eq!(written.len(), queued + 3);
    let loss_report = ["event", "principal", "count"].map(|key| &written[queued + 2][key]);
    assert_eq!(json!(loss_report), json!(["dropped", "flood", 1]));
}

#[test]
fn lines_that_cannot_be_written_are_counted_and_told_later/*>lines_that_cannot_be_written_are_counted_and_reported_later*/() {
    let dir = tempfile::tempdir().unwrap();
    let log_dir = dir.path().join("logs");
    let path = log_dir.join("audit.log");
    assert!(Audit::to_file(&path, 1 << 20).is_err());
    fs::create_dir(&log_dir).unwrap();
    let audit = Audit::to_file(&path, 1 << 20).unwrap();
    fs::remove_dir_all(&log_dir).unwrap();
    login(&audit, "lost", None);
    audit.flush();
    assert_eq!(audit.dropped(), 1);
    assert!(audit.failure().is_some());
    fs::create_dir(&log_dir).unwrap();
    login(&audit, "kept", None);
    audit.flush();
    let written = lines(&path);
    assert_eq!(audit.failure(), None);
    assert_eq!(written[0]["principal"], "User:kept");
    assert_eq!((written.len(), &written[1]["count"]), (2, &json!(1)));
}
