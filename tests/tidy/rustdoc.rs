//! What the documentation of the native client must say.

use crate::source::{self, Source};
use crate::{Finding, check};

/// Applications put these calls into `select!` and under time-outs.
#[test]
fn async_calls_state_their_cancel_safety() {
    let sources = source::product(source::rust());
    let mut findings = Vec::new();
    for source in sources.iter().filter(|s| s.room() == Some("native")) {
        for line in unstated(source) {
            findings.push(Finding::new(&source.path, line, "add `# Cancel safety`"));
        }
    }
    check("async calls state their cancel safety", findings);
}

/// The lines of the public async functions whose doc comment lacks the word.
fn unstated(source: &Source) -> Vec<usize> {
    let mut found = Vec::new();
    let mut is_stated = false;
    for ((number, code), text) in source.product_lines().zip(source.text.lines()) {
        let code = code.trim();
        if text.trim().starts_with("///") {
            is_stated |= text.to_lowercase().contains("cancel");
        } else if code.starts_with("pub async fn") && !is_stated {
            found.push(number);
        } else if !code.is_empty() && !code.starts_with("#[") {
            is_stated = false;
        }
    }
    found
}

#[test]
fn only_a_function_s_own_comment_counts() {
    let text = "/// # Cancel safety\n/// Safe.\n#[inline]\npub async fn a() {}\n\
                /// Waits.\npub async fn cancel() {}\npub(crate) async fn c() {}\n";
    assert_eq!(unstated(&Source::new("src/a.rs".into(), text.into())), [6]);
}
