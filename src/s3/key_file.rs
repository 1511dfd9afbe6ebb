//! Reads keys from a file, whose ending decides the format: `.json`, `.csv`, or else INI, which is
//! both AWS's `credentials` and a list of `NAME=VALUE`. No error quotes the file's content.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use configparser::ini::Ini;
use corelog_base::{DecodedText, quote_path};
use object_store::aws::AwsCredential;
use serde_json::Value;

const FILE_BYTES_MAX: u64 = 1 << 20;
const DEFAULT_PROFILE: &str = "default";
/// The profile of the fields that are under no heading.
const UNNAMED_PROFILE: &str = "";
/// The parser for each ending. The first one also reads files with any other ending.
const FORMATS: [(&str, Parser); 3] = [("ini", parse_ini), ("json", parse_json), ("csv", parse_csv)];

/// The values of a file that are used.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum KeyField {
    AccessKey,
    SecretKey,
    SessionToken,
}

type Fields = BTreeMap<KeyField, String>;
/// The fields under each heading, including the headings that have none.
type Profiles = BTreeMap<String, Fields>;
type Parser = fn(&DecodedText) -> Result<Profiles, String>;

/// Reads the keys of `profile`. Without that name, it takes the default profile or the only one.
pub(crate) fn read_key_file(path: &Path, profile: Option<&str>) -> Result<AwsCredential, String> {
    let bytes = read_bytes(path).map_err(|error| format!("cannot read the file: {error}"))?;
    parse_key_file(&bytes, path, profile)
}

/// Checks the content of a key file. A file that can't be read passes.
pub(crate) fn check_key_file(path: &Path, profile: Option<&str>) -> Result<(), String> {
    read_bytes(path).map_or(Ok(()), |bytes| parse_key_file(&bytes, path, profile).map(drop))
}

fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn parse_key_file(
    bytes: &[u8],
    path: &Path,
    profile: Option<&str>,
) -> Result<AwsCredential, String> {
    let file = DecodedText::decode(bytes, path).map_err(|error| error.to_string())?;
    let keys = |parse: Parser| credential(&file, select_profile(parse(&file)?, profile)?);

    let ending = path.extension().unwrap_or_default();
    let format = FORMATS.into_iter().find(|(known, _)| ending.eq_ignore_ascii_case(known));
    let (_, parse) = format.unwrap_or(FORMATS[0]);

    // The other formats are tried only to name the remedy.
    keys(parse).map_err(|reason| match FORMATS.into_iter().find(|(_, other)| keys(*other).is_ok()) {
        Some((ending, _)) => format!(
            "the file needs the ending .{ending} for its format. Give its new name after you have \
             run: mv {old} {old}.{ending}",
            old = quote_path(path)
        ),
        None => reason,
    })
}

/// Builds the keys from the fields of a profile.
fn credential(file: &DecodedText, mut fields: Fields) -> Result<AwsCredential, String> {
    for value in fields.values() {
        file.check_value(value, line_of(file, value)).map_err(|error| error.to_string())?;
    }

    let mut value = |field| fields.remove(&field).filter(|value| !value.is_empty());
    Ok(AwsCredential {
        key_id: value(KeyField::AccessKey).ok_or("the file needs a line aws_access_key_id = …")?,
        secret_key: value(KeyField::SecretKey)
            .ok_or("the file needs a line aws_secret_access_key = …")?,
        token: value(KeyField::SessionToken),
    })
}

/// Returns the number of the line that has `value`, because the parsers report no positions. For a
/// value with escapes, that is the first line that is not UTF-8.
fn line_of(file: &DecodedText, value: &str) -> usize {
    let position = file.text.rfind(value).or_else(|| file.text.find(char::REPLACEMENT_CHARACTER));
    file.line_at(position.unwrap_or(0))
}

/// Returns the fields of the `chosen` profile. Another profile never stands in for it, because that
/// may belong to another account.
fn select_profile(mut profiles: Profiles, chosen: Option<&str>) -> Result<Fields, String> {
    let name = chosen.unwrap_or(DEFAULT_PROFILE);
    let has_heading = profiles.contains_key(name);
    profiles.retain(|_, fields| !fields.is_empty());
    if let Some(fields) = profiles.remove(name) {
        return Ok(fields);
    }

    if (name == DEFAULT_PROFILE || profiles.len() == 1)
        && let Some(fields) = profiles.remove(UNNAMED_PROFILE)
    {
        return Ok(fields);
    }
    if profiles.is_empty() || (profiles.len() == 1 && chosen.is_none() && !has_heading) {
        return Ok(profiles.into_values().next().unwrap_or_default());
    }
    Err(format!(
        "the file has no keys for the profile [{name}]: choose another one with AWS_PROFILE"
    ))
}

/// Parses JSON, in which each object with keys is a profile.
fn parse_json(file: &DecodedText) -> Result<Profiles, String> {
    let document = serde_json::from_str(&file.text);
    let document = document.map_err(|error| format!("line {} is not JSON", error.line()))?;

    let mut profiles = Profiles::new();
    collect_json_profiles(UNNAMED_PROFILE, &document, &mut profiles);
    Ok(profiles)
}

/// Adds each JSON object with keys as a profile, under the `name` that it has in its parent. The
/// JSON parser limits the depth.
fn collect_json_profiles(name: &str, value: &Value, profiles: &mut Profiles) {
    for element in value.as_array().into_iter().flatten() {
        collect_json_profiles(name, element, profiles);
    }

    let mut fields = Fields::new();
    for (member_name, member) in value.as_object().into_iter().flatten() {
        fields.extend(field_named(member_name).zip(member.as_str().map(|text| text.trim().into())));
        collect_json_profiles(member_name, member, profiles);
    }
    if fields.get(&KeyField::AccessKey).is_some_and(|key| !key.is_empty()) {
        // AWS's and Ceph's tools wrap their output in these members.
        let is_wrapper = ["AccessKey", "Credentials", "keys"].contains(&name);
        profiles.insert(if is_wrapper { UNNAMED_PROFILE } else { name }.to_owned(), fields);
    }
}

/// Parses the heading that names both keys, and the first row after it that has a value.
fn parse_csv(file: &DecodedText) -> Result<Profiles, String> {
    let mut options = csv::ReaderBuilder::new();
    options.has_headers(false).flexible(true).comment(Some(b'#')).trim(csv::Trim::All);
    let records = options.from_reader(file.text.as_bytes()).into_records().map_while(Result::ok);
    let mut rows = records.filter(|row| row.iter().any(|cell| !cell.is_empty()));

    let heading = rows.find(|row| row.iter().filter_map(field_named).count() > 1);
    let (heading, row) = heading.zip(rows.next()).ok_or(
        "the file needs the heading Access key ID,Secret access key and a row, both with commas. \
         For other separators, run: sed -i 's/[;|\\t]/,/g' FILE",
    )?;

    // The library keeps single quotes, and double quotes that follow a space.
    let cells = row.iter().map(|cell| {
        let inner = |quote: char| cell.strip_prefix(quote)?.strip_suffix(quote);
        inner('"').or_else(|| inner('\'')).unwrap_or(cell)
    });
    let columns = heading.iter().zip(cells);
    let fields = columns.filter_map(|(name, value)| Some((field_named(name)?, value.to_owned())));
    Ok(Profiles::from([(UNNAMED_PROFILE.to_owned(), fields.collect())]))
}

/// Parses lines of `NAME = VALUE` or `NAME: VALUE`, under optional `[PROFILE]` headings.
fn parse_ini(file: &DecodedText) -> Result<Profiles, String> {
    let mut ini = Ini::new_cs();
    ini.set_default_section(UNNAMED_PROFILE);
    // Garage's output has titles between `====`.
    ini.set_comment_symbols(&['#', ';', '=']);
    // The library would cut a secret at any of these symbols.
    ini.set_inline_comment_symbols(Some(&[]));

    let mut profiles = Profiles::new();
    for (heading, entries) in ini.read(file.text.clone())? {
        let profile = heading.trim_start_matches("profile ").trim();
        let fields = profiles.entry(profile.to_owned()).or_default();
        for (name, text) in entries {
            let field = field_named(name.trim_start_matches("export "));
            let Some(text) = text else {
                continue;
            };

            let value = ini_value(&text);
            if value.is_none() && (field.is_some() || further_words(&text).any(assigns_key)) {
                let line = line_of(file, &text);
                return Err(format!(
                    "line {line} has more than NAME=VALUE: split it, or put the value in quotes"
                ));
            }
            let Some((field, value)) = field.zip(value) else {
                continue;
            };

            // The library doesn't keep the order, so neither name can override the other.
            if fields.insert(field, value.to_owned()).is_some_and(|other| other != value) {
                return Err("the file has one key under two names: remove one of them".into());
            }
        }
    }
    Ok(profiles)
}

/// Returns a value without its quotes and its comment. Returns `None` if a shell's further
/// assignment or separator follows, which must not become a part of a key.
fn ini_value(text: &str) -> Option<&str> {
    let quoted =
        ['"', '\''].into_iter().find_map(|quote| text.strip_prefix(quote)?.split_once(quote));
    if let Some((value, rest)) = quoted {
        let rest = rest.split('#').next().unwrap_or_default();
        return (!rest.contains('=')).then_some(value.trim());
    }

    let comment = [" #", "\t#", " ;", "\t;"].into_iter().filter_map(|start| text.find(start)).min();
    let value = text[..comment.unwrap_or(text.len())].trim_end();
    let has_command = further_words(value)
        .any(|word| word.contains('=') || word == "export" || assigns_key(word));
    (!has_command && !value.ends_with(';') && !value.ends_with(" \\")).then_some(value)
}

/// Iterates over the words after the first one, as a shell separates them.
fn further_words(text: &str) -> impl Iterator<Item = &str> {
    text.split([' ', '\t', ';']).skip(1)
}

/// Returns whether `word` begins with the name of a [`KeyField`] and `=` or `:`.
fn assigns_key(word: &str) -> bool {
    word.split_once(['=', ':']).is_some_and(|(name, _)| field_named(name).is_some())
}

/// Recognizes the names that AWS's tools, MinIO, Garage, Ceph, rclone and s3cmd use.
fn field_named(name: &str) -> Option<KeyField> {
    let is_ignored = |c: char| c.is_whitespace() || "_-".contains(c);
    let name = name.to_ascii_lowercase().replace(is_ignored, "");
    match name.trim_start_matches("aws") {
        "accesskeyid" | "accesskey" | "keyid" => Some(KeyField::AccessKey),
        "secretaccesskey" | "secretkey" => Some(KeyField::SecretKey),
        "sessiontoken" | "securitytoken" => Some(KeyField::SessionToken),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TWO_PROFILES: &str =
        "[a]\naccess_key=x\nsecret_key=y\n[profile b]\naccess_key=ID\nsecret_key=z";

    fn parse(name: &str, bytes: &[u8], profile: Option<&str>) -> Result<AwsCredential, String> {
        parse_key_file(bytes, Path::new(name), profile)
    }

    #[test]
    fn a_file_is_read_as_people_save_it() {
        for (name, text) in [
            ("k", "[default]\naws_access_key_id = ID\naws_secret_access_key = s/+#=\nregion = r\n"),
            (
                "k",
                "[default]\naccess_key=ID\nsecret_key=s/+#=\n[b]\naccess_key=x\naws_session_token=t",
            ),
            (
                "k.conf",
                "[store]\ntype = s3\naccess_key_id = ID ; new\nsecret_access_key = s/+#=  # new\n",
            ),
            (
                "k.env",
                "AWS_ACCESS_KEY_ID=ID\nAWS_SECRET_ACCESS_KEY=s/+#=\n# AWS_ACCESS_KEY_ID=old\nAWS_SESSION_TOKEN=",
            ),
            (
                "k",
                "export AWS_ACCESS_KEY_ID=\"ID\"\n\n  export AWS_SECRET_ACCESS_KEY='s/+#=' # new\n",
            ),
            (
                "k",
                "==== KEY ====\nKey name: mine\nKey ID: ID\nSecret key: s/+#=\nCan create buckets: false\n",
            ),
            (
                "k.json",
                r#"{"url":"http://a.test","accessKey":"ID","secretKey":"s\/+#=","api":"s3v4"}"#,
            ),
            ("k.json", r#"{"keys": [{"user": "u", "access_key": "ID", "secret_key": "s/+#="}]}"#),
            ("k.JSON", "{\n \"AccessKeyId\": \"ID\",\n \"SecretAccessKey\": \"s/+#=\"\n}"),
            ("k.csv", "Keys\n\nAccess key ID,Secret access key\n,\n\"ID\",s/+#=\n"),
            ("k.csv", "Access key ID,Secret access key\nID,s/+#=\n"),
            ("k.csv", "Access key ID, Secret access key\n'ID', \"s/+#=\"\n"),
        ] {
            let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
            let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
            for bytes in [text.as_bytes(), windows.as_bytes(), &utf16] {
                let keys = parse(name, bytes, None).expect(text);
                assert_eq!(
                    (&*keys.key_id, &*keys.secret_key, keys.token),
                    ("ID", "s/+#=", None),
                    "{text}"
                );
            }
        }

        assert_eq!(parse("k", TWO_PROFILES.as_bytes(), Some("b")).unwrap().key_id, "ID");
    }

    #[test]
    fn no_other_profile_stands_in_for_the_chosen_one() {
        for (start, profile, is_used) in [
            ("[a]", Some("b"), false),
            ("[default]", Some("b"), false),
            ("[b]\nrole_arn=r\n[a]", Some("b"), false),
            ("[default]\nsso_session=s\n[a]", None, false),
            ("[drive]\ntype=drive\n[a]", None, true),
            ("", Some("b"), true),
        ] {
            let text = format!("{start}\naccess_key=x\nsecret_key=y");
            assert_eq!(parse("k", text.as_bytes(), profile).is_ok(), is_used, "{start}");
        }
    }

    #[test]
    fn a_secret_keeps_its_separators_and_a_token_has_two_names() {
        let text = b"access_key=x\nsecret_key='a b;C=d,e'\naws_security_token=t";
        let keys = parse("k", text, None).unwrap();
        assert_eq!((&*keys.secret_key, keys.token.as_deref()), ("a b;C=d,e", Some("t")));
    }

    #[test]
    fn latin_1_in_a_comment_changes_no_key() {
        let text = b"# B\xFCro\naccess_key=x ; B\xFCro\nsecret_key=K\xC3\xB6 ln";
        let keys = parse("k", text, None).unwrap();
        assert_eq!((&*keys.key_id, &*keys.secret_key), ("x", "Kö ln"));
    }

    #[test]
    fn an_error_names_the_remedy_and_quotes_nothing() {
        let cases: [(&str, &[u8], &str); 17] = [
            ("k", b"", "aws_access_key_id"),
            ("k", b"ID:hunter2", "aws_access_key_id"),
            ("k", b"access_key=ID\naws_secret=hunter2", "aws_secret_access_key"),
            ("k", TWO_PROFILES.as_bytes(), "AWS_PROFILE"),
            ("k", b"# \xFC\naccess_key=ID\nsecret_key=hunter2\xF6", "line 3 is not UTF-8"),
            ("k", b"access_key=ID\nsecret_key=hunter2 AWS_REGION=r", "line 2 has more than"),
            ("k", b"access_key=ID\nsecret_key='hunter2'; session_token=t", "line 2 has more than"),
            ("k", b"access_key=ID\nsecret_key=hunter2;", "line 2 has more than"),
            ("k", b"access_key=ID\nsecret_key=hunter2; export secret_key", "line 2 has more than"),
            ("k", b"access_key: ID\nsecret_key: hunter2 session_token: t", "line 2 has more than"),
            ("k", b"key_id=ID\nsecret_key=hunter2\nA=b session_token=t", "line 3 has more than"),
            ("k", b"{\n\"accessKey\": \"ID\",\n\"secretKey\": \"hunter2\"\n}", "mv k k.json"),
            ("k", b"key_id=ID\nsecret_key=a\naws_secret_access_key=hunter2", "under two names"),
            ("k", b"Access key ID,Secret access key\nID,hunter2", "mv k k.csv"),
            ("k.json", b"access_key=ID\nsecret_key=hunter2", "mv k.json k.json.ini"),
            ("k.json", b"{\n\"secretKey\": hunter2}", "line 2 is not JSON"),
            ("k.csv", b"Access key ID;Secret access key\nID;hunter2", "with commas"),
        ];

        for (name, bytes, expected) in cases {
            let error = parse(name, bytes, None).unwrap_err();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
        }
    }
}
