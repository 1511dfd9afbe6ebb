//! Parses the format of `java.util.Properties`, in which Kafka's brokers and clients are
//! configured.

/// An entry of a Java properties file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Property {
    /// The number of the line on which the entry begins, counted from 1.
    pub line: usize,
    pub name: String,
    pub value: String,
}

/// Parses a Java properties file into its entries, in order. A repeated name is returned each time,
/// and its last value is the one that applies.
///
/// Comments begin with `#` or `!`. A name ends at `=`, `:` or whitespace. A backslash at the end of
/// a line continues the entry on the next line. Elsewhere it escapes a character, or denotes a
/// control character.
///
/// Unlike Java, this removes quotes around a whole value, because nobody intends them to be part of
/// it. It also lets PEM text span lines without backslashes. Java would take each line of a private
/// key for a name, and names appear in messages.
pub fn parse_properties(text: &str) -> Vec<Property> {
    let mut lines = (1..).zip(text.lines()).peekable();
    let mut entries = Vec::new();
    while let Some((line, first_line)) = lines.next() {
        let mut entry = first_line.trim_start().to_owned();
        let is_comment = entry.starts_with(['#', '!']);
        loop {
            if has_line_continuation(&entry) && !is_comment {
                entry.pop();
                entry += lines.next().map_or("", |(_, next)| next.trim_start());
            } else if let Some((_, next)) = lines.next_if(|(_, next)| continues_pem(&entry, next)) {
                entry.push(' ');
                entry += next.trim();
            } else {
                break;
            }
        }

        if entry.is_empty() || is_comment {
            continue;
        }

        let (name, value) = split_name_value(&entry);
        let value = unescape(value);
        entries.push(Property {
            line,
            name: unescape(name),
            value: unquote(value.trim()).to_owned(),
        });
    }

    entries
}

/// Returns whether `line` is PEM text that belongs to `entry`, the part of a property that has been
/// read so far.
fn continues_pem(entry: &str, line: &str) -> bool {
    const BEGIN: &str = "-----BEGIN ";
    const END: &str = "-----END ";

    let line = line.trim().trim_end_matches(['\\', ' ']).trim_end_matches("\\n");
    // A PEM section may follow another section, or start the value of an `ssl.` setting.
    if line.starts_with(BEGIN) {
        let (name, value) = split_name_value(entry);
        let is_empty = value.trim_matches([' ', '"', '\'', '\\']).is_empty();
        return entry.contains(BEGIN) || name.contains("ssl.") && is_empty;
    }

    let body = line.split_once(END).map_or(line, |(body, _)| body.trim_end());
    let is_base64 =
        body.trim_end_matches('=').chars().all(|c| c.is_ascii_alphanumeric() || "+/".contains(c));
    let is_header = line.starts_with("Proc-Type:") || line.starts_with("DEK-Info:");

    (is_base64 || is_header)
        && entry.rfind(BEGIN).is_some_and(|begin_position| !entry[begin_position..].contains(END))
}

/// Returns whether `line` ends with an unescaped backslash, that is, with an odd number of
/// backslashes.
fn has_line_continuation(line: &str) -> bool {
    let backslash_count = line.len() - line.trim_end_matches('\\').len();
    backslash_count % 2 == 1
}

/// Splits an entry into its name and value at the first unescaped `=`, `:` or whitespace.
fn split_name_value(line: &str) -> (&str, &str) {
    let mut escaped = false;
    let end = line.find(|c: char| {
        let is_separator = !escaped && (matches!(c, '=' | ':') || c.is_whitespace());
        escaped = !escaped && c == '\\';
        is_separator
    });

    let (name, rest) = line.split_at(end.unwrap_or(line.len()));
    let rest = rest.trim_start();
    let value = rest.strip_prefix(['=', ':']).unwrap_or(rest);
    (name, value)
}

/// Resolves the backslash escapes of a properties file, including `\uXXXX`.
fn unescape(text: &str) -> String {
    let mut unescaped = String::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        if c != '\\' {
            unescaped.push(c);
            continue;
        }

        match chars.next() {
            Some('t') => unescaped.push('\t'),
            Some('n') => unescaped.push('\n'),
            Some('r') => unescaped.push('\r'),
            Some('f') => unescaped.push('\u{c}'),
            Some('u') => {
                // A character beyond 16 bits is written as two escapes.
                let mut units = vec![read_utf16_unit(&mut chars)];
                while let Some(rest) = chars.as_str().strip_prefix("\\u") {
                    chars = rest.chars();
                    units.push(read_utf16_unit(&mut chars));
                }
                unescaped += &String::from_utf16_lossy(&units);
            }
            Some(other) => unescaped.push(other),
            None => {}
        }
    }

    unescaped
}

/// Reads the four hex digits of a `\u` escape. Returns U+FFFD, the replacement character, if they
/// are invalid.
fn read_utf16_unit(chars: &mut std::str::Chars<'_>) -> u16 {
    let digits: String = chars.take(4).collect();
    u16::from_str_radix(&digits, 16).unwrap_or(0xfffd)
}

/// Removes a pair of quotes around `value`, unless there are more quotes inside.
fn unquote(value: &str) -> &str {
    let inner = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
    let inner = inner('"').or_else(|| inner('\''));
    inner.filter(|text| !text.contains(['"', '\''])).unwrap_or(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_as_java_reads_them() {
        let check = |text: &str, expected: &[(usize, &str, &str)]| {
            let entries = parse_properties(text);
            let entries: Vec<_> = entries
                .iter()
                .map(|entry| (entry.line, entry.name.as_str(), entry.value.as_str()))
                .collect();
            assert_eq!(entries, expected, "{text:?}");
        };

        check("# a\n! b\n\n  c = d \n", &[(4, "c", "d")]);
        check("a:b\nc d\ne\nf==g", &[(1, "a", "b"), (2, "c", "d"), (3, "e", ""), (4, "f", "=g")]);
        check("a=b,\\\n   c\nd=e\\\\\nf=g", &[(1, "a", "b,c"), (3, "d", "e\\"), (4, "f", "g")]);
        check("a\\=b=\\u00fc\\tx", &[(1, "a=b", "ü\tx")]);
        check("a=PLAINTEXT://:9092", &[(1, "a", "PLAINTEXT://:9092")]);
        check("a=\"b c\"\nd=\"", &[(1, "a", "b c"), (2, "d", "\"")]);
        check("a=b\\", &[(1, "a", "b")]);
        check("a=\\ud83d\\ude00\\u00fc", &[(1, "a", "😀ü")]);
    }

    #[test]
    fn no_line_of_a_key_becomes_a_name() {
        let pem = "-----BEGIN PRIVATE KEY-----\nAb+/\nCd==\n-----END PRIVATE KEY-----";
        let continued = |line_end| pem.replace('\n', line_end);

        for (text, expected) in [
            (format!("ssl.key={pem}"), "ssl.key"),
            (format!("ssl.key=\n{pem}\n{pem}"), "ssl.key"),
            (format!("ssl.key=\\\n{pem}"), "ssl.key"),
            (format!("ssl.key={}", continued(" \\ \n")), "ssl.key"),
            (format!("ssl.key={}", continued("\\n\n\n")), "ssl.key"),
            (format!("ssl.key={}", &pem[..32]), "ssl.key"),
            (format!("#ssl.key={}", continued(" \\\n")), ""),
            (format!("rack=\n{pem}"), "rack-----BEGIN"),
        ] {
            let entries = parse_properties(&format!("{text}\ndata=x"));
            let names: String = entries.into_iter().map(|entry| entry.name).collect();
            assert_eq!(names, format!("{expected}data"), "{text}");
        }
    }
}
