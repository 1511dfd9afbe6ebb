//! Compares the current codecs with the frames that the previous release writes.
//!
//! A file in `tests/released/frames` has a section with the frames of the previous release, such as
//! `[64ef8c1b]`, with lines of `name hex`. A section `[unreleased]` may follow with the frames that
//! were added or changed since, and only that one is ever rewritten.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use crate::corpus::{Seed, hex, parse_seed};

/// The heading of the section for frames that no release has written yet.
const UNRELEASED: &str = "[unreleased]";

/// A named value with its codec, to be compared with a recorded frame. The fields of the value
/// should differ from each other, so that swapping two fields changes the bytes.
pub struct FrameSample {
    name: String,
    /// The output of the current encoder.
    bytes: Vec<u8>,
    decodes_to_value: Box<DecodeCheck>,
    /// Accepts compatible changes of the encoding. If `None`, the bytes must match exactly.
    is_extension: Option<ExtensionCheck>,
}

/// Returns whether the bytes decode to the value of a sample.
type DecodeCheck = dyn Fn(&[u8]) -> bool;
/// Returns whether the current bytes (second argument) are a compatible extension of the released
/// bytes (first argument).
type ExtensionCheck = fn(&[u8], &[u8]) -> bool;

impl FrameSample {
    /// Creates a sample by encoding `value`. `name` is the label of the recorded line, and must not
    /// change when code is renamed.
    pub fn new<T: PartialEq + 'static>(
        name: &str,
        value: T,
        encode: impl FnOnce(&T) -> Vec<u8>,
        decode: impl Fn(&[u8]) -> Option<T> + 'static,
    ) -> Self {
        Self {
            name: name.to_owned(),
            bytes: encode(&value),
            decodes_to_value: Box::new(move |bytes| decode(bytes).as_ref() == Some(&value)),
            is_extension: None,
        }
    }

    /// Allows the current bytes to differ from those of a release. `is_extension` receives both,
    /// the released ones first. It checks that the current bytes only add what the release ignores.
    #[must_use]
    pub fn allow_extension(self, is_extension: ExtensionCheck) -> Self {
        Self { is_extension: Some(is_extension), ..self }
    }

    /// Returns the value as the current encoder writes it.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Describes how the current codec is incompatible with the `released` bytes. Returns `None` if
    /// it is compatible.
    fn mismatch(&self, released: &[u8]) -> Option<String> {
        let is_extension = |check: ExtensionCheck| check(released, &self.bytes);
        if !(self.decodes_to_value)(released) {
            Some("doesn't decode to its sample".to_owned())
        } else if released != self.bytes && !self.is_extension.is_some_and(is_extension) {
            Some(format!("is now encoded as {}", hex(&self.bytes)))
        } else {
            None
        }
    }
}

/// Checks the samples against `tests/released/frames/FILE`. With `CORELOG_REWRITE` set, it first
/// records the samples that no release wrote in this form.
///
/// # Panics
/// If a recorded frame has no sample, decodes to another value, or is now encoded differently. Also
/// if a sample isn't recorded.
pub fn check_recorded(file: &str, samples: &[FrameSample]) {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../released/frames");
    let path = dir.join(file);
    let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{file}: {error}"));

    let expected = with_unreleased(&text, samples);
    let expected =
        expected.unwrap_or_else(|mismatches| panic!("{file}:\n{}", mismatches.join("\n")));

    if text != expected && std::env::var_os("CORELOG_REWRITE").is_some() {
        fs::write(&path, expected).unwrap_or_else(|error| panic!("{file}: {error}"));
        return;
    }

    assert!(
        text == expected,
        "{file} is outdated: run this test with CORELOG_REWRITE=1. Frames that no release wrote:{}",
        expected.split_once(UNRELEASED).unwrap_or_default().1
    );
}

/// Returns the expected file content: the released sections of `text`, followed by an
/// `[unreleased]` section with the new and changed frames. The error lists each mismatch.
fn with_unreleased(text: &str, samples: &[FrameSample]) -> Result<String, Vec<String>> {
    let released =
        text.lines().take_while(|line| *line != UNRELEASED).collect::<Vec<_>>().join("\n");
    let frames = parse_frames(&released);

    let mut mismatches = Vec::new();
    for (release, Seed { label, bytes }) in &frames {
        let mismatch = match samples.iter().find(|sample| sample.name == *label) {
            Some(sample) => sample.mismatch(bytes),
            None => Some("has no sample".to_owned()),
        };
        mismatches.extend(mismatch.map(|problem| format!("{release} {label} {problem}")));
    }

    let mut names = BTreeSet::new();
    let mut unreleased = String::new();
    for sample in samples {
        let name = &sample.name;
        assert!(names.insert(name), "two samples are named {name}");

        let latest = frames.iter().rfind(|(_, frame)| frame.label == *name);
        if latest.is_none_or(|(_, frame)| frame.bytes != sample.bytes) {
            // A frame must survive a round trip before it is recorded.
            let mismatch = sample.mismatch(&sample.bytes);
            mismatches.extend(mismatch.map(|problem| format!("{UNRELEASED} {name} {problem}")));
            unreleased += &format!("{name} {}\n", hex(&sample.bytes));
        }
    }

    if !mismatches.is_empty() {
        return Err(mismatches);
    }

    if !unreleased.is_empty() {
        unreleased = format!("\n{UNRELEASED}\n{unreleased}");
    }
    Ok(format!("{}\n{unreleased}", released.trim_end()))
}

/// Parses the frames of a file, each with the heading of its section.
fn parse_frames(text: &str) -> Vec<(&str, Seed)> {
    let mut release = "";
    let mut frames = Vec::new();
    for line in text.lines() {
        if line.starts_with('[') {
            release = line;
        } else if !line.is_empty() && !line.starts_with('#') {
            let frame = parse_seed(line).unwrap_or_else(|| panic!("not `name hex`: {line}"));
            frames.push((release, frame));
        }
    }
    frames
}

/// Asserts that each pattern matches one of the values. The patterns must be exhaustive, so a new
/// variant doesn't compile until it is listed, and then fails until it has a sample. Patterns after
/// `never_sent:` need no sample.
#[macro_export]
macro_rules! assert_each_variant {
    ($values:expr, [$($pattern:pat),+ $(,)?] $(, never_sent: $never:pat)? $(,)?) => {{
        let mut missing = vec![$(stringify!($pattern)),+];
        for value in $values {
            let matched = match value {
                $($pattern => stringify!($pattern),)+
                $($never => panic!("a sample is one of {}", stringify!($never)),)?
            };
            missing.retain(|pattern| *pattern != matched);
        }
        assert!(missing.is_empty(), "no sample of {missing:?}");
    }};
}

#[cfg(test)]
mod tests {
    use super::*;

    const RELEASED: &str = "# Pairs.\n\n[one]\npair 0102\n";

    /// Returns a sample that encodes two bytes in the given order, followed by a `tail` that its
    /// decoder ignores.
    fn pair(name: &str, order: [usize; 2], tail: &[u8]) -> FrameSample {
        let encode = |pair: &[u8; 2]| [&order.map(|index| pair[index]), tail].concat();
        FrameSample::new(name, [1, 2], encode, move |bytes| Some(order.map(|index| bytes[index])))
    }

    fn check(text: &str, samples: &[FrameSample], expected: Result<&str, &str>) {
        let actual = with_unreleased(text, samples).map_err(|lines| lines.join("\n"));
        assert_eq!(actual.as_deref().map_err(String::as_str), expected);
    }

    #[test]
    fn released_frames_never_change() {
        check(RELEASED, &[pair("pair", [0, 1], &[])], Ok(RELEASED));
        let swapped = Err("[one] pair doesn't decode to its sample");
        check(RELEASED, &[pair("pair", [1, 0], &[])], swapped);
        let longer = Err("[one] pair is now encoded as 010203");
        check(RELEASED, &[pair("pair", [0, 1], &[3])], longer);
        check(RELEASED, &[], Err("[one] pair has no sample"));
    }

    #[test]
    fn new_and_extended_frames_replace_the_unreleased_section() {
        let extended = pair("pair", [0, 1], &[3]).allow_extension(|old, new| new.starts_with(old));
        let samples = [extended, pair("new", [1, 0], &[])];
        let expected = format!("{RELEASED}\n[unreleased]\npair 010203\nnew 0201\n");
        check(RELEASED, &samples, Ok(&expected));
        let outdated = format!("{RELEASED}\n[unreleased]\ngone 00\n");
        check(&outdated, &samples, Ok(&expected));
    }

    #[test]
    #[should_panic(expected = "no sample of [\"None\"]")]
    fn a_variant_without_a_sample_is_named() {
        assert_each_variant!([Some(1)], [Some(_), None]);
    }
}
