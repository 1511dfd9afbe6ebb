//! The comments that Java's library allows in the JSON of a schema: `// …` and `/* … */`.

use crate::ordered_json::string_literal_bytes;

/// Replaces the comments with spaces, so that an error still names the right line and column. A
/// comment without an end stays, and the JSON parser refuses it.
pub(super) fn blank_comments(text: &str) -> String {
    let mut output = String::new();
    let mut rest = text;
    while let Some(position) = rest.find(['"', '/']) {
        let (plain, marked) = rest.split_at(position);
        output.push_str(plain);

        rest = marked;
        if marked.starts_with('"') {
            let (literal, after) = marked.split_at(string_literal_bytes(marked));
            output.push_str(literal);
            rest = after;
            continue;
        }

        let Some(length) = comment_bytes(marked) else { break };
        let (comment, after) = marked.split_at(length);
        output.extend(comment.bytes().map(|byte| if byte == b'\n' { '\n' } else { ' ' }));
        rest = after;
    }
    output + rest
}

/// Returns the length of the comment with which `text` begins, if it begins with one.
fn comment_bytes(text: &str) -> Option<usize> {
    if text.starts_with("//") {
        return Some(text.find(['\n', '\r']).unwrap_or(text.len()));
    }
    Some(text.strip_prefix("/*")?.find("*/")? + "/**/".len())
}
