//! The character classes of RE2/J: Perl's, POSIX's and Unicode's.

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, HirKind};

/// The characters that can occur in the names to be matched.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Alphabet {
    /// As in the names of topics. Classes leave out all other characters, which keeps them small.
    Ascii,
    Unicode,
}

/// The last character that has another case.
const CASED_MAX: char = '\u{1e943}';
/// The first and the last surrogate, which are code points but not characters.
const SURROGATES: (u32, u32) = (0xd800, 0xdfff);

impl Alphabet {
    /// Removes from a class the characters that no name has.
    pub(super) fn restrict(self, class: &mut ClassUnicode) {
        if self == Alphabet::Ascii {
            class.intersect(&class_of(&[('\0', '\x7f')]));
        }
    }

    /// Returns the part of a class whose other cases may occur in a name.
    pub(super) fn foldable_part(self, class: &ClassUnicode) -> ClassUnicode {
        let mut foldable = match self {
            // The long s and the Kelvin sign are cases of `s` and `k`.
            Alphabet::Ascii => {
                class_of(&[('A', 'z'), ('\u{17f}', '\u{17f}'), ('\u{212a}', '\u{212a}')])
            }
            Alphabet::Unicode => class_of(&[('A', CASED_MAX)]),
        };
        foldable.intersect(class);
        foldable
    }
}

/// Returns the class of these inclusive ranges.
pub(super) fn class_of(ranges: &[(char, char)]) -> ClassUnicode {
    let ranges = ranges.iter();
    ClassUnicode::new(ranges.map(|&(first, last)| ClassUnicodeRange::new(first, last)))
}

/// Returns the class of the characters among an inclusive range of code points.
pub(super) fn code_point_range(first: u32, last: u32) -> ClassUnicode {
    let first = char::from_u32(first).or(char::from_u32(SURROGATES.1 + 1));
    let last = char::from_u32(last).or(char::from_u32(SURROGATES.0 - 1));
    match first.zip(last) {
        Some((first, last)) if first <= last => class_of(&[(first, last)]),
        _ => ClassUnicode::empty(),
    }
}

/// Returns the class `\d`, `\s` or `\w` for its letter. They have only ASCII characters.
pub(super) fn perl_class(letter: char) -> Option<ClassUnicode> {
    match letter {
        'd' => posix_class("digit"),
        's' => Some(class_of(&[('\t', '\n'), ('\x0c', '\r'), (' ', ' ')])),
        'w' => posix_class("word"),
        _ => None,
    }
}

/// Returns the class `[:name:]`.
pub(super) fn posix_class(name: &str) -> Option<ClassUnicode> {
    Some(class_of(match name {
        "alnum" => &[('0', '9'), ('A', 'Z'), ('a', 'z')],
        "alpha" => &[('A', 'Z'), ('a', 'z')],
        "ascii" => &[('\0', '\x7f')],
        "blank" => &[('\t', '\t'), (' ', ' ')],
        "cntrl" => &[('\0', '\x1f'), ('\x7f', '\x7f')],
        "digit" => &[('0', '9')],
        "graph" => &[('!', '~')],
        "lower" => &[('a', 'z')],
        "print" => &[(' ', '~')],
        "punct" => &[('!', '/'), (':', '@'), ('[', '`'), ('{', '~')],
        "space" => &[('\t', '\r'), (' ', ' ')],
        "upper" => &[('A', 'Z')],
        "word" => &[('0', '9'), ('A', 'Z'), ('_', '_'), ('a', 'z')],
        "xdigit" => &[('0', '9'), ('A', 'F'), ('a', 'f')],
        _ => return None,
    }))
}

/// Returns the class `\p{name}`: a general category or a script.
pub(super) fn unicode_class(name: &str) -> Option<ClassUnicode> {
    if name == "Cs" {
        // No name has a surrogate.
        return Some(ClassUnicode::empty());
    }
    if !name.chars().all(|c| c.is_ascii_alphabetic() || c == '_') {
        return None;
    }

    match regex_syntax::parse(&format!(r"\p{{{name}}}")).ok()?.kind() {
        HirKind::Class(Class::Unicode(class)) => Some(class.clone()),
        // The class has one character.
        HirKind::Literal(literal) => {
            let only = str::from_utf8(&literal.0).ok()?.chars().next()?;
            Some(class_of(&[(only, only)]))
        }
        _ => None,
    }
}
