//! Reads keys from a file: AWS's `credentials`, a list of environment variables, or the CSV file
//! of AWS's console. No error quotes the file's content.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use corelog_base::DecodedText;
use object_store::aws::AwsCredential;

const FILE_BYTES_MAX: u64 = 1 << 20;
const DEFAULT_PROFILE: &str = "default";

/// The values of a file that are used.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum KeyField {
    AccessKey,
    SecretKey,
    SessionToken,
}

/// The fields of each profile. Lines before the first heading belong to the default profile.
type Profiles<'a> = BTreeMap<&'a str, BTreeMap<KeyField, &'a str>>;

/// Reads the keys of the file's only profile. Among several, it takes `profile` or the default one.
pub(crate) fn read_key_file(path: &Path, profile: Option<&str>) -> Result<AwsCredential, String> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
    read.map_err(|error| format!("cannot read the file: {error}"))?;
    parse_key_file(&bytes, profile)
}

fn parse_key_file(bytes: &[u8], profile: Option<&str>) -> Result<AwsCredential, String> {
    let text = DecodedText::decode(bytes)
        .map_err(|reason| format!("the file {reason}"))?
        .text;
    let mut profiles = parse_csv(&text).unwrap_or_else(|| parse_assignments(&text));
    let profile = profile.unwrap_or(DEFAULT_PROFILE);
    let fields = if profiles.len() > 1 {
        let missing = || {
            format!(
                "the file has several profiles, but not [{profile}]: choose one with AWS_PROFILE"
            )
        };
        profiles.remove(profile).ok_or_else(missing)?
    } else {
        profiles.into_values().next().unwrap_or_default()
    };
    let value = |field| {
        fields
            .get(&field)
            .filter(|value| !value.is_empty())
            .map(ToString::to_string)
    };
    Ok(AwsCredential {
        key_id: value(KeyField::AccessKey).ok_or("the file needs a line aws_access_key_id = …")?,
        secret_key: value(KeyField::SecretKey)
            .ok_or("the file needs a line aws_secret_access_key = …")?,
        token: value(KeyField::SessionToken),
    })
}

/// Parses a heading and one row. Returns `None` unless the heading names both keys.
fn parse_csv(text: &str) -> Option<Profiles<'_>> {
    let mut lines = text.lines().filter(|line| !line.starts_with(['#', ';']));
    let columns = lines.next()?.split(',').zip(lines.next()?.split(','));
    let mut fields = BTreeMap::new();
    fields.extend(columns.filter_map(|(name, value)| Some((field_named(name)?, unquote(value)))));
    (fields.len() > 1).then(|| [(DEFAULT_PROFILE, fields)].into())
}

/// Parses lines of `NAME = VALUE` under optional `[PROFILE]` headings.
fn parse_assignments(text: &str) -> Profiles<'_> {
    let mut profiles = Profiles::new();
    let mut profile = DEFAULT_PROFILE;
    for line in text.lines().map(str::trim) {
        if let Some((heading, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            profile = heading.trim().trim_start_matches("profile ");
        } else if let Some((name, value)) =
            line.trim_start_matches("export ").split_once(['=', ':'])
            && let Some(field) = field_named(name)
        {
            profiles
                .entry(profile)
                .or_default()
                .insert(field, unquote(value));
        }
    }
    profiles
}

/// Recognizes the names that AWS's tools, rclone and s3cmd use. A comment matches none.
fn field_named(name: &str) -> Option<KeyField> {
    let name = unquote(name).to_ascii_lowercase().replace(['_', ' '], "");
    match name.trim_start_matches("aws") {
        "accesskeyid" | "accesskey" => Some(KeyField::AccessKey),
        "secretaccesskey" | "secretkey" => Some(KeyField::SecretKey),
        "sessiontoken" => Some(KeyField::SessionToken),
        _ => None,
    }
}

/// Returns a value without its quotes, and without a comment after it.
fn unquote(value: &str) -> &str {
    let value = value.trim();
    let quoted = ['"', '\'']
        .into_iter()
        .find_map(|quote| value.strip_prefix(quote)?.split_once(quote));
    let commented = || {
        [" #", "\t#", " ;"]
            .into_iter()
            .find_map(|mark| value.split_once(mark))
    };
    quoted
        .or_else(commented)
        .map_or(value, |(value, _)| value.trim_end())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TWO_PROFILES: &str =
        "[a]\naccess_key=x\nsecret_key=y\n[profile b]\naccess_key=ID\nsecret_key=z";

    #[test]
    fn a_file_is_read_as_people_save_it() {
        for text in [
            "[default]\naws_access_key_id = ID\naws_secret_access_key = s/+#=\nregion = r\n",
            "[default]\naccess_key=ID\nsecret_key=s/+#=\n[b]\naccess_key=x\naws_session_token=t",
            "[store]\ntype = s3\naccess_key_id = ID ; new\nsecret_access_key = s/+#=  # new\n",
            "AWS_ACCESS_KEY_ID=ID\nAWS_SECRET_ACCESS_KEY=s/+#=\n# AWS_ACCESS_KEY_ID=old\nAWS_SESSION_TOKEN=",
            "export AWS_ACCESS_KEY_ID=\"ID\"\n\n  export AWS_SECRET_ACCESS_KEY='s/+#=' # new\n",
            "Access key ID,Secret access key\nID,s/+#=\n",
            "{\n \"AccessKeyId\": \"ID\",\n \"SecretAccessKey\": \"s/+#=\"\n}",
        ] {
            let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
            let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
            for bytes in [text.as_bytes(), windows.as_bytes(), &utf16] {
                let keys = parse_key_file(bytes, None).expect(text);
                assert_eq!(
                    (&*keys.key_id, &*keys.secret_key, keys.token),
                    ("ID", "s/+#=", None),
                    "{text}"
                );
            }
        }
        assert_eq!(
            parse_key_file(TWO_PROFILES.as_bytes(), Some("b"))
                .unwrap()
                .key_id,
            "ID"
        );
    }

    #[test]
    fn an_error_names_what_is_missing_and_quotes_nothing() {
        for (text, expected) in [
            ("", "aws_access_key_id"),
            ("ID:hunter2", "aws_access_key_id"),
            ("access_key=ID\naws_secret=hunter2", "aws_secret_access_key"),
            (TWO_PROFILES, "AWS_PROFILE"),
        ] {
            let error = parse_key_file(text.as_bytes(), None).unwrap_err();
            assert!(
                error.contains(expected) && !error.contains("hunter2"),
                "{error}"
            );
        }
    }
}
