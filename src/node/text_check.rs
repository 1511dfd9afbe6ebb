//! The checks of `corelog config check` for the text of passwords and key files.
//!
//! They run even if other settings are invalid, so that one run names all files. No message has a
//! secret. Stored users are not checked: their credentials are salted hashes.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;

use corelog_auth::read_value_file;
use corelog_cluster::LEVEL_OF_SAFE_DEFAULTS;
use corelog_config::NodeSettings;
use corelog_enrolment::stored_feature_level;

/// The command that rewrites the characters beyond ASCII of a UTF-8 file as Java's escapes.
const ESCAPE_FOR_JAVA: &str = r#"perl -i -MEncode -pe 's/[\x80-\xff]+/join "", map { sprintf "\\u%04x", $_ } unpack "n*", encode "UTF-16BE", decode "UTF-8", $&/ge'"#;

/// Returns a message for each password file that is not text, and for a key file without keys.
/// Files that can't be read are left to [`crate::check_start`].
pub fn check_secret_files(settings: &NodeSettings) -> Vec<String> {
    let configs = settings.tls_configs().into_iter();
    let tls_files = configs.flat_map(|(_, config)| config.password_files.into_values());
    let files: BTreeSet<_> = tls_files.chain(settings.admin_password_file()).collect();

    // A pipe would be empty at the next read.
    let undecodable = files.iter().filter(|path| path.is_file()).filter_map(|path| {
        let error = read_value_file(path).err()?;
        (error.kind() == ErrorKind::InvalidData).then(|| format!("{}: {error}", path.display()))
    });
    undecodable.chain(settings.tier.client.check_key_file().err()).collect()
}

/// Returns a warning for each password of a JAAS line that has characters beyond ASCII. A Java
/// client sends other characters if it reads that password from a UTF-8 file.
///
/// # Errors
/// The same messages, if the node's upgrade from 0.6 is not finalized. That release accepts those
/// other characters too, so such a client may exist.
pub fn check_jaas_passwords(settings: &NodeSettings) -> Result<Vec<String>, Vec<String>> {
    let listeners = settings.sasl_listeners().unwrap_or_default();
    let users = listeners.iter().flat_map(|(_, sasl)| sasl.passwords.users_beyond_ascii());
    let messages = users.collect::<BTreeSet<_>>().into_iter().map(|user| {
        format!(
            "the password of user_{user} in sasl.jaas.config has characters beyond ASCII, and is \
             accepted only as UTF-8. Java reads its files as Latin-1. So choose a password in \
             ASCII, or run this for each Java client whose file is UTF-8: {ESCAPE_FOR_JAVA} \
             client.properties"
        )
    });
    let messages: Vec<String> = messages.collect();

    let level = stored_feature_level(settings, Path::new("")).unwrap_or(0);
    if !messages.is_empty() && !settings.has_new_data_dir() && level < LEVEL_OF_SAFE_DEFAULTS {
        let note = "a node starts with such a password, and this check passes with it once the \
                    upgrade is finalized";
        return Err([messages, vec![note.to_owned()]].concat());
    }
    Ok(messages.iter().map(|message| format!("warning: {message}")).collect())
}

#[cfg(test)]
mod tests {
    use corelog_config::SettingsLoader;
    use corelog_data_dir::member::LocalMember;

    use super::*;

    #[test]
    fn a_password_beyond_ascii_fails_the_check_until_the_upgrade_is_finalized() {
        let data = tempfile::tempdir().unwrap();
        let jaas =
            r#"org.apache.kafka.common.security.plain.PlainLoginModule required user_ann="ö";"#;
        let mut sources = SettingsLoader::default();
        sources.load_assignment(&format!("data={}", data.path().display()));
        sources.load_assignment(&format!("broker.sasl.jaas.config={jaas}"));
        sources.load_assignment("protocol=SASL_PLAINTEXT");
        sources.load_assignment("insecure=true");
        let settings = sources.valid_settings();
        assert_eq!(check_jaas_passwords(&settings).unwrap().len(), 1);

        std::fs::write(data.path().join("node.json"), "").unwrap();
        let mut member = LocalMember::blank(1);
        for (level, passes) in [(LEVEL_OF_SAFE_DEFAULTS - 1, false), (LEVEL_OF_SAFE_DEFAULTS, true)]
        {
            member.feature_level = level;
            member.save_blocking(data.path());
            assert_eq!(check_jaas_passwords(&settings).is_ok(), passes, "{level}");
        }
    }
}
