//! Translates a pattern of `java.util.regex` into an equivalent one for the regex crate.
//!
//! In Java, `\w`, `\p{Alpha}` and `(?i)` cover only ASCII unless a flag enables Unicode, and more
//! characters are literals. The regex crate matches in linear time, so it has no look-around,
//! atomic groups or back references. A possessive quantifier becomes a greedy one.

use std::ops::RangeInclusive;

/// The `\p{…}` classes that cover only ASCII in Java, each with its Unicode set under `(?U)`.
const POSIX/*>POSIX_CLASSES*/: [(&str, &str); 13] = [
    ("ASCII", r"[:ascii:]"),
    ("Alnum", r"\p{Alphabetic}\d"),
    ("Alpha", r"\p{Alphabetic}"),
    ("Blank", r"\p{Zs}\t"),
    ("Cntrl", r"\p{Cc}"),
    ("Digit", r"\d"),
    ("Graph", r"[^\s\p{Cc}\p{Cn}]"),
    ("Lower", r"\p{Lowercase}"),
    ("Print", r"[^\p{Zl}\p{Zp}\p{Cc}\p{Cn}]"),
    ("Punct", r"\p{P}"),
    ("Space", r"\s"),
    ("Upper", r"\p{Uppercase}"),
    ("XDigit", r"\d\p{Hex_Digit}"),
];
/// The characters that Java's `\v` matches, as the contents of a character class.
const VERTICAL_SPACE: &str = r"\n-\r\x85\u2028\u2029";
/// The deepest permitted nesting of groups and character classes.
const DEPTH_MAX/*>NESTING_DEPTH_MAX*/: usize = 50;

/// Translates a Java regular expression into the syntax of the regex crate.
///
/// # Errors
/// A short description of the invalid or unsupported construct.
pub(crate) fn translate(java_pattern: &str) -> Result<String, String> {
    let java_pattern = without_quotes(java_pattern);
    let mut translator = Reader {
        rest: &java_pattern,
        flags: String::new(),
    };
    let translated = translator.sequence(0)?;
    if translator.rest.is_empty() {
        Ok(translated)
    } else {
        Err("unopened group".into())
    }
}

/// A recursive-descent parser that reads a Java pattern and emits the syntax of the regex crate.
struct Reader/*>PatternTranslator*/<'a> {
    /// The part of the pattern that is not read yet.
    rest: &'a str,
    /// The letters of the inline flags that are currently on, such as `i` after `(?i)`.
    flags: String,
}

/// A single character or escape sequence of a pattern.
enum Item/*>PatternAtom*/ {
    /// A character that matches itself.
    Letter/*>Literal*/(char),
    /// A character class or an assertion, in the syntax of the regex crate.
    Other/*>Translated*/(String),
}

impl<'a> Reader<'a> {
    /// Translates up to the end of the pattern or of the current group.
    fn sequence/*>translate_sequence*/(&mut self, depth: usize) -> Result<String, String> {
        let mut translated = String::new();
        loop {
            self.skip_comments();
            if self.rest.is_empty() || self.rest.starts_with(')') {
                return Ok(translated);
            }
            translated += &match self.letter()? {
                '(' => self.group(deeper(depth)?)?,
                '[' => self.class(depth).map(|class| self.folded(class))?,
                '{' => self
                    .until('}')
                    .map(|count| self.quantifier(format!("{{{count}}}")))?,
                symbol @ ('*' | '+' | '?') => self.quantifier(symbol.into()),
                '.' if self.has('s') => "(?s:.)".into(),
                // Unless `(?d)` is on, Java's dot excludes more line terminators than the regex
                // crate's.
                '.' if !self.has('d') => r"[^\n\r\x85\u2028\u2029]".into(),
                symbol @ ('^' | '$') if self.has('m') => format!("(?mR:{symbol})"),
                symbol @ ('.' | '^' | '$' | '|') => symbol.into(),
                first => match self.item(first)? {
                    Item::Letter(character) => self.folded(format!("[{}]", self.range(character..=character))),
                    Item::Other(text) => text,
                },
            };
        }
    }

    /// Consumes the suffix of the quantifier `symbol`, and returns the translation. A lazy `?` is
    /// kept, and a possessive `+` is dropped.
    fn quantifier/*>finish_quantifier*/(&mut self, symbol: String) -> String {
        if !self.take("+") && self.take("?") {
            symbol + "?"
        } else {
            symbol
        }
    }

    /// Translates a group whose opening parenthesis was just read.
    fn group/*>translate_group*/(&mut self, depth: usize) -> Result<String, String> {
        if ["?=", "?!", "?<=", "?<!", "?>"]
            .iter()
            .any(|prefix| self.rest.starts_with(prefix))
        {
            return Err("look-around and atomic groups are not supported".into());
        }
        let outer_flags = self.flags.clone();
        let group_prefix = if self.take("?<") || self.take("?P<") {
            format!("?<{}>", self.until('>')?)
        } else if self.take("?") {
            // `(?i)` is not a group. Its flags stay on until the enclosing group ends.
            if self.set_flags()? == ')' {
                return Ok(String::new());
            }
            "?:".into()
        } else {
            String::new()
        };
        let inner = self.sequence(depth)?;
        self.until(')')?;
        self.flags = outer_flags;
        Ok(format!("({group_prefix}{inner})"))
    }

    /// Reads and applies inline flags such as `i-x`. Returns the `:` or `)` that ends them.
    fn set_flags/*>read_flags*/(&mut self) -> Result<char, String> {
        let mut is_on = true;
        loop {
            match self.letter()? {
                end @ (':' | ')') => return Ok(end),
                '-' => is_on = false,
                flag if !"idmsuxU".contains(flag) => return Err(format!("unknown flag {flag}")),
                flag if is_on => self.flags.push(flag),
                flag => self.flags.retain(|active| active != flag),
            }
        }
    }

    /// Translates a character class whose opening bracket was just read.
    fn class/*>translate_class*/(&mut self, depth: usize) -> Result<String, String> {
        let negation = if self.take("^") { "^" } else { "" };
        let mut items = String::new();
        loop {
            self.skip_comments();
            items += &match self.letter()? {
                ']' if !items.is_empty() => return Ok(format!("[{negation}{items}]")),
                // Java reads `[:alpha:]` as five letters and a colon, which nobody intends.
                '[' if self.is_at_posix_name() => format!("[{}]", self.until(']')?),
                '[' => self.class(deeper(depth)?)?,
                '&' if self.take("&") => "&&".into(),
                first => match self.item(first)? {
                    Item::Letter(low) => self.range_from(low)?,
                    Item::Other(text) => text,
                },
            };
        }
    }

    /// Returns whether a POSIX class name such as `:alpha:]` follows.
    fn is_at_posix_name(&self) -> bool {
        let name = self
            .rest
            .strip_prefix(':')
            .and_then(|rest| rest.split_once(":]"));
        name.is_some_and(|(name, _)| name.chars().all(|c| c.is_ascii_lowercase() || c == '^'))
    }

    /// Translates the range that starts with `low` in a character class, or `low` alone if no range
    /// follows.
    fn range_from/*>translate_range*/(&mut self, low: char) -> Result<String, String> {
        if self.rest.starts_with("-]") || self.rest.starts_with("-[") || !self.take("-") {
            return Ok(self.range(low..=low));
        }
        let first = self.letter()?;
        match self.item(first)? {
            Item::Letter(high) => Ok(self.range(low..=high)),
            Item::Other(_) => Err("a range ends with a class".into()),
        }
    }

    /// Formats `range` for use inside a character class. Under `(?i)`, adds both cases of its ASCII
    /// letters.
    fn range/*>format_range*/(&self, range: RangeInclusive<char>) -> String {
        let mut translated = format!("{}-{}", escaped(*range.start()), escaped(*range.end()));
        if self.has('i') {
            let pairs = ('a'..='z').zip('A'..='Z').map(<[char; 2]>::from);
            translated.extend(
                pairs
                    .filter(|pair| pair.iter().any(|character| range.contains(character)))
                    .flatten(),
            );
        }
        translated
    }

    /// Makes `class` case-insensitive for all of Unicode, if the active flags require that.
    fn folded/*>with_unicode_case_folding*/(&self, class: String) -> String {
        if self.has('i') && (self.has('u') || self.has('U')) {
            format!("(?i:{class})")
        } else {
            class
        }
    }

    /// Reads the literal or the escape sequence that starts with `first`.
    fn item/*>read_atom*/(&mut self, first: char) -> Result<Item, String> {
        if first != '\\' {
            return Ok(Item::Letter(first));
        }
        let name = self.letter()?;
        // An uppercase escape, such as `\D`, negates its class.
        let set = |items: &str| {
            if name.is_ascii_uppercase() {
                format!("[^{items}]")
            } else {
                format!("[{items}]")
            }
        };
        Ok(Item::Other(match name {
            'b' | 'B' | 'd' | 'D' | 's' | 'S' | 'w' | 'W' if self.has('U') => format!(r"\{name}"),
            'b' | 'B' => format!(r"(?-u:\{name})"),
            'd' | 'D' => set("0-9"),
            's' | 'S' => set("[:space:]"),
            'w' | 'W' => set("[:word:]"),
            'h' | 'H' => set(r"\t\p{Zs}\u180e"),
            'v' | 'V' => set(VERTICAL_SPACE),
            'p' | 'P' => set(&self.property()?),
            'R' => format!(r"(?:\r\n|[{VERTICAL_SPACE}])"),
            'A' => r"\A".into(),
            'z' | 'Z' => r"\z".into(),
            _ => return self.escaped_letter(name).map(Item::Letter),
        }))
    }

    /// Reads an escape that denotes one character, such as `\t` or `\x41`. `name` is the character
    /// after the backslash.
    fn escaped_letter/*>read_escaped_literal*/(&mut self, name: char) -> Result<char, String> {
        let code = match name {
            'a' => Some(0x07),
            't' => Some(0x09),
            'n' => Some(0x0a),
            'f' => Some(0x0c),
            'r' => Some(0x0d),
            'e' => Some(0x1b),
            // `\cX` is the control character Ctrl-X.
            'c' => Some(u32::from(self.letter()?) ^ 0x40),
            'x' | 'u' if self.take("{") => u32::from_str_radix(self.until('}')?, 16).ok(),
            'x' => self.number(16, 2),
            'u' => self.number(16, 4),
            '0' if self.rest.starts_with(['0', '1', '2', '3']) => self.number(8, 3),
            '0' => self.number(8, 2),
            _ => (!name.is_ascii_alphanumeric()).then_some(u32::from(name)),
        };
        code.and_then(char::from_u32)
            .ok_or_else(|| format!(r"this \{name} is not supported"))
    }

    /// Translates the property name after `\p`, for use inside a character class.
    fn property/*>translate_property*/(&mut self) -> Result<String, String> {
        let name = if self.take("{") {
            self.until('}')?.to_owned()
        } else {
            self.letter()?.to_string()
        };
        let name = match name.as_str() {
            "Lower" | "Upper" if self.has('i') => "Alpha",
            "Ll" | "Lu" | "Lt" if self.has('i') => "LC",
            "javaLetterOrDigit" | "LD" => return Ok(r"\p{L}\d".into()),
            "javaDigit" => "Nd",
            name => name.strip_prefix("java").unwrap_or(name),
        };
        let unprefixed = name.strip_prefix("Is").unwrap_or(name);
        Ok(match POSIX.iter().find(|(posix_name, _)| *posix_name == unprefixed) {
            Some((_, unicode)) if self.has('U') || unprefixed != name => (*unicode).into(),
            Some(_) => format!("[:{}:]", name.to_lowercase()),
            None => format!(r"\p{{{unprefixed}}}"),
        })
    }

    /// Returns whether the inline flag with this letter is on.
    fn has/*>has_flag*/(&self, flag: char) -> bool {
        self.flags.contains(flag)
    }

    /// Skips whitespace and `#` comments if the flag `(?x)` is on.
    fn skip_comments(&mut self) {
        while self.has('x') {
            self.rest = self.rest.trim_ascii_start();
            if !self.take("#") {
                return;
            }
            self.rest = self.rest.split_once('\n').map_or("", |(_, rest)| rest);
        }
    }

    /// Consumes one character. Fails at the end of the pattern.
    fn letter/*>next_char*/(&mut self) -> Result<char, String> {
        let character = self.rest.chars().next().ok_or("it ends too early")?;
        self.rest = &self.rest[character.len_utf8()..];
        Ok(character)
    }

    /// Consumes `prefix` if it comes next, and returns whether it did.
    fn take/*>consume*/(&mut self, prefix: &str) -> bool {
        let rest = self.rest.strip_prefix(prefix);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    /// Consumes the pattern through the next `end`, and returns the text before `end`.
    fn until/*>read_until*/(&mut self, end: char) -> Result<&'a str, String> {
        let (before, rest) = self
            .rest
            .split_once(end)
            .ok_or_else(|| format!("{end} is missing"))?;
        self.rest = rest;
        Ok(before)
    }

    /// Consumes up to `digits_max` digits, and returns their value. Returns `None` if no digit
    /// follows.
    fn number/*>read_number*/(&mut self, radix: u32, digits_max: usize) -> Option<u32> {
        let digits = self
            .rest
            .chars()
            .take(digits_max)
            .take_while(|c| c.is_digit(radix));
        let (number, rest) = self.rest.split_at(digits.count());
        self.rest = rest;
        u32::from_str_radix(number, radix).ok()
    }
}

/// Returns `depth + 1`, or an error if that exceeds the nesting limit.
fn deeper/*>increment_depth*/(depth: usize) -> Result<usize, String> {
    (depth < DEPTH_MAX)
        .then_some(depth + 1)
        .ok_or_else(|| "it is nested too deeply".into())
}

/// Formats a character as `\x{…}`, which both Java and the regex crate accept.
fn escaped/*>hex_escape*/(character: char) -> String {
    format!(r"\x{{{:x}}}", u32::from(character))
}

/// Replaces each `\Q…\E` section with its escaped characters. A section without `\E` extends to the
/// end of the pattern.
fn without_quotes/*>expand_quoted_sections*/(java_pattern: &str) -> String {
    let mut expanded = String::new();
    let mut chars = java_pattern.chars();
    while let Some(character) = chars.next() {
        match (character, chars.as_str().strip_prefix('Q')) {
            ('\\', Some(rest)) => {
                let (quoted, rest) = rest.split_once(r"\E").unwrap_or((rest, ""));
                expanded.extend(quoted.chars().map(escaped));
                chars = rest.chars();
            }
            ('\\', None) => expanded.extend([character].into_iter().chain(chars.next())),
            _ => expanded.push(character),
        }
    }
    expanded
}
