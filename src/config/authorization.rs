//! The authorization settings: ACL enforcement, super users and the audit log.

use std::path::{Path, PathBuf};

use corelog_base::Principal;
use corelog_front::AccessControl;
use corelog_front::audit::AuditLog;
use corelog_node_error::{Context, Error};
use corelog_tls::authority::ADMIN;

use super::kafka::Translation;
use super::settings::NodeSettings;
use super::values::parse_path;

/// Kafka's name for the setting `acl.super_users`.
pub(super) const SUPER_USERS: &str = "super.users";

/// The default name of the audit log, in the data directory.
const DEFAULT_AUDIT_FILE: &str = "audit.log";
/// The default size at which the audit log is rotated.
const DEFAULT_AUDIT_FILE_BYTES_MAX: u64 = 64 << 20;

/// Kafka's built-in authorizers, for KRaft and for ZooKeeper. Their ACLs have the same semantics as
/// corelog's.
const KAFKA_AUTHORIZER_CLASSES: [&str; 3] = [
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "kafka.security.authorizer.AclAuthorizer",
    "kafka.security.auth.SimpleAclAuthorizer",
];

/// The settings `acl.*` and `audit.*`.
#[derive(Clone, Debug)]
pub(crate) struct AuthorizationSettings {
    /// The value of `acl.enforce`. If `None`, ACLs are enforced when any listener authenticates its
    /// clients.
    pub(super) enforce: Option<bool>,
    /// The principals that may do everything without an ACL.
    pub(super) super_users: Vec<Principal>,
    pub(super) audit_file: AuditFile,
    /// The size at which the audit log is rotated.
    pub(super) audit_file_bytes_max: u64,
}

/// The location of the audit log, as set by `audit.file`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum AuditFile {
    /// The audit log is in the data directory if ACLs are enforced, and is off otherwise.
    Default,
    Off,
    Path(PathBuf),
}

impl Default for AuthorizationSettings {
    fn default() -> Self {
        Self {
            enforce: None,
            super_users: Vec::new(),
            audit_file: AuditFile::Default,
            audit_file_bytes_max: DEFAULT_AUDIT_FILE_BYTES_MAX,
        }
    }
}

impl NodeSettings {
    /// Returns whether these settings enforce ACLs. Authentication implies enforcement, because
    /// otherwise every user who can log in could do everything.
    pub fn enforces_acls(&self) -> bool {
        self.authorization.enforce == Some(true) || self.authenticates_clients()
    }

    /// Returns the principal that no token and no client certificate may name, if there is one.
    ///
    /// The cluster gives the first administrator its ACLs unasked, and an outside issuer may give
    /// that name to anybody. The operator allows that by making the name a super user.
    pub fn reserved_principal(&self) -> Option<Principal> {
        let admin = Principal::user(ADMIN);
        (!self.authorization.super_users.contains(&admin)).then_some(admin)
    }

    /// Validates `acl.enforce`.
    ///
    /// # Errors
    /// If ACLs are turned off although a listener authenticates its clients.
    pub(super) fn check_authorization(&self) -> Result<(), String> {
        if self.authorization.enforce == Some(false) && self.authenticates_clients() {
            Err("acl.enforce = false is not allowed, because a listener authenticates its clients: leave it \
                 out. To let every user do everything, create ACLs for User:*"
                .into())
        } else {
            Ok(())
        }
    }

    /// Builds the node's access control state, and opens the audit log if one is configured.
    ///
    /// # Errors
    /// If the audit log can't be opened.
    pub fn build_access_control(&self) -> Result<AccessControl, Error> {
        let access = AccessControl::enforcing(self.authorization.super_users.iter().cloned());
        access.set_enforced(self.enforces_acls());
        match self.audit_path() {
            Some(path) => Ok(access.with_audit(self.open_audit(&path)?)),
            None => Ok(access),
        }
    }

    /// Opens the audit log in the data directory, unless `audit.file` is set. This is needed when
    /// the cluster enforces ACLs and the local settings don't.
    ///
    /// # Errors
    /// If the file can't be opened.
    pub fn open_default_audit(&self, access: &AccessControl) -> Result<(), Error> {
        match self.authorization.audit_file {
            AuditFile::Default => {
                access.open_audit(|| self.open_audit(&self.data_dir.join(DEFAULT_AUDIT_FILE)))
            }
            AuditFile::Off | AuditFile::Path(_) => Ok(()),
        }
    }

    /// Opens the audit log at `path`, with the configured rotation size.
    fn open_audit(&self, path: &Path) -> Result<AuditLog, Error> {
        let opened = AuditLog::to_file(path, self.authorization.audit_file_bytes_max);
        opened
            .with_context(|| format!("open the audit log {}", path.display()))
            .hint("; see audit.file")
    }

    /// Returns the path of the audit log, or `None` if auditing is off.
    fn audit_path(&self) -> Option<PathBuf> {
        match &self.authorization.audit_file {
            AuditFile::Default => {
                self.enforces_acls().then(|| self.data_dir.join(DEFAULT_AUDIT_FILE))
            }
            AuditFile::Off => None,
            AuditFile::Path(path) => Some(path.clone()),
        }
    }
}

/// Parses the value of `acl.super_users`. As in Kafka, semicolons separate the principals, because
/// a certificate's subject contains commas.
pub(super) fn parse_super_users(value: &str) -> Result<Vec<Principal>, String> {
    let names = value.split(';').map(str::trim).filter(|p| !p.is_empty());
    let parse_principal = |text: &str| match text.strip_prefix("User:") {
        Some(name) if !name.is_empty() && name != "*" && !name.contains("User:") => {
            Ok(Principal::user(name))
        }
        _ => Err("must list individual users, separated by semicolons: User:alice;User:bob".into()),
    };
    names.map(parse_principal).collect()
}

/// Parses the value of `audit.file`: a path, or `off`.
pub(super) fn parse_audit_file(value: &str) -> Result<AuditFile, String> {
    if value.eq_ignore_ascii_case("off") {
        Ok(AuditFile::Off)
    } else {
        parse_path(value).map(AuditFile::Path)
    }
}

/// Translates Kafka's `super.users` and `authorizer.class.name`. Returns `None` for any other
/// setting, and for a custom authorizer class.
pub(super) fn translate_setting(name: &str, value: &str) -> Option<Translation> {
    Some(match (name, value) {
        (SUPER_USERS | "authorizer.class.name", "") => Translation::Redundant,
        (SUPER_USERS, _) => Translation::Mapped("acl.super_users", value.to_owned()),
        ("authorizer.class.name", _) if KAFKA_AUTHORIZER_CLASSES.contains(&value) => {
            Translation::Mapped("acl.enforce", "true".to_owned())
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::super::kafka;
    use super::*;

    fn settings(pairs: &[(&str, &str)]) -> NodeSettings {
        let mut settings = NodeSettings::default();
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
            assert!(off.check().unwrap_err().contains("acl.enforce"), "{pairs:?}");
        }
    }

    #[test]
    fn an_audit_log_that_cannot_be_opened_stops_the_start() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("missing/audit.log");
        let refused = settings(&[("audit.file", path.to_str().unwrap())]).build_access_control();
        assert!(refused.unwrap_err().to_string().ends_with("see audit.file"));
    }

    #[test]
    fn super_users_are_named_one_by_one() {
        let principals = parse_super_users(" User:a ;User:CN=b,O=c;").unwrap();
        assert_eq!(principals, ["a", "CN=b,O=c"].map(Principal::user));
        for invalid in ["a", "user:a", "User:", "User:*", "User:a,User:b"] {
            assert!(parse_super_users(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn kafkas_settings_are_applied_or_refused() {
        let class = "authorizer.class.name";
        let everyone = "allow.everyone.if.no.acl.found";
        let on = Translation::Mapped("acl.enforce", "true".into());
        assert_eq!(kafka::translate_setting(class, KAFKA_AUTHORIZER_CLASSES[0]), on);

        let users = Translation::Mapped("acl.super_users", "User:a".into());
        assert_eq!(kafka::translate_setting("super.users", "User:a"), users);

        for (name, value) in [(class, ""), ("super.users", ""), (everyone, "False")] {
            assert_eq!(kafka::translate_setting(name, value), Translation::Redundant, "{name}");
        }

        for (name, value) in [(class, "org.example.Own"), (everyone, "true")] {
            let translation = kafka::translate_setting(name, value);
            assert!(matches!(translation, Translation::Refused(_)), "{name}");
        }
    }
}
