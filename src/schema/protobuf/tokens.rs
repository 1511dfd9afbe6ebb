//! Splits `.proto` source into tokens, in linear time and without recursion.

/// Returns the words, strings and punctuation of a text, each with its position in bytes. A word is
/// a number or a name with all its dots and hyphens. Spaces and comments are skipped.
pub(super) fn split_tokens(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut position = 0;
    std::iter::from_fn(move || {
        loop {
            let start = position;
            let piece = first_piece(&text[start..])?;
            position += piece.len();

            let is_comment = piece.starts_with("//") || piece.starts_with("/*");
            if !is_comment && !piece.starts_with(char::is_whitespace) {
                return Some((start, piece));
            }
        }
    })
}

/// Returns whether a character can be part of a word.
pub(super) fn is_in_word(character: char) -> bool {
    character.is_ascii_alphanumeric() || "_.-".contains(character)
}

/// Returns the token, comment or space with which a text begins. An unclosed one takes all of it.
fn first_piece(text: &str) -> Option<&str> {
    let first = text.chars().next()?;
    let end = if text.starts_with("//") {
        text.find('\n')
    } else if let Some(comment) = text.strip_prefix("/*") {
        comment.find("*/").map(|length| length + "/**/".len())
    } else if first == '"' || first == '\'' {
        find_string_end(text, first)
    } else if is_in_word(first) {
        text.find(|character| !is_in_word(character))
    } else {
        Some(first.len_utf8())
    };
    Some(&text[..end.unwrap_or(text.len())])
}

fn find_string_end(text: &str, quote: char) -> Option<usize> {
    let mut characters = text.char_indices().skip(1);
    loop {
        match characters.next()? {
            (_, '\\') => _ = characters.next(),
            (position, character) if character == quote => return Some(position + 1),
            _ => {}
        }
    }
}
