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
pub fn properties(text: &str) -> Vec<Property> {
    let mut lines = (1..).zip(text.lines());
    let mut found = Vec::new();
    while let Some((line, first)) = lines.next() {
        let mut whole = first.trim_start().to_owned();
        if whole.is_empty() || whole.starts_with(['#', '!']) {
            continue;
        }
        while ends_open(&whole) {
            whole.pop();
            match lines.next() {
                Some((_, next)) => whole += next.trim_start(),
                None => break,
            }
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
                let digits: String = chars.by_ref().take(4).collect();
                let code = u32::from_str_radix(&digits, 16).ok();
                out.push(code.and_then(char::from_u32).unwrap_or('\u{fffd}'));
            }
            Some(other) => out.push(other),
            None => {}
        }
    }
    out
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
    }
}
