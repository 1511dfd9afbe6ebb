//! Whether a file is TOML, or has Kafka's format: its text says so, not its name.

use super::kafka::is_kafkas;
use super::properties::properties;
use super::sources::Pair;

/// What a file says, in either format.
#[derive(Debug)]
pub(super) enum File {
    /// Names with their sections: `kafka.listen`, `broker.num.partitions`.
    Toml(Vec<Pair>),
    /// Kafka's names. corelog's own may stand among them.
    Kafka(Vec<Pair>),
}

/// Reads a text. It is Kafka's if it has no section and a name that Kafka knows, bare as Kafka writes it;
/// TOML has Kafka's names in the section `broker`.
///
/// # Errors
/// It is neither; what is wrong with it as TOML.
pub(super) fn read(text: &str, path: &str) -> Result<File, String> {
    let has_section = text.lines().any(|line| line.trim_start().starts_with('['));
    let entries = properties(text);
    if !has_section && entries.iter().any(|entry| is_kafkas(&entry.name)) {
        let pairs = entries.into_iter().map(|entry| Pair {
            from: format!("{path}, line {}", entry.line),
            name: entry.name,
            value: entry.value,
        });
        return Ok(File::Kafka(pairs.collect()));
    }
    let table: toml::Table = text
        .parse()
        .map_err(|e: toml::de::Error| format!("{path}, {}", wrong_toml(text, &e)))?;
    let mut pairs = Vec::new();
    flatten("", &table, path, &mut pairs);
    Ok(File::Toml(pairs))
}

/// The line itself is not shown: it may hold a secret, under any name.
fn wrong_toml(text: &str, error: &toml::de::Error) -> String {
    let before = error.span().and_then(|span| text.get(..span.start));
    let line = before.map_or(1, |before| before.matches('\n').count() + 1);
    let has_hard_blank = text
        .lines()
        .nth(line - 1)
        .is_some_and(|l| l.contains('\u{a0}'));
    let hint = match has_hard_blank {
        true => " (the line has a non-breaking space: type an ordinary one)",
        false => "",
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
                let items = items.iter().map(|item| item.to_string().replace('"', ""));
                items.collect::<Vec<_>>().join(",")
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

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, kafka: bool, expected: &[(&str, &str)]) {
        let (found, pairs) = match read(text, "f").unwrap() {
            File::Toml(pairs) => (false, pairs),
            File::Kafka(pairs) => (true, pairs),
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
