//! Kafka's format of settings, for brokers and clients: that of `java.util.Properties`.

/// One entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Property {
    /// On which it begins; the first is 1.
    pub line: usize,
    pub name: String,
    pub value: String,
}

/// The entries in their order; of one that stands twice, the last one counts.
///
/// Comments begin with `#` or `!`. A name ends at `=`, `:` or a blank. A backslash at the end of a line
/// joins the next one to it; before another character it stands for that one, or for a control
/// character. Quotes around a whole value are taken off: Java would keep them, and nobody means them.
///
/// PEM text needs no backslashes. Java would take each line of a private key for a name, and names are printed.
pub fn properties(text: &str) -> Vec<Property> {
    let mut lines = (1..).zip(text.lines()).peekable();
    let mut found = Vec::new();
    while let Some((line, first)) = lines.next() {
        let mut whole = first.trim_start().to_owned();
        let is_comment = whole.starts_with(['#', '!']);
        loop {
            if ends_open(&whole) && !is_comment {
                whole.pop();
                whole += lines.next().map_or("", |(_, next)| next.trim_start());
            } else if let Some((_, next)) = lines.next_if(|(_, next)| continues_pem(&whole, next)) {
                whole.push(' ');
                whole += next.trim();
            } else {
                break;
            }
        }
        if whole.is_empty() || is_comment {
            continue;
        }
        let (name, value) = split(&whole);
        let value = unescape(value);
        found.push(Property {
            line,
            name: unescape(name),
            value: unquote(value.trim()).to_owned(),
        });
    }
    found
}

/// What Java makes of this text in a file that is saved as UTF-8, because it reads Latin-1.
pub fn read_as_latin1(text: &str) -> String {
    text.bytes().map(char::from).collect()
}

fn continues_pem(entry: &str, line: &str) -> bool {
    const BEGIN: &str = "-----BEGIN ";
    const END: &str = "-----END ";
    let line = line
        .trim()
        .trim_end_matches(['\\', ' '])
        .trim_end_matches("\\n");
    if line.starts_with(BEGIN) {
        let (name, value) = split(entry);
        let is_empty = value.trim_matches([' ', '"', '\'', '\\']).is_empty();
        return entry.contains(BEGIN) || name.contains("ssl.") && is_empty;
    }
    let body = line
        .split_once(END)
        .map_or(line, |(body, _)| body.trim_end());
    let is_base64 = body
        .trim_end_matches('=')
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || "+/".contains(c));
    let is_header = line.starts_with("Proc-Type:") || line.starts_with("DEK-Info:");
    (is_base64 || is_header)
        && entry
            .rfind(BEGIN)
            .is_some_and(|at| !entry[at..].contains(END))
}

/// An odd number of backslashes: the last one is not escaped itself.
fn ends_open(line: &str) -> bool {
    let slashes = line.len() - line.trim_end_matches('\\').len();
    slashes % 2 == 1
}

fn split(line: &str) -> (&str, &str) {
    let mut escaped = false;
    let end = line.find(|c: char| {
        let ends = !escaped && (matches!(c, '=' | ':') || c.is_whitespace());
        escaped = !escaped && c == '\\';
        ends
    });
    let (name, rest) = line.split_at(end.unwrap_or(line.len()));
    let rest = rest.trim_start();
    let value = rest.strip_prefix(['=', ':']).unwrap_or(rest);
    (name, value)
}

fn unescape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        if c != '\\' {
            out.push(c);
            continue;
        }
        match chars.next() {
            Some('t') => out.push('\t'),
            Some('n') => out.push('\n'),
            Some('r') => out.push('\r'),
            Some('f') => out.push('\u{c}'),
            Some('u') => {
                // A character beyond 16 bits is written as two escapes.
                let mut units = vec![unit(&mut chars)];
                while let Some(rest) = chars.as_str().strip_prefix("\\u") {
                    chars = rest.chars();
                    units.push(unit(&mut chars));
                }
                out += &String::from_utf16_lossy(&units);
            }
            Some(other) => out.push(other),
            None => {}
        }
    }
    out
}

fn unit(chars: &mut std::str::Chars<'_>) -> u16 {
    let digits: String = chars.take(4).collect();
    u16::from_str_radix(&digits, 16).unwrap_or(0xfffd)
}

fn unquote(value: &str) -> &str {
    let inner = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
    let inner = inner('"').or_else(|| inner('\''));
    inner
        .filter(|text| !text.contains(['"', '\'']))
        .unwrap_or(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_as_java_reads_them() {
        let check = |text: &str, expected: &[(usize, &str, &str)]| {
            let found = properties(text);
            let found: Vec<_> = found
                .iter()
                .map(|p| (p.line, p.name.as_str(), p.value.as_str()))
                .collect();
            assert_eq!(found, expected, "{text:?}");
        };
        check("# a\n! b\n\n  c = d \n", &[(4, "c", "d")]);
        check(
            "a:b\nc d\ne\nf==g",
            &[(1, "a", "b"), (2, "c", "d"), (3, "e", ""), (4, "f", "=g")],
        );
        check(
            "a=b,\\\n   c\nd=e\\\\\nf=g",
            &[(1, "a", "b,c"), (3, "d", "e\\"), (4, "f", "g")],
        );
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
            let found = properties(&format!("{text}\ndata=x"));
            let names: String = found.into_iter().map(|entry| entry.name).collect();
            assert_eq!(names, format!("{expected}data"), "{text}");
        }
    }
}
