//! Selects the node's security directory, and the stage of TLS between nodes with which it starts.
//!
//! The first matching row applies:
//!
//! | the node | its stage |
//! |---|---|
//! | has no security directory, and no token | none: it has no certificate |
//! | has stored a stage in `member.json` | that one |
//! | belongs to no cluster yet | require |
//! | is alone, and starts without `--insecure` | require |
//! | any other | off until `corelog security enable`, because peers or clients depend on that |

use std::path::PathBuf;
use std::time::Duration;

use corelog_auth::read_text_file;
use corelog_base::SettingUnit;
use corelog_data_dir::member::LocalMember;
use corelog_node_error::{Context, Error};
use corelog_peers::{MutualTls, PeerCredentials, PeerTlsStage};
use corelog_tls::StoreOptions;
use corelog_tls::authority::{JoinToken, SecurityDir};

use crate::NodeSettings;
use crate::values::{parse_host, parse_path};

const DAY_SECONDS: u64 = 24 * 3600;
/// The shortest lifetime of a node certificate. Certificates have a resolution of one second, and
/// are renewed after half of their lifetime.
const LIFETIME_SECONDS_MIN: u64 = 5;
/// The longest lifetime of a node certificate: ten years.
const LIFETIME_SECONDS_MAX: u64 = 3650 * DAY_SECONDS;

/// The settings `security.*`, and the TLS state that startup derives from them.
#[derive(Clone, Debug)]
pub struct SecuritySettings {
    dir: SecurityDirChoice,
    token: Option<TokenSource>,
    /// Additional host names for the node's certificate, beside those that the node detects.
    pub names: Vec<String>,
    pub certificate_lifetime: Duration,
    /// The state that startup has fixed, or `None` before that. Once it is set, queries no longer
    /// read files.
    started: Option<StartupSecurity>,
}

/// The value of `security.dir`.
#[derive(Clone, Debug)]
enum SecurityDirChoice {
    /// The default locations are searched.
    Auto,
    Explicit(SecurityDir),
    Off,
}

/// The join token, or the file that holds it.
#[derive(Clone, Debug)]
enum TokenSource {
    Text(JoinToken),
    File(PathBuf),
}

/// The security directory and the TLS between nodes with which the node has started.
#[derive(Clone, Debug)]
struct StartupSecurity {
    dir: Option<SecurityDir>,
    stage: PeerTlsStage,
    tls: Option<MutualTls>,
}

impl Default for SecuritySettings {
    fn default() -> Self {
        Self {
            dir: SecurityDirChoice::Auto,
            token: None,
            names: Vec::new(),
            certificate_lifetime: Duration::from_secs(90 * DAY_SECONDS),
            started: None,
        }
    }
}

impl SecuritySettings {
    /// Parses and stores `security.dir`: a path, or `off`.
    pub(super) fn set_dir(&mut self, value: &str) -> Result<(), String> {
        self.dir = match value {
            SecurityDir::OFF => SecurityDirChoice::Off,
            path => SecurityDirChoice::Explicit(SecurityDir::new(parse_path(path)?)),
        };
        Ok(())
    }

    pub(super) fn set_token(&mut self, value: &str) -> Result<(), String> {
        let token = value.parse().map_err(|reason| format!("is refused: {reason}"))?;
        self.token = Some(TokenSource::Text(token));
        Ok(())
    }

    pub(super) fn set_token_file(&mut self, value: &str) -> Result<(), String> {
        self.token = Some(TokenSource::File(parse_path(value)?));
        Ok(())
    }

    /// Parses and stores `security.names`, a comma-separated list of hosts.
    pub(super) fn set_names(&mut self, value: &str) -> Result<(), String> {
        let names = value.split(',').map(|name| parse_host(name.trim()));
        self.names = names.collect::<Result<_, _>>()?;
        Ok(())
    }

    /// Parses and stores `security.certificate_seconds`.
    pub(super) fn set_lifetime(&mut self, value: &str) -> Result<(), String> {
        let converted = SettingUnit::Seconds.parse_value(value).and_then(|n| u64::try_from(n).ok());
        let seconds = converted.or_else(|| value.parse().ok());
        let seconds = seconds.filter(|n| (LIFETIME_SECONDS_MIN..=LIFETIME_SECONDS_MAX).contains(n));

        let out_of_range =
            || format!("must be from {LIFETIME_SECONDS_MIN} seconds to 10 years, such as 90d");
        self.certificate_lifetime = Duration::from_secs(seconds.ok_or_else(out_of_range)?);
        Ok(())
    }

    /// Returns the join token, if one is configured. A token file is read at each call.
    ///
    /// # Errors
    /// If the file can't be read, or holds no valid token.
    pub fn token(&self) -> Result<Option<JoinToken>, Error> {
        match &self.token {
            None => Ok(None),
            Some(TokenSource::Text(token)) => Ok(Some(token.clone())),
            Some(TokenSource::File(path)) => {
                let shown = path.display();
                // The token's parser skips stray characters, and verifies a checksum.
                let file = read_text_file(path);
                let file = file.with_context(|| format!("read the token in {shown}"))?;
                file.text
                    .parse::<JoinToken>()
                    .map(Some)
                    .map_err(|refusal| Error::new(refusal.to_string()).context(shown))
            }
        }
    }
}

impl NodeSettings {
    /// Returns the security directory, if this node has a certificate or will get one with its
    /// token. The files may not exist before startup.
    pub fn security_dir(&self) -> Option<SecurityDir> {
        let SecuritySettings { dir, token, started, .. } = &self.security;
        match (started, dir) {
            (Some(started), _) => started.dir.clone(),
            (None, SecurityDirChoice::Off) => None,
            (None, SecurityDirChoice::Explicit(dir)) => Some(dir.clone()),
            (None, SecurityDirChoice::Auto) => SecurityDir::find(&self.data_dir)
                .or_else(|| token.is_some().then(|| SecurityDir::in_data_dir(&self.data_dir))),
        }
    }

    /// Returns the file with the password of the first administrator, if there is one.
    pub fn admin_password_file(&self) -> Option<PathBuf> {
        // Only the machine on which the cluster's authority was made has this file.
        let generated = self.security_dir().map(|dir| dir.admin_password_path());
        self.sasl.admin_password_file.clone().or(generated.filter(|path| path.exists()))
    }

    /// Returns the node's certificate as key store and the authority's as trust store, for
    /// listeners without their own. Returns `None` if there is no security directory.
    pub fn node_stores(&self) -> Option<StoreOptions> {
        self.security_dir().map(|dir| StoreOptions {
            keystore: Some(dir.node_key_store_path()),
            truststore: Some(dir.authority_certificate_path()),
            ..StoreOptions::default()
        })
    }

    /// Returns whether this node requires TLS from its peers when it starts.
    pub fn is_secure(&self) -> bool {
        self.stage_at_start() == PeerTlsStage::Require
    }

    /// Returns the stage of TLS between nodes with which this node starts, according to the table
    /// in the module documentation.
    pub fn stage_at_start(&self) -> PeerTlsStage {
        if let Some(started) = &self.security.started {
            return started.stage;
        }
        if self.security_dir().is_none() {
            return PeerTlsStage::Off;
        }

        // Ignore errors here, because startup reports them later.
        let member = LocalMember::load_blocking(&self.data_dir).ok().flatten();
        let member = member.unwrap_or_else(|| LocalMember::blank(0));
        let can_require_tls = member.members().count() <= 1 && !self.insecure;

        match member.tls_stage {
            PeerTlsStage::Off if self.has_new_data_dir() || can_require_tls => {
                PeerTlsStage::Require
            }
            stored => stored,
        }
    }

    /// Returns whether the data directory has no `node.json` yet.
    pub fn has_new_data_dir(&self) -> bool {
        !self.data_dir.join("node.json").exists()
    }

    /// Checks that the node has a security directory if it needs one. A member that has used TLS
    /// never starts without it.
    ///
    /// # Errors
    /// If there is none, although a token is set or the node has used TLS.
    pub(super) fn check_security_dir(&self) -> Result<(), String> {
        if self.security.started.is_some() || self.security_dir().is_some() {
            return Ok(());
        }
        if self.security.token.is_some() {
            return Err(
                "security.dir is off, so the token is of no use: leave out one of the two".into()
            );
        }

        match LocalMember::load_blocking(&self.data_dir) {
            Ok(Some(member))
                if member.tls_stage != PeerTlsStage::Off && !self.has_new_data_dir() =>
            {
                Err(format!(
                    "the node of {} uses TLS with other nodes, and finds no security directory: name it with \
                 --security-dir DIR. If it is lost, start with --token",
                    self.data_dir.display()
                ))
            }
            _ => Ok(()),
        }
    }

    /// Records the security directory and the TLS state, so that later queries read no files.
    /// `secured` is `None` if the node has no certificate.
    pub fn set_startup_security(&mut self, secured: Option<(SecurityDir, MutualTls)>) {
        let (dir, tls) = secured.unzip();
        let stage = tls.as_ref().map_or(PeerTlsStage::Off, MutualTls::stage);
        self.security.started = Some(StartupSecurity { dir, stage, tls });
    }

    /// Returns the credentials for connections between nodes. Nodes without `cluster.secret` use
    /// the empty secret.
    pub fn credentials(&self) -> PeerCredentials {
        let started = self.security.started.as_ref();
        PeerCredentials {
            secret: self.secret.clone().unwrap_or_default(),
            tls: started.and_then(|started| started.tls.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use corelog_auth::ExposeSecret;
    use corelog_base::NodeId;
    use corelog_tls::authority::CertificateAuthority;
    use corelog_tls::now;

    use super::*;

    /// Prepares a data directory and returns its settings. `members` is 0 for a directory without a
    /// cluster.
    fn settings(data: &std::path::Path, members: usize, stored: PeerTlsStage) -> NodeSettings {
        let mut member = LocalMember::for_test().with_sole_voter(NodeId(1));
        member.voters = vec![member.voters[0].clone(); members];
        member.tls_stage = stored;
        member.save_blocking(data);
        if members > 0 {
            std::fs::write(data.join("node.json"), "").unwrap();
        }

        let mut settings = NodeSettings { data_dir: data.to_owned(), ..NodeSettings::default() };
        settings.set("security.dir", "keys").unwrap();
        settings
    }

    #[test]
    fn only_a_node_that_nobody_counts_on_requires_tls_at_once() {
        for (members, stored, insecure, expected) in [
            (0, PeerTlsStage::Off, false, PeerTlsStage::Require),
            (0, PeerTlsStage::Off, true, PeerTlsStage::Require),
            (1, PeerTlsStage::Off, false, PeerTlsStage::Require),
            (1, PeerTlsStage::Off, true, PeerTlsStage::Off),
            (3, PeerTlsStage::Off, false, PeerTlsStage::Off),
            (3, PeerTlsStage::Dial, false, PeerTlsStage::Dial),
            (3, PeerTlsStage::Require, true, PeerTlsStage::Require),
        ] {
            let data = tempfile::tempdir().unwrap();
            let mut settings = settings(data.path(), members, stored);
            settings.insecure = insecure;
            let case = format!("{members} {stored:?} {insecure}");

            assert_eq!(settings.stage_at_start(), expected, "{case}");
            assert_eq!(settings.check_security_dir(), Ok(()));

            settings.set("security.dir", "off").unwrap();
            assert!(!settings.is_secure());
            let is_refused = settings.check_security_dir().is_err();
            assert_eq!(is_refused, stored != PeerTlsStage::Off, "{case}");
        }
    }

    #[test]
    fn a_wrong_token_is_not_repeated() {
        let refused = NodeSettings::default().set("security.token", "corelog1.nearly");
        let refused = refused.unwrap_err();
        assert!(refused.contains("altered or cut short") && !refused.contains("nearly"));
    }

    #[test]
    fn a_token_survives_mail_and_editors() {
        let token = CertificateAuthority::generate(now()).unwrap().issue_token(now(), None);
        let text = token.encode();
        let (start, end) = text.expose_secret().split_at(72);
        let wide = format!("\u{feff}{start}{end}\r\n");

        let file = tempfile::NamedTempFile::new().unwrap();
        let mut settings = NodeSettings::default();
        let path = file.path().to_str().unwrap();
        settings.set("security.token_file", path).unwrap();

        for bytes in [
            format!("> {start}\r\n> {end}\r\n").into_bytes(),
            format!("“{start}=\n\u{200b}{end}”").into_bytes(),
            wide.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        ] {
            std::fs::write(path, bytes).unwrap();
            assert_eq!(settings.security.token().unwrap().unwrap().id(), token.id());
        }
    }
}
