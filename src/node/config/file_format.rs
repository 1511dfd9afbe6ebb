//! Whether a file is TOML, or has Kafka's format: its text says so, not its name.

use std::path::Path;

use super::kafka::is_kafkas;
use super::sources::Pair;
use corelog_auth::{Property, properties};
use corelog_base::SavedText;

const DATA: &str = "data";
const CORES: &str = "cores";

/// What a file says, in either format.
#[derive(Debug)]
pub(super) enum File {
    /// Names with their sections: `kafka.listen`, `broker.num.partitions`.
    Toml(Vec<Pair>),
    /// Kafka's names. corelog's own may stand among them.
    Kafka {
        pairs: Vec<Pair>,
        /// Warnings about values that may not be read as they were meant.
        doubts: Vec<String>,
    },
}

/// Reads a text. It is Kafka's if it has no section and a name that Kafka knows, bare as Kafka writes it;
/// TOML has Kafka's names in the section `broker`. A file that is both has the values that TOML gives them, without
/// quotes, brackets and comments.
///
/// # Errors
/// It is neither; what is wrong with it as TOML.
pub(super) fn read(text: &str, path: &str) -> Result<File, String> {
    let has_section = text.lines().any(|line| line.trim_start().starts_with('['));
    let entries = properties(text);
    let toml = text.parse::<toml::Table>().map(|table| {
        let mut pairs = Vec::new();
        flatten("", &table, path, &mut pairs);
        pairs
    });
    if has_section || !entries.iter().any(|entry| is_kafkas(&entry.name)) {
        let wrong = |error| format!("{path}, {}", wrong_toml(text, &error));
        return toml.map(File::Toml).map_err(wrong);
    }
    let mut doubts = Vec::new();
    let as_property = |entry: &Property| Pair {
        from: format!("{path}, line {}", entry.line),
        name: entry.name.clone(),
        value: entry.value.clone(),
    };
    let Ok(mut pairs) = toml else {
        let pairs: Vec<Pair> = entries.iter().map(as_property).collect();
        doubts.extend(pairs.iter().filter_map(comment_in_value));
        return Ok(File::Kafka { pairs, doubts });
    };
    for pair in &mut pairs {
        let Some(property) = entries
            .iter()
            .find(|e| e.name == pair.name)
            .map(as_property)
        else {
            continue;
        };
        if pair.name == DATA && pair.value != property.value && has_broker(&property.value) {
            doubts.push(format!(
                "warning: {}: this broker's data is in a folder whose name has the quotes and the comment \
                 of this line, and stays in use. Stop the broker, and move that folder to {}",
                property.from, pair.value
            ));
            *pair = property;
        } else if is_number_as_written(&property.value) {
            *pair = property;
        } else {
            pair.from = property.from;
        }
    }
    Ok(File::Kafka { pairs, doubts })
}

/// Whether the folder is a broker's. Releases before 0.2.0 read a file that is both as properties, and so took the
/// quotes and the comment for a part of the path.
fn has_broker(folder: &str) -> bool {
    Path::new(folder).join("node.json").exists()
}

/// TOML would make `1.1` of a rack that is called `1.10`.
fn is_number_as_written(value: &str) -> bool {
    value.starts_with(|c: char| c.is_ascii_digit()) && !value.contains(['#', '_'])
}

/// The value is not shown: it may be a secret.
fn comment_in_value(Pair { name, value, from }: &Pair) -> Option<String> {
    (value.contains(" #") || value.contains("\t#")).then(|| {
        format!(
            "warning: {from}: the value of {name} includes the # and all after it, as in Kafka. Give a \
             comment a line of its own"
        )
    })
}

/// The line itself is not shown: it may hold a secret, under any name.
fn wrong_toml(text: &str, error: &toml::de::Error) -> String {
    let before = error.span().and_then(|span| text.get(..span.start));
    let line = before.map_or(1, |before| before.matches('\n').count() + 1);
    let has_hard_blank = text
        .lines()
        .nth(line - 1)
        .is_some_and(|l| l.contains('\u{a0}'));
    let hint = if has_hard_blank {
        " (the line has a non-breaking space: type an ordinary one)"
    } else {
        ""
    };
    format!("line {line}: {}{hint}", error.message())
}

fn flatten(prefix: &str, table: &toml::Table, path: &str, pairs: &mut Vec<Pair>) {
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
                // A list names CPUs, and a number without a comma would count them.
                if name == CORES && items.len() == 1 {
                    list + ","
                } else {
                    list
                }
            }
            other => other.to_string(),
        };
        pairs.push(Pair {
            name,
            value,
            from: path.to_owned(),
        });
    }
}

/// A warning for each line with a setting whose encoding was guessed. A comment means nothing in any encoding.
pub(super) fn guessed_lines(saved: &SavedText, path: &str) -> Vec<String> {
    let lines = (1..).zip(saved.text.lines());
    let guessed = lines.filter(|(number, line)| {
        let setting = line.split(" #").next().unwrap_or(line).trim_start();
        saved.latin1_lines.contains(number)
            && !setting.starts_with(['#', '!'])
            && !setting.is_ascii()
    });
    let warning = |(number, _)| {
        format!("warning: {path}, line {number} is not UTF-8, and is read as Latin-1")
    };
    guessed.map(warning).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, kafka: bool, expected: &[(&str, &str)]) {
        let (found, pairs) = match read(text, "f").unwrap() {
            File::Toml(pairs) => (false, pairs),
            File::Kafka { pairs, .. } => (true, pairs),
        };
        let pairs: Vec<_> = pairs
            .iter()
            .map(|p| (p.name.as_str(), p.value.as_str()))
            .collect();
        assert_eq!((found, pairs.as_slice()), (kafka, expected), "{text}");
    }

    #[test]
    fn a_secret_is_never_repeated() {
        for text in [
            "[cluster]\nsecret = hidden\n",
            "[cluster]\nsecret = \"hidden\n",
            "[broker]\n\"ssl.keystore.key\" = hidden\n",
        ] {
            let refused = read(text, "f").unwrap_err();
            assert!(
                !refused.contains("hidden") && refused.contains("line 2"),
                "{refused}"
            );
        }
    }

    #[test]
    fn a_blank_that_looks_like_another_is_named() {
        let refused = read("data =\u{a0}\"/srv\"\n", "f").unwrap_err();
        assert!(refused.contains("non-breaking space"), "{refused}");
    }

    #[test]
    fn toml_with_a_key_of_kafka_has_the_values_of_toml() {
        let text =
            "data = \"/srv\"  # fast\ncores = [3]\nnum.partitions = 1_000 # many\nrack = 1.10\n";
        let expected = [
            ("cores", "3,"),
            ("data", "/srv"),
            ("num.partitions", "1000"),
            ("rack", "1.10"),
        ];
        check(text, true, &expected);
    }

    #[test]
    fn a_value_that_keeps_its_comment_is_warned_of() {
        let check = |text: &str, value: &str, says: &str| {
            let File::Kafka { pairs, doubts } = read(text, "f").unwrap() else {
                panic!("{text} is Kafka's");
            };
            assert_eq!(pairs[0].value, value);
            assert!(doubts.len() == 1 && doubts[0].contains(says), "{doubts:?}");
        };
        check(
            "log.dirs=/srv # fast",
            "/srv # fast",
            "f, line 1: the value of log.dirs",
        );
    }

    #[test]
    fn the_text_says_which_format_it_has() {
        check("num.partitions=3", true, &[("num.partitions", "3")]);
        check(
            "node.id=1\ndata=/srv",
            true,
            &[("node.id", "1"), ("data", "/srv")],
        );
        check("data = \"/srv\"", false, &[("data", "/srv")]);
        check("kafka.listen = \"h:1\"", false, &[("kafka.listen", "h:1")]);
        check(
            "broker.num.partitions = 3",
            false,
            &[("broker.num.partitions", "3")],
        );
        check(
            "[broker]\n\"num.partitions\" = 3",
            false,
            &[("broker.num.partitions", "3")],
        );
        check("\"num.partitions\" = 3", false, &[("num.partitions", "3")]);
        check("cores = [0, 1]\n", false, &[("cores", "0,1")]);
        check("", false, &[]);
        for wrong in [
            "data = /srv",
            "[kafka]\nnum.partitions=a=b",
            "services:\n  kafka:",
        ] {
            assert!(read(wrong, "f").is_err(), "{wrong}");
        }
    }
}
