//! Whether this node enforces ACLs, who needs none, and where its audit log is.

use std::path::{Path, PathBuf};

use corelog_base::Principal;
use corelog_front::Access;
use corelog_front::audit::Audit;

use super::kafka::Meaning;
use super::settings::Settings;
use super::values::folder;

use crate::error::{Context, Error};

/// Kafka's name.
pub(super) const SUPER_USERS: &str = "super.users";

/// In the data directory.
const AUDIT_FILE: &str = "audit.log";
const AUDIT_FILE_BYTES: u64 = 64 << 20;

/// Kafka's own authorizers, with KRaft and before it. Their ACLs mean what corelog's do.
const AUTHORIZERS: [&str; 3] = [
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "kafka.security.authorizer.AclAuthorizer",
    "kafka.security.auth.SimpleAclAuthorizer",
];

#[derive(Clone, Debug)]
pub(crate) struct Authorization {
    /// None leaves it to the listeners.
    pub(super) enforce: Option<bool>,
    pub(super) super_users: Vec<Principal>,
    pub(super) audit_file: AuditFile,
    pub(super) audit_file_bytes_max: u64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum AuditFile {
    /// In the data directory, if ACLs are enforced.
    Default,
    Off,
    At(PathBuf),
}

impl Default for Authorization {
    fn default() -> Self {
        Self {
            enforce: None,
            super_users: Vec::new(),
            audit_file: AuditFile::Default,
            audit_file_bytes_max: AUDIT_FILE_BYTES,
        }
    }
}

impl Settings {
    /// Otherwise every user who can log in could do everything.
    pub(crate) fn enforces_acls(&self) -> bool {
        self.authorization.enforce == Some(true) || self.authenticates()
    }

    /// # Errors
    /// ACLs are turned off, and a listener authenticates.
    pub(super) fn check_authorization(&self) -> Result<(), String> {
        if self.authorization.enforce == Some(false) && self.authenticates() {
            Err("acl.enforce = false can't hold, because a listener authenticates its clients: leave it \
                 out. To let every user do everything, create ACLs for User:*"
                .into())
        } else {
            Ok(())
        }
    }

    /// Opens the audit log, if there is one.
    ///
    /// # Errors
    /// The file can't be opened.
    pub(crate) fn access(&self) -> Result<Access, Error> {
        let access = Access::enforcing(self.authorization.super_users.iter().cloned());
        access.set_enforced(self.enforces_acls());
        match self.audit_path() {
            Some(path) => Ok(access.with_audit(self.open_audit(&path)?)),
            None => Ok(access),
        }
    }

    /// Opens the audit log that this node would have if its own settings enforced ACLs.
    ///
    /// # Errors
    /// The file can't be opened.
    pub(crate) fn open_default_audit(&self, access: &Access) -> Result<(), Error> {
        match self.authorization.audit_file {
            AuditFile::Default => {
                access.open_audit(|| self.open_audit(&self.data.join(AUDIT_FILE)))
            }
            AuditFile::Off | AuditFile::At(_) => Ok(()),
        }
    }

    fn open_audit(&self, path: &Path) -> Result<Audit, Error> {
        let opened = Audit::to_file(path, self.authorization.audit_file_bytes_max);
        opened
            .with_context(|| format!("open the audit log {}", path.display()))
            .hint("; see audit.file")
    }

    fn audit_path(&self) -> Option<PathBuf> {
        match &self.authorization.audit_file {
            AuditFile::Default => self.enforces_acls().then(|| self.data.join(AUDIT_FILE)),
            AuditFile::Off => None,
            AuditFile::At(path) => Some(path.clone()),
        }
    }
}

/// As in Kafka, they are separated by semicolons: the subject of a certificate has commas.
pub(super) fn super_users(value: &str) -> Result<Vec<Principal>, String> {
    let names = value.split(';').map(str::trim).filter(|p| !p.is_empty());
    let principal = |text: &str| match text.strip_prefix("User:") {
        Some(name) if !name.is_empty() && name != "*" && !name.contains("User:") => {
            Ok(Principal::user(name))
        }
        _ => {
            Err("names users one by one, with semicolons between them: User:alice;User:bob".into())
        }
    };
    names.map(principal).collect()
}

pub(super) fn audit_file(value: &str) -> Result<AuditFile, String> {
    if value.eq_ignore_ascii_case("off") {
        Ok(AuditFile::Off)
    } else {
        folder(value).map(AuditFile::At)
    }
}

/// What one of Kafka's settings of authorization means; None for any other.
pub(super) fn meaning(name: &str, value: &str) -> Option<Meaning> {
    Some(match (name, value) {
        (SUPER_USERS | "authorizer.class.name", "") => Meaning::Silent,
        (SUPER_USERS, _) => Meaning::Own("acl.super_users", value.to_owned()),
        ("authorizer.class.name", _) if AUTHORIZERS.contains(&value) => {
            Meaning::Own("acl.enforce", "true".to_owned())
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::super::kafka;
    use super::*;

    fn settings(pairs: &[(&str, &str)]) -> Settings {
        let mut settings = Settings::default();
        for (name, value) in pairs {
            settings.set(name, value).unwrap();
        }
        settings
    }

    #[test]
    fn the_audit_log_comes_with_acls_unless_it_is_set() {
        let check = |pairs: &[(&str, &str)], enforces, path: Option<&str>| {
            let settings = settings(&[&[("data", "/d")], pairs].concat());
            assert_eq!(settings.enforces_acls(), enforces, "{pairs:?}");
            assert_eq!(settings.audit_path(), path.map(PathBuf::from), "{pairs:?}");
        };
        let on = ("acl.enforce", "true");
        check(&[], false, None);
        check(&[("acl.super_users", "User:a")], false, None);
        check(&[on], true, Some("/d/audit.log"));
        check(&[on, ("audit.file", "off")], true, None);
        check(&[("audit.file", "/l/a")], false, Some("/l/a"));
    }

    #[test]
    fn a_listener_that_authenticates_turns_acls_on_for_good() {
        let tls = ("native.protocol", "SSL");
        assert!(!settings(&[tls]).enforces_acls());
        let certificates = [tls, ("ssl.client.auth", "requested")];
        for pairs in [&certificates[..], &[("kafka.protocol", "SASL_SSL")]] {
            assert!(settings(pairs).enforces_acls(), "{pairs:?}");
            let off = settings(&[pairs, &[("acl.enforce", "false")]].concat());
            assert!(
                off.check().unwrap_err().contains("acl.enforce"),
                "{pairs:?}"
            );
        }
    }

    #[test]
    fn an_audit_log_that_cannot_be_opened_stops_the_start() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("missing/audit.log");
        let refused = settings(&[("audit.file", path.to_str().unwrap())]).access();
        assert!(refused.unwrap_err().to_string().ends_with("see audit.file"));
    }

    #[test]
    fn super_users_are_named_one_by_one() {
        let found = super_users(" User:a ;User:CN=b,O=c;").unwrap();
        assert_eq!(found, ["a", "CN=b,O=c"].map(Principal::user));
        for wrong in ["a", "user:a", "User:", "User:*", "User:a,User:b"] {
            assert!(super_users(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn kafkas_settings_are_applied_or_refused() {
        let class = "authorizer.class.name";
        let everyone = "allow.everyone.if.no.acl.found";
        let on = Meaning::Own("acl.enforce", "true".into());
        assert_eq!(kafka::meaning(class, AUTHORIZERS[0]), on);
        let users = Meaning::Own("acl.super_users", "User:a".into());
        assert_eq!(kafka::meaning("super.users", "User:a"), users);
        for (name, value) in [(class, ""), ("super.users", ""), (everyone, "False")] {
            assert_eq!(kafka::meaning(name, value), Meaning::Silent, "{name}");
        }
        for (name, value) in [(class, "org.example.Own"), (everyone, "true")] {
            let found = kafka::meaning(name, value);
            assert!(matches!(found, Meaning::Refused(_)), "{name}");
        }
    }
}
