//! Parses a configuration file: as Kafka's properties if its name ends with `.properties`, and
//! otherwise as TOML.

use std::path::Path;

use corelog_auth::{Property, parse_properties};
use corelog_base::{DecodedText, TextError};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::format_mismatch::{check_properties_file, check_toml_file, properties_hint};
use super::sources::RawSetting;

const CORES_KEY: &str = "cores";

/// The format of a configuration file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum FileFormat {
    /// Each name includes its section: `kafka.listen`, `broker.num.partitions`.
    Toml,
    /// The names are Kafka's. The file may contain corelog's settings too.
    Properties,
}

/// A parsed configuration file.
#[derive(Debug)]
pub(super) struct ConfigFile {
    pub(super) format: FileFormat,
    /// The settings that could be decoded.
    pub(super) pairs: Vec<RawSetting>,
    /// One error for each other setting.
    pub(super) undecodable: Vec<TextError>,
    /// Warnings about values that may have been parsed differently than intended.
    pub(super) warnings: Vec<String>,
}

/// Parses the configuration file at `path`, whose content is `file`.
///
/// # Errors
/// If the content doesn't have the format that the name requires.
pub(super) fn parse_config_file(file: &DecodedText, path: &Path) -> Result<ConfigFile, String> {
    let is_properties = path.extension().is_some_and(|e| e.eq_ignore_ascii_case("properties"));
    let parsed =
        if is_properties { parse_properties_file(file, path) } else { parse_toml_file(file, path) };
    let mut parsed = parsed.map_err(|reason| format!("{}, {reason}", path.display()))?;

    let is_decoded = |text: &str| file.check_value(text, 1).is_ok();
    parsed.pairs.retain(|pair| is_decoded(&pair.name) && is_decoded(&pair.value));
    Ok(parsed)
}

fn parse_properties_file(file: &DecodedText, path: &Path) -> Result<ConfigFile, String> {
    let entries = parse_properties(&file.text);
    check_properties_file(&entries, parse_toml(&file.text, path).ok().as_deref(), file, path)?;

    let check = |Property { line, name, value }: &Property| {
        file.check_value(name, *line).and(file.check_value(value, *line)).err()
    };
    let undecodable = entries.iter().filter_map(check).collect();

    let as_setting = |Property { line, name, value }| RawSetting {
        name,
        value,
        origin: format!("{}, line {line}", path.display()),
    };
    let pairs: Vec<RawSetting> = entries.into_iter().map(as_setting).collect();
    let warnings = pairs.iter().filter_map(inline_comment_warning).collect();
    Ok(ConfigFile { format: FileFormat::Properties, pairs, undecodable, warnings })
}

fn parse_toml_file(file: &DecodedText, path: &Path) -> Result<ConfigFile, String> {
    let entries = parse_properties(&file.text);
    let pairs = parse_toml(&file.text, path).map_err(|error| {
        describe_toml_error(file, &error) + &properties_hint(&entries, path).unwrap_or_default()
    })?;
    check_toml_file(&entries, &pairs, file)?;

    // Only this second form of the document has the positions of its values.
    let document = DeTable::parse(&file.text).map_err(|error| describe_toml_error(file, &error))?;
    let mut undecodable = Vec::new();
    find_undecodable(
        file,
        &Spanned::new(document.span(), DeValue::Table(document.into_inner())),
        &mut undecodable,
    );
    Ok(ConfigFile { format: FileFormat::Toml, pairs, undecodable, warnings: Vec::new() })
}

fn parse_toml(text: &str, path: &Path) -> Result<Vec<RawSetting>, toml::de::Error> {
    let mut pairs = Vec::new();
    flatten("", &text.parse()?, &path.display().to_string(), &mut pairs);
    Ok(pairs)
}

/// Appends an error for each key and string in `value` that is not UTF-8.
fn find_undecodable(file: &DecodedText, value: &Spanned<DeValue<'_>>, errors: &mut Vec<TextError>) {
    let check = |text: &str, position| file.check_value(text, file.line_at(position)).err();
    match value.get_ref() {
        DeValue::String(text) => errors.extend(check(text, value.span().start)),
        DeValue::Array(items) => items.iter().for_each(|item| find_undecodable(file, item, errors)),
        DeValue::Table(table) => {
            for (key, member) in table {
                errors.extend(check(key.get_ref(), key.span().start));
                find_undecodable(file, member, errors);
            }
        }
        _ => {}
    }
}

/// Returns a warning if the value seems to end in a comment, which the properties format keeps. The
/// warning omits the value, because it may be a secret.
fn inline_comment_warning(RawSetting { name, value, origin: from }: &RawSetting) -> Option<String> {
    (value.contains(" #") || value.contains("\t#")).then(|| {
        format!(
            "warning: {from}: the value of {name} includes the # and all after it, as in Kafka. Give a \
             comment a line of its own"
        )
    })
}

/// Formats a TOML syntax error with its line number. The line itself is omitted, because it may
/// hold a secret under any name.
fn describe_toml_error(file: &DecodedText, error: &toml::de::Error) -> String {
    let span = error.span().unwrap_or_default();
    let line = file.line_at(span.start);
    if let Err(error) = file.check_value(file.text.get(span).unwrap_or_default(), line) {
        return error.to_string();
    }

    let content = file.text.lines().nth(line - 1);
    let has_non_breaking_space = content.is_some_and(|content| content.contains('\u{a0}'));
    let hint = if has_non_breaking_space {
        " (the line has a non-breaking space: type an ordinary one)"
    } else {
        ""
    };
    format!("line {line}: {}{hint}", error.message())
}

/// Appends each value of a TOML table to `pairs`, under its dotted name. An array becomes a
/// comma-separated list.
fn flatten(prefix: &str, table: &toml::Table, path: &str, pairs: &mut Vec<RawSetting>) {
    for (name, value) in table {
        let name = format!("{prefix}{name}");
        let value = match value {
            toml::Value::Table(inner) => {
                flatten(&format!("{name}."), inner, path, pairs);
                continue;
            }
            toml::Value::String(text) => text.clone(),
            toml::Value::Array(items) => {
                let text =
                    |item: &toml::Value| item.as_str().map_or(item.to_string(), str::to_owned);
                let list = items.iter().map(text).collect::<Vec<_>>().join(",");
                // `cores = [3]` means CPU 3. Without the comma it would mean three cores.
                if name == CORES_KEY && items.len() == 1 { list + "," } else { list }
            }
            other => other.to_string(),
        };

        pairs.push(RawSetting { name, value, origin: path.to_owned() });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(name: &str, bytes: impl AsRef<[u8]>) -> Result<ConfigFile, String> {
        let path = Path::new(name);
        parse_config_file(&DecodedText::decode(bytes.as_ref(), path).unwrap(), path)
    }

    fn check(name: &str, bytes: impl AsRef<[u8]>, expected: &[(&str, &str)]) -> ConfigFile {
        let file = parse(name, bytes).unwrap();
        let pairs = file.pairs.iter().map(|pair| (pair.name.as_str(), pair.value.as_str()));
        assert_eq!(pairs.collect::<Vec<_>>(), expected);
        file
    }

    #[test]
    fn a_secret_is_never_repeated() {
        for text in [
            "[cluster]\nsecret = hidden\n",
            "[cluster]\nsecret = \"hidden\n",
            "[broker]\n\"ssl.keystore.key\" = hidden\n",
        ] {
            let error = parse("f", text).unwrap_err();
            assert!(!error.contains("hidden") && error.contains("line 2"), "{error}");
        }
    }

    #[test]
    fn a_blank_that_looks_like_another_is_named() {
        let error = parse("f", "data =\u{a0}\"/srv\"\n").unwrap_err();
        assert!(error.contains("non-breaking space"), "{error}");
    }

    #[test]
    fn a_value_that_keeps_its_comment_is_warned_of() {
        let file = check("f.properties", "log.dirs=/srv # fast", &[("log.dirs", "/srv # fast")]);
        let [warning] = &file.warnings[..] else { panic!("{file:?}") };
        assert!(warning.contains("f.properties, line 1: the value of log.dirs"), "{warning}");
    }

    #[test]
    fn the_ending_decides_the_format() {
        check(
            "f.properties",
            "num.partitions=3\nrack=1.10",
            &[("num.partitions", "3"), ("rack", "1.10")],
        );
        check("f.PROPERTIES", "data=/srv", &[("data", "/srv")]);
        check("f.properties", "data = \"/srv\"", &[("data", "/srv")]);
        check("f.toml", "data = \"/srv\" # fast", &[("data", "/srv")]);
        check("f", "kafka.listen = \"h:1\"", &[("kafka.listen", "h:1")]);
        check("f", "broker.num.partitions = 3", &[("broker.num.partitions", "3")]);
        check("f", "[broker]\n\"num.partitions\" = 3", &[("broker.num.partitions", "3")]);
        check("f.conf", "cores = [0, 1]\n", &[("cores", "0,1")]);
        check("f", "cores = [3]\n", &[("cores", "3,")]);
        check("f", "", &[]);

        for invalid in ["data = /srv", "[kafka]\nnum.partitions=a=b", "services:\n  kafka:"] {
            assert!(parse("f", invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn content_of_the_other_format_is_refused_with_the_command() {
        let mixed = "data = \"/srv\" # fast\nnum.partitions = 1_000\nrack = 1.10\n";
        let edit = r#"sed -i -E '2s/^\s*/broker./;3s/=\s*(\S+)/= "\1"/'"#;

        for (name, text, command) in [
            ("f.conf", "log.dirs=/srv", "mv f.conf f.conf.properties".to_owned()),
            ("f.toml", mixed, format!("{edit} f.toml")),
            (
                "f.properties",
                mixed,
                format!("{edit} f.properties && mv f.properties f.properties.toml"),
            ),
            (
                "f.properties",
                "[kafka]\nlisten = \"h:1\"",
                "mv f.properties f.properties.toml".into(),
            ),
            ("f.properties", r"data = 'a\b'", "mv f.properties f.properties.toml".into()),
        ] {
            let error = parse(name, text).unwrap_err();
            assert!(
                error.contains(", line ") && error.ends_with(&format!(": {command}")),
                "{error}"
            );
        }
    }

    #[test]
    fn data_in_a_folder_that_is_named_with_a_comment_is_not_left_behind() {
        let dir = tempfile::tempdir().unwrap();
        let old = dir.path().join("a\" # fast");
        let entries = [Property { line: 1, name: "data".into(), value: old.display().to_string() }];
        let value = dir.path().join("a").display().to_string();
        let pairs = [RawSetting { name: "data".into(), value, origin: String::new() }];
        let file = DecodedText::decode(b"", Path::new("f")).unwrap();
        assert_eq!(check_toml_file(&entries, &pairs, &file), Ok(()));

        std::fs::create_dir(&old).unwrap();
        std::fs::write(old.join("node.json"), "{}").unwrap();
        let error = check_toml_file(&entries, &pairs, &file).unwrap_err();
        assert!(error.contains("mv -T"), "{error}");
    }

    #[test]
    fn only_a_setting_that_is_not_utf_8_is_an_error() {
        let cases: [(&str, &[u8]); 4] = [
            ("f", b"data = 'a' # B\xFCro\n# B\xFCro\nrack = 'K\xF6ln'"),
            ("f", b"data = 'a'\njoin = [ # B\xFCro\n'K\xF6ln']"),
            ("f.properties", b"data=a\n# B\xFCro\nrack=K\xF6ln"),
            ("f.properties", b"data=a\n! B\xFCro\nrack\xA0=b"),
        ];

        for (name, bytes) in cases {
            let file = check(name, bytes, &[("data", "a")]);
            let [error] = &file.undecodable[..] else { panic!("{file:?}") };
            assert!(error.to_string().starts_with("line 3 is not UTF-8"), "{error}");
        }
    }
}
