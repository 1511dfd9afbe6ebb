//! The value of `sasl.jaas.config`: `CLASS required name="value" name=value;`.

use std::iter::Peekable;
use std::str::Chars;

use secrecy::{ExposeSecret, SecretString};

const FORM: &str = "is not of the form CLASS required name=\"value\" …;";
const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

/// One login module with its options. Any value may be a password.
#[derive(Clone, Debug)]
pub struct Jaas {
    /// The name of a Java class.
    pub module: String,
    options: Vec<(String, SecretString)>,
}

/// Kafka's own modules that have a counterpart here.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LoginModule {
    Plain,
    Scram,
    OAuthBearer,
}

enum Token {
    Text(SecretString),
    Equals,
    End,
}

impl Jaas {
    /// # Errors
    /// The end of a sentence that starts with the setting's name. It repeats nothing of the text.
    pub fn parse(text: &str) -> Result<Self, String> {
        let tokens = tokens(text)?;
        let [Token::Text(module), Token::Text(flag), rest @ ..] = &tokens[..] else {
            return Err(FORM.into());
        };
        if !FLAGS
            .iter()
            .any(|known| known.eq_ignore_ascii_case(flag.expose_secret()))
        {
            return Err(FORM.into());
        }
        let mut options = Vec::new();
        let mut rest = rest;
        loop {
            match rest {
                [
                    Token::Text(name),
                    Token::Equals,
                    Token::Text(value),
                    more @ ..,
                ] => {
                    options.push((name.expose_secret().to_owned(), value.clone()));
                    rest = more;
                }
                [Token::End] => break,
                [] => return Err("must end with a semicolon".into()),
                [Token::End, ..] => return Err("must name only one login module".into()),
                _ => return Err(FORM.into()),
            }
        }
        let module = module.expose_secret().to_owned();
        Ok(Self { module, options })
    }

    /// The last one counts, if several have this name.
    pub fn get(&self, name: &str) -> Option<&SecretString> {
        let found = self.options.iter().rfind(|(known, _)| known == name);
        found.map(|(_, value)| value)
    }

    pub fn options(&self) -> impl Iterator<Item = (&str, &SecretString)> {
        self.options
            .iter()
            .map(|(name, value)| (name.as_str(), value))
    }

    /// None for any other class.
    pub fn kind(&self) -> Option<LoginModule> {
        match self
            .module
            .strip_prefix("org.apache.kafka.common.security.")?
        {
            "plain.PlainLoginModule" => Some(LoginModule::Plain),
            "scram.ScramLoginModule" => Some(LoginModule::Scram),
            "oauthbearer.OAuthBearerLoginModule" => Some(LoginModule::OAuthBearer),
            _ => None,
        }
    }
}

fn tokens(text: &str) -> Result<Vec<Token>, String> {
    let mut tokens = Vec::new();
    let mut rest = text.chars().peekable();
    while let Some(first) = rest.next() {
        match first {
            '=' => tokens.push(Token::Equals),
            ';' => tokens.push(Token::End),
            '"' | '\'' => tokens.push(Token::Text(quoted(&mut rest, first)?)),
            '/' if rest.next_if_eq(&'/').is_some() => {
                while rest.next_if(|c| *c != '\n').is_some() {}
            }
            '/' if rest.next_if_eq(&'*').is_some() => {
                while rest
                    .next()
                    .is_some_and(|c| c != '*' || rest.next_if_eq(&'/').is_none())
                {}
            }
            _ if first.is_whitespace() => {}
            _ => {
                let goes_on = |c: &char| !c.is_whitespace() && !"=;\"'".contains(*c);
                let word =
                    std::iter::once(first).chain(std::iter::from_fn(|| rest.next_if(goes_on)));
                tokens.push(Token::Text(word.collect::<String>().into()));
            }
        }
    }
    Ok(tokens)
}

/// With the escapes of Java's `StreamTokenizer`, which Kafka reads the line with.
fn quoted(rest: &mut Peekable<Chars<'_>>, quote: char) -> Result<SecretString, String> {
    let open = || "has a quote that is not closed".to_owned();
    let mut text = String::new();
    loop {
        match rest.next().ok_or_else(open)? {
            '\\' => text.push(match rest.next().ok_or_else(open)? {
                'a' => '\x07',
                'b' => '\x08',
                'f' => '\x0c',
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                'v' => '\x0b',
                first @ '0'..='7' => octal(first, rest),
                other => other,
            }),
            last if last == quote => return Ok(text.into()),
            other => text.push(other),
        }
    }
}

/// Up to three digits, and at most 255.
fn octal(first: char, rest: &mut Peekable<Chars<'_>>) -> char {
    let more = std::iter::from_fn(|| rest.next_if(|c| c.is_digit(8)));
    let digits = std::iter::once(first).chain(more.take(if first <= '3' { 2 } else { 1 }));
    let number = digits
        .filter_map(|c| c.to_digit(8))
        .fold(0, |sum, digit| sum * 8 + digit);
    char::from_u32(number).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";

    #[test]
    fn lines_as_people_write_them() {
        let check = |options: &str, expected: &[(&str, &str)]| {
            let jaas = Jaas::parse(&format!("{PLAIN} required{options}")).unwrap();
            assert_eq!(jaas.kind(), Some(LoginModule::Plain));
            let found = jaas
                .options()
                .map(|(name, value)| (name, value.expose_secret()));
            assert_eq!(found.collect::<Vec<_>>(), expected, "{options}");
        };
        check(";", &[]);
        check(
            " a=\"b c\"\n user_x-y = 'z;=' ; ",
            &[("a", "b c"), ("user_x-y", "z;=")],
        );
        check(" a=b c=\"\";", &[("a", "b"), ("c", "")]);
        check(r#" a="q\"\\\t\101\477ä";"#, &[("a", "q\"\\\tA'7ä")]);
        check(" /* a=b **/ c=\"//\" // d=e\n;", &[("c", "//")]);
        let other = Jaas::parse("com.example.PlainLoginModule REQUIRED a=1 a=2;").unwrap();
        assert_eq!(
            (other.kind(), other.get("a").unwrap().expose_secret()),
            (None, "2")
        );
    }

    #[test]
    fn no_refusal_and_no_debug_output_repeats_a_value() {
        for (text, says) in [
            ("", "form"),
            ("hidden", "form"),
            ("M password=hidden;", "form"),
            ("M required hidden;", "form"),
            ("M required a=hidden", "semicolon"),
            ("M required a=\"hidden;", "quote"),
            ("M required; N required a=hidden;", "only one"),
        ] {
            let why = Jaas::parse(text).unwrap_err();
            assert!(
                why.contains(says) && !why.contains("hidden"),
                "{text}: {why}"
            );
        }
        let jaas = Jaas::parse("M required a=hidden;").unwrap();
        assert!(!format!("{jaas:?}").contains("hidden"));
    }
}
