//! From a pattern of `java.util.regex` to one of the regex crate with the same meaning.
//!
//! In Java, `\w`, `\p{Alpha}` and `(?i)` know only ASCII unless a flag says otherwise, and more characters stand for
//! themselves. The regex crate matches in linear time, so it has no look-around, atomic groups or back references. A
//! possessive quantifier becomes a greedy one.

use std::ops::RangeInclusive;

/// The names of `\p{…}` that mean ASCII, each with its set under `(?U)`.
const POSIX: [(&str, &str); 13] = [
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
const VERTICAL_SPACE: &str = r"\n-\r\x85\u2028\u2029";
/// Of groups and classes within each other.
const DEPTH_MAX: usize = 50;

/// # Errors
/// What can't be read, in a few words.
pub(crate) fn translate(java: &str) -> Result<String, String> {
    let java = without_quotes(java);
    let mut reader = Reader {
        rest: &java,
        flags: String::new(),
    };
    let ours = reader.sequence(0)?;
    if reader.rest.is_empty() {
        Ok(ours)
    } else {
        Err("unopened group".into())
    }
}

struct Reader<'a> {
    rest: &'a str,
    /// The letters of those that are on.
    flags: String,
}

enum Item {
    Letter(char),
    /// As the regex crate writes it.
    Other(String),
}

impl<'a> Reader<'a> {
    /// Up to the end of the pattern or of the group.
    fn sequence(&mut self, depth: usize) -> Result<String, String> {
        let mut ours = String::new();
        loop {
            self.skip_comments();
            if self.rest.is_empty() || self.rest.starts_with(')') {
                return Ok(ours);
            }
            ours += &match self.letter()? {
                '(' => self.group(deeper(depth)?)?,
                '[' => self.class(depth).map(|class| self.folded(class))?,
                '{' => self
                    .until('}')
                    .map(|count| self.quantifier(format!("{{{count}}}")))?,
                sign @ ('*' | '+' | '?') => self.quantifier(sign.into()),
                '.' if self.has('s') => "(?s:.)".into(),
                '.' if !self.has('d') => r"[^\n\r\x85\u2028\u2029]".into(),
                sign @ ('^' | '$') if self.has('m') => format!("(?mR:{sign})"),
                sign @ ('.' | '^' | '$' | '|') => sign.into(),
                first => match self.item(first)? {
                    Item::Letter(one) => self.folded(format!("[{}]", self.range(one..=one))),
                    Item::Other(text) => text,
                },
            };
        }
    }

    fn quantifier(&mut self, sign: String) -> String {
        if !self.take("+") && self.take("?") {
            sign + "?"
        } else {
            sign
        }
    }

    fn group(&mut self, depth: usize) -> Result<String, String> {
        if ["?=", "?!", "?<=", "?<!", "?>"]
            .iter()
            .any(|start| self.rest.starts_with(start))
        {
            return Err("look-around and atomic groups are not supported".into());
        }
        let outer = self.flags.clone();
        let kind = if self.take("?<") || self.take("?P<") {
            format!("?<{}>", self.until('>')?)
        } else if self.take("?") {
            if self.set_flags()? == ')' {
                return Ok(String::new());
            }
            "?:".into()
        } else {
            String::new()
        };
        let inner = self.sequence(depth)?;
        self.until(')')?;
        self.flags = outer;
        Ok(format!("({kind}{inner})"))
    }

    /// Gives the character that ends them.
    fn set_flags(&mut self) -> Result<char, String> {
        let mut is_on = true;
        loop {
            match self.letter()? {
                end @ (':' | ')') => return Ok(end),
                '-' => is_on = false,
                flag if !"idmsuxU".contains(flag) => return Err(format!("unknown flag {flag}")),
                flag if is_on => self.flags.push(flag),
                flag => self.flags.retain(|known| known != flag),
            }
        }
    }

    /// Behind its opening bracket.
    fn class(&mut self, depth: usize) -> Result<String, String> {
        let negation = if self.take("^") { "^" } else { "" };
        let mut items = String::new();
        loop {
            self.skip_comments();
            items += &match self.letter()? {
                ']' if !items.is_empty() => return Ok(format!("[{negation}{items}]")),
                // Java would take `[:alpha:]` for five letters and a colon, which nobody means.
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

    fn is_at_posix_name(&self) -> bool {
        let name = self
            .rest
            .strip_prefix(':')
            .and_then(|rest| rest.split_once(":]"));
        name.is_some_and(|(name, _)| name.chars().all(|c| c.is_ascii_lowercase() || c == '^'))
    }

    fn range_from(&mut self, low: char) -> Result<String, String> {
        if self.rest.starts_with("-]") || self.rest.starts_with("-[") || !self.take("-") {
            return Ok(self.range(low..=low));
        }
        let first = self.letter()?;
        match self.item(first)? {
            Item::Letter(high) => Ok(self.range(low..=high)),
            Item::Other(_) => Err("a range ends with a class".into()),
        }
    }

    /// For within a class.
    fn range(&self, range: RangeInclusive<char>) -> String {
        let mut ours = format!("{}-{}", escaped(*range.start()), escaped(*range.end()));
        if self.has('i') {
            let pairs = ('a'..='z').zip('A'..='Z').map(<[char; 2]>::from);
            ours.extend(
                pairs
                    .filter(|pair| pair.iter().any(|one| range.contains(one)))
                    .flatten(),
            );
        }
        ours
    }

    fn folded(&self, class: String) -> String {
        if self.has('i') && (self.has('u') || self.has('U')) {
            format!("(?i:{class})")
        } else {
            class
        }
    }

    fn item(&mut self, first: char) -> Result<Item, String> {
        if first != '\\' {
            return Ok(Item::Letter(first));
        }
        let name = self.letter()?;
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

    fn escaped_letter(&mut self, name: char) -> Result<char, String> {
        let code = match name {
            'a' => Some(0x07),
            't' => Some(0x09),
            'n' => Some(0x0a),
            'f' => Some(0x0c),
            'r' => Some(0x0d),
            'e' => Some(0x1b),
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

    /// Behind `\p`. For within a class.
    fn property(&mut self) -> Result<String, String> {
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
        let bare = name.strip_prefix("Is").unwrap_or(name);
        Ok(match POSIX.iter().find(|(known, _)| *known == bare) {
            Some((_, unicode)) if self.has('U') || bare != name => (*unicode).into(),
            Some(_) => format!("[:{}:]", name.to_lowercase()),
            None => format!(r"\p{{{bare}}}"),
        })
    }

    fn has(&self, flag: char) -> bool {
        self.flags.contains(flag)
    }

    fn skip_comments(&mut self) {
        while self.has('x') {
            self.rest = self.rest.trim_ascii_start();
            if !self.take("#") {
                return;
            }
            self.rest = self.rest.split_once('\n').map_or("", |(_, rest)| rest);
        }
    }

    fn letter(&mut self) -> Result<char, String> {
        let letter = self.rest.chars().next().ok_or("it ends too early")?;
        self.rest = &self.rest[letter.len_utf8()..];
        Ok(letter)
    }

    fn take(&mut self, start: &str) -> bool {
        let rest = self.rest.strip_prefix(start);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn until(&mut self, end: char) -> Result<&'a str, String> {
        let (before, rest) = self
            .rest
            .split_once(end)
            .ok_or_else(|| format!("{end} is missing"))?;
        self.rest = rest;
        Ok(before)
    }

    fn number(&mut self, radix: u32, digits_max: usize) -> Option<u32> {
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

fn deeper(depth: usize) -> Result<usize, String> {
    (depth < DEPTH_MAX)
        .then_some(depth + 1)
        .ok_or_else(|| "it is nested too deeply".into())
}

/// Both dialects read this form.
fn escaped(letter: char) -> String {
    format!(r"\x{{{:x}}}", u32::from(letter))
}

/// Escapes each character between `\Q` and `\E`, or up to the end.
fn without_quotes(java: &str) -> String {
    let mut plain = String::new();
    let mut letters = java.chars();
    while let Some(letter) = letters.next() {
        match (letter, letters.as_str().strip_prefix('Q')) {
            ('\\', Some(rest)) => {
                let (quoted, rest) = rest.split_once(r"\E").unwrap_or((rest, ""));
                plain.extend(quoted.chars().map(escaped));
                letters = rest.chars();
            }
            ('\\', None) => plain.extend([letter].into_iter().chain(letters.next())),
            _ => plain.push(letter),
        }
    }
    plain
}
