//! Text for a terminal. Names come from clients and brokers, so they may hold escape codes and line ends.

use std::fmt::Write;

/// A name or a message within one line: each character that a terminal would obey is spelt out.
pub(crate) fn visible(text: &str) -> String {
    spelt_out(text, |c| c.is_control() || is_layout(c))
}

/// Whole output, with its own line ends and tabs. JSON stays the same JSON, because it has such characters only in
/// strings and spells them alike.
pub(crate) fn harmless(text: &str) -> String {
    spelt_out(text, |c| {
        c.is_control() && c != '\n' && c != '\t' || is_layout(c)
    })
}

/// Columns as wide as their widest cell, two spaces apart. A row is always one line.
pub fn table(head: &[&str], rows: &[Vec<String>]) -> String {
    let head: Vec<String> = head.iter().map(|cell| visible(cell)).collect();
    let rows = rows
        .iter()
        .map(|row| row.iter().map(|c| visible(c)).collect());
    let lines: Vec<Vec<String>> = [head].into_iter().chain(rows).collect();
    let width = |at: usize| {
        let cells = lines.iter().filter_map(|line| line.get(at));
        cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..lines[0].len()).map(width).collect();
    let line = |cells: &Vec<String>| {
        let padded = cells.iter().zip(&widths);
        let padded = padded.map(|(cell, width)| format!("{cell:width$}"));
        padded.collect::<Vec<_>>().join("  ").trim_end().to_owned() + "\n"
    };
    lines.iter().map(line).collect()
}

/// One line per name and value.
pub(crate) fn fields(fields: &[(&str, String)]) -> String {
    let line = |(name, value): &(&str, String)| format!("{name:12} {}\n", visible(value));
    fields.iter().map(line).collect()
}

/// `1 partition`, `2 partitions`.
pub fn counted(count: usize, one: &str) -> String {
    match count {
        1 => format!("1 {one}"),
        count => format!("{count} {one}s"),
    }
}

/// Unicode's own line ends, and what turns the direction of the rest of a line.
fn is_layout(c: char) -> bool {
    matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn spelt_out(text: &str, is_spelt: impl Fn(char) -> bool) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            _ if !is_spelt(c) => out.push(c),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            _ => write!(out, "\\u{:04x}", u32::from(c)).expect("a string takes everything"),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cell_stays_in_its_line_and_column() {
        let rows = ["a\nb", "\x1b[31m", "grün", "\u{202e}"].map(|c| vec![c.into(), "x".into()]);
        let expected =
            "A           B\na\\nb        x\n\\u001b[31m  x\ngrün        x\n\\u202e      x\n";
        assert_eq!(table(&["A", "B"], &rows), expected);
    }

    #[test]
    fn json_keeps_its_meaning() {
        let value = serde_json::json!({ "id": "\\\u{9b}31m\x7f\u{2028}\x1b\n" });
        let printed = harmless(&format!("{value:#}"));
        assert!(printed.is_ascii() && !printed.contains('\x7f'), "{printed}");
        let read: serde_json::Value = serde_json::from_str(&printed).unwrap();
        assert_eq!(read, value);
    }
}
