//! Output that replaces itself, for commands that watch something.

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use corelog_client::Options;
use terminal_size::{Height, Width, terminal_size};

use super::common::{Failure, print};
use super::terminal::harmless;

/// Between two looks.
pub(super) const REDRAW_EVERY: Duration = Duration::from_secs(2);
/// Brokers that are silent for longer are told to be so.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// For a client that reports a silence soon, and asks again later.
pub(super) fn impatient() -> Options {
    Options {
        connect_timeout: SILENCE_MAX,
        request_timeout: SILENCE_MAX,
        retry_for: SILENCE_MAX,
        ..Options::default()
    }
}

pub(super) fn is_terminal() -> bool {
    io::stdout().is_terminal()
}

/// Columns and lines of the terminal.
pub(super) fn size() -> Option<(usize, usize)> {
    let (Width(columns), Height(lines)) = terminal_size().filter(|_| is_terminal())?;
    Some((columns.into(), lines.into()))
}

/// On a terminal, the text replaces all that is there. Elsewhere it follows, and an empty line after it.
pub(super) fn redraw(text: &str) -> Result<(), Failure> {
    if !is_terminal() {
        return print(&format!("{text}\n"));
    }
    let text = fitted(&harmless(text), size().unwrap_or((usize::MAX, usize::MAX)));
    let mut out = io::stdout().lock();
    // Home; clear the rest of each line; clear the rest of the screen. Clearing first would flicker.
    write!(out, "\x1b[H{}\x1b[J", text.replace('\n', "\x1b[K\n"))?;
    Ok(out.flush()?)
}

/// A sentence in lines of at most `columns` characters, unless one word is longer. Later lines are indented.
pub(super) fn wrapped(sentence: &str, columns: usize) -> String {
    let mut text = String::new();
    let mut used = 0;
    for word in sentence.split(' ') {
        let length = word.chars().count();
        let gap = match used {
            0 => "",
            _ if used + 1 + length > columns => "\n  ",
            _ => " ",
        };
        used = if gap.len() > 1 { 2 } else { used + gap.len() } + length;
        text.extend([gap, word]);
    }
    text + "\n"
}

/// A name of at most `columns` characters, which is 1 or more. Its middle is left out: long names differ at their ends.
pub(super) fn shortened(name: &str, columns: usize) -> String {
    let mut letters: Vec<char> = name.chars().collect();
    if letters.len() > columns {
        let start = columns / 2;
        let end = start + letters.len() - columns;
        letters.drain(start..end);
        letters[start] = '…';
    }
    letters.into_iter().collect()
}

/// The last column and the last line stay free. Otherwise the terminal would wrap or scroll.
fn fitted(text: &str, (columns, lines): (usize, usize)) -> String {
    let cut = |line: &str| -> String { line.chars().take(columns.saturating_sub(1)).collect() };
    let mut shown: Vec<String> = text.lines().map(cut).collect();
    if shown.len() >= lines {
        let kept = lines.saturating_sub(2);
        let more = format!("and {} more lines", shown.len() - kept);
        shown.truncate(kept);
        shown.push(cut(&more));
    }
    shown.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_fits_the_terminal() {
        assert_eq!(
            wrapped("one two three four", 7),
            "one two\n  three\n  four\n"
        );
        assert_eq!(fitted("abcdef\ng\n", (4, 3)), "abc\ng\n");
        assert_eq!(fitted("a\nb\nc\n", (80, 3)), "a\nand 2 more lines\n");
    }
}
