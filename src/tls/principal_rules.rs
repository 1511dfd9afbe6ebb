//! Kafka's `ssl.principal.mapping.rules` (KIP-371): from the subject of a certificate to a user's name.

use std::str::FromStr;
use std::sync::{Arc, LazyLock};

use corelog_base::Principal;
use regex::Regex;

use crate::error::{Error, ErrorKind};
use crate::java_pattern;

/// A list of `RULE:pattern/replacement/[L|U]` and `DEFAULT`. The first that matches the whole subject counts.
#[derive(Clone, Debug)]
pub struct PrincipalRules(Arc<[Rule]>);

#[derive(Debug)]
enum Rule {
    /// The subject itself.
    Default,
    Replace {
        whole: Regex,
        pattern: Regex,
        /// As the regex crate writes it.
        replacement: String,
        case: Case,
    },
}

#[derive(Clone, Copy, Debug)]
enum Case {
    Kept,
    Lower,
    Upper,
}

impl PrincipalRules {
    /// # Errors
    /// No rule matches, or the name would be empty.
    pub fn principal(&self, subject: &str) -> Result<Principal, Error> {
        let name = self.0.iter().find_map(|rule| rule.apply(subject));
        let name = name.filter(|name| !name.is_empty()).ok_or_else(|| {
            let text = format!(
                "ssl.principal.mapping.rules gives no name to the subject {subject:?}: add a rule for it"
            );
            Error::new(ErrorKind::Setting, text)
        })?;
        Ok(Principal::user(&name))
    }

    /// A warning per rule that adds its replacement a second time.
    pub fn doubts(&self) -> Vec<String> {
        let numbered = (1_u32..).zip(self.0.iter());
        let repeating = numbered.filter(|(_, rule)| rule.repeats());
        let warnings = repeating.map(|(number, _)| {
            format!(
                "rule {number} of ssl.principal.mapping.rules also matches the empty text behind a subject, so the \
                 name has its replacement twice, as in Kafka: anchor the pattern, as in ^.*$"
            )
        });
        warnings.collect()
    }
}

impl Default for PrincipalRules {
    fn default() -> Self {
        Self(Arc::new([Rule::Default]))
    }
}

impl FromStr for PrincipalRules {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        static NEXT: LazyLock<Regex> = LazyLock::new(|| {
            let part = r"((?:\\.|[^\\/])*)";
            let rule = format!(r"^(?:DEFAULT|RULE:{part}/{part}/([LU]?))\s*(?:,[,\s]*|$)");
            Regex::new(&rule).expect("the pattern is constant")
        });
        let mut rules = Vec::new();
        let mut rest = text.trim().trim_start_matches([',', ' ']);
        while !rest.is_empty() {
            let found = NEXT.captures(rest).ok_or_else(|| {
                format!("has {rest:?} where RULE:pattern/replacement/ or DEFAULT must stand")
            })?;
            rules.push(match found.get(1) {
                Some(pattern) => Rule::new(pattern.as_str(), &found[2], &found[3])?,
                None => Rule::Default,
            });
            rest = &rest[found[0].len()..];
        }
        Ok(if rules.is_empty() {
            Self::default()
        } else {
            Self(rules.into())
        })
    }
}

impl Rule {
    fn new(text: &str, replacement: &str, case: &str) -> Result<Self, String> {
        let wrong = |why: String| {
            let why = why.lines().last().unwrap_or_default();
            format!("has the pattern {text:?}, which can't be read ({why})")
        };
        let compile = |pattern: &str| Regex::new(pattern).map_err(|why| wrong(why.to_string()));
        let ours = java_pattern::translate(text).map_err(wrong)?;
        let pattern = compile(&ours)?;
        Ok(Self::Replace {
            whole: compile(&format!("^(?:{ours})$"))?,
            replacement: translate(replacement, pattern.captures_len()),
            pattern,
            case: match case {
                "L" => Case::Lower,
                "U" => Case::Upper,
                _ => Case::Kept,
            },
        })
    }

    /// Whether the empty text behind a subject adds to the name.
    fn repeats(&self) -> bool {
        let mut added = String::new();
        if let Self::Replace {
            pattern,
            replacement,
            ..
        } = self
            && let Some(groups) = pattern.captures_at("x", 1)
        {
            groups.expand(replacement, &mut added);
        }
        !added.is_empty()
    }

    fn apply(&self, subject: &str) -> Option<String> {
        let Self::Replace {
            whole,
            pattern,
            replacement,
            case,
        } = self
        else {
            return Some(subject.to_owned());
        };
        // Kafka, too, replaces by the bare pattern after it has matched the whole subject.
        let name = whole
            .is_match(subject)
            .then(|| replace_all(subject, pattern, replacement))?;
        Some(match case {
            Case::Kept => name,
            Case::Lower => name.to_lowercase(),
            Case::Upper => name.to_uppercase(),
        })
    }
}

/// Unlike the regex crate, Java also replaces an empty match right behind another match. So `.*` matches twice.
fn replace_all(subject: &str, pattern: &Regex, replacement: &str) -> String {
    let mut name = String::new();
    let mut copied = 0;
    let mut from = 0;
    while from <= subject.len()
        && let Some(groups) = pattern.captures_at(subject, from)
    {
        let found = groups.get_match();
        name += &subject[copied..found.start()];
        groups.expand(replacement, &mut name);
        (copied, from) = (found.end(), found.end());
        if found.is_empty() {
            from += subject[from..].chars().next().map_or(1, char::len_utf8);
        }
    }
    name + &subject[copied..]
}

/// In Java, a backslash quotes, and `$` takes as many digits as name a group. So `$1_a` is group 1 and `_a`.
/// `group_count` includes group 0.
fn translate(java: &str, group_count: usize) -> String {
    let mut ours = String::new();
    let mut letters = java.chars();
    while let Some(letter) = letters.next() {
        let rest = letters.as_str();
        let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
        let mut numbers = (1..=digits).rev().map(|length| &rest[..length]);
        let group = numbers.find(|number| number.parse().is_ok_and(|n: usize| n < group_count));
        match (letter, group) {
            ('$', Some(group)) => {
                ours.push_str(&format!("${{{group}}}"));
                letters = rest[group.len()..].chars();
            }
            ('$', None) if rest.starts_with('{') => ours.push('$'),
            ('$', None) => ours.push_str("$$"),
            ('\\', _) => match letters.next() {
                Some('$') => ours.push_str("$$"),
                quoted => ours.extend(quoted),
            },
            (other, _) => ours.push(other),
        }
    }
    ours
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(rules: &str, subject: &str, expected: Option<&str>) {
        let principal = rules.parse::<PrincipalRules>().unwrap().principal(subject);
        assert_eq!(
            principal.as_ref().ok().map(Principal::name),
            expected,
            "{rules}"
        );
    }

    #[test]
    fn the_first_rule_that_matches_the_whole_subject_counts() {
        let rules = "RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/, RULE:^CN=(.*?),OU=(.*?),O=(.*?)$/$1@$2/L,\n\
                     RULE:^.*[Cc][Nn]=([a-zA-Z0-9.]*),C=DE$/$1/U,DEFAULT";
        check(rules, "CN=Billing,OU=ServiceUsers,O=x", Some("Billing"));
        check(rules, "CN=Admin,OU=Ops,O=x", Some("admin@ops"));
        check(rules, "L=y,CN=shop,C=DE", Some("SHOP"));
        check(rules, "CN=other", Some("CN=other"));
        check("", "CN=other", Some("CN=other"));
        check("RULE:CN=(\\w+)/$1/", "CN=a,O=b", None);
        check("RULE:CN=(.*)/$1/", "CN=", None);
        check("DEFAULT", "", None);
    }

    #[test]
    fn a_replacement_is_read_as_in_java() {
        check("RULE:CN=(.*)/$1_a/", "CN=x", Some("x_a"));
        check("RULE:CN=(.*)/$10$2\\$1/", "CN=x", Some("x0$2$1"));
        check("RULE:CN=(.*)\\/(?<n>.*)/${n}\\/$1/", "CN=x/y", Some("y/x"));
    }

    #[test]
    fn names_are_those_that_kafka_gives() {
        let rows = include_str!("fixtures/mapping-rules.tsv").lines().skip(1);
        assert!(rows.clone().count() >= 20, "the fixture lacks rows");
        for line in rows {
            let fields: Vec<&str> = line.split('\t').collect();
            check(fields[0], fields[1], fields.get(2).copied());
        }
        check("RULE:CN=(?P<n>[[:alpha:]]+)/${n}/", "CN=xy", Some("xy"));
    }

    #[test]
    fn a_rule_that_repeats_its_replacement_gets_a_warning() {
        for (rules, name, warnings) in [
            ("RULE:.*/guest/", "guestguest", 1),
            ("RULE:^.*$/guest/", "guest", 0),
            ("RULE:(.*)/$1/L,DEFAULT", "cn=x", 0),
        ] {
            check(rules, "CN=x", Some(name));
            let doubts = rules.parse::<PrincipalRules>().unwrap().doubts();
            assert_eq!(doubts.len(), warnings, "{rules}");
        }
    }

    #[test]
    fn rules_that_cannot_be_read_are_refused() {
        for wrong in [
            "RULE:a/b",
            "default",
            "DEFAULT,x",
            "RULE:(/b/",
            "RULE:(?!a)/b/",
            "RULE:a/b/X",
            "RULE:(a)\\1/b/",
            "RULE:a)|(b/c/",
            "RULE:[a/b/",
        ] {
            assert!(wrong.parse::<PrincipalRules>().is_err(), "{wrong}");
        }
    }
}
