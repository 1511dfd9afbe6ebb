//! Checks and filters the document of a listing, before `object_store` parses it.

use object_store::path::Path;

use crate::failure::{HttpFailure, xml_text};

/// Returns `document` without the entries that no request can name, such as a key with two slashes
/// or the empty object with which a console marks a folder. None of them is corelog's.
/// `object_store` would fail the whole page, or report them under another key.
///
/// # Errors
/// If `object_store` would wrongly take the document for an empty or a complete listing, as it does
/// any web page.
pub(crate) fn clean_listing(document: &str) -> Result<String, HttpFailure> {
    if !document.contains("<ListBucketResult") {
        return Err(HttpFailure::Malformed(
            "does not answer as an S3 server: check --endpoint and --addressing",
        ));
    }
    let is_truncated = xml_text(document, "IsTruncated").is_some_and(|text| text == "true");
    if is_truncated && xml_text(document, "NextContinuationToken").is_none() {
        return Err(HttpFailure::Malformed("does not support ListObjectsV2"));
    }

    let document = retain_elements(document, "Contents", |entry| {
        raw_text(entry, "<Key>").is_none_or(is_addressable)
    });
    Ok(retain_elements(&document, "CommonPrefixes", |entry| {
        raw_text(entry, "<Prefix>")
            .is_none_or(|name| is_addressable(name.strip_suffix('/').unwrap_or(name)))
    }))
}

/// Returns `document` without those elements `name` that `is_kept` rejects.
fn retain_elements(document: &str, name: &str, is_kept: fn(&str) -> bool) -> String {
    let start_tag = format!("<{name}>");
    let end_tag = format!("</{name}>");

    let mut kept = String::new();
    for piece in document.split_inclusive(&end_tag) {
        kept += match piece.split_once(&start_tag) {
            Some((before, element)) if !is_kept(element) => before,
            _ => piece,
        };
    }
    kept
}

/// Returns the text of an element, with its white space and its escapes.
fn raw_text<'a>(entry: &'a str, start_tag: &str) -> Option<&'a str> {
    Some(entry.split_once(start_tag)?.1.split_once("</")?.0)
}

/// Returns whether `object_store` accepts an escaped key, and leaves it unchanged.
fn is_addressable(key: &str) -> bool {
    let has_control_character = key.split("&#").skip(1).any(|rest| {
        let number = rest.split(';').next().unwrap_or_default();
        let code = match number.strip_prefix('x') {
            Some(digits) => u8::from_str_radix(digits, 16),
            None => number.parse(),
        };
        code.is_ok_and(|code| code.is_ascii_control())
    });

    !has_control_character && Path::parse(key).is_ok_and(|path| path.as_ref() == key)
}
