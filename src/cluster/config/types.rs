//! The shape of a configuration's definition, and the check of a value.

use corelog_base::Unit;
pub use corelog_base::nearest;

use crate::ShareStart;

/// How a value is written. The names are Kafka's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConfigType {
    Boolean,
    String,
    Int,
    Short,
    Long,
    Double,
    /// Separated by commas.
    List,
    Password,
}

/// Which values are legal, beyond the type.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Check {
    Any,
    /// Inclusive.
    Range(i64, i64),
    /// A bound, from 1 to this; -1 is none.
    Bound(i64),
    /// A fraction from 0 to 1.
    Fraction,
    OneOf(&'static [&'static str]),
    /// Every element is one of these.
    Each(&'static [&'static str]),
    /// `*`, or elements `partition:broker`.
    Throttled,
    /// Elements `address:count`.
    AddressCounts,
    /// Where a share group begins: see [`ShareStart`](crate::ShareStart).
    Start,
    /// Only this value: the broker cannot do otherwise. The text says why.
    Only(&'static str, &'static str),
}

/// Who may set a configuration, and when it takes effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    /// Nobody: it tells what the broker does.
    Told,
    /// The node's configuration file, at start.
    File,
    /// The configuration file, and while running for one broker or for all of them.
    Dynamic,
    /// A topic's creator, and while running.
    Topic,
    /// While running, for one group.
    Group,
}

/// One row of the table.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Definition {
    pub name: &'static str,
    pub kind: ConfigType,
    /// None: not set, and other configurations decide.
    pub default: Option<&'static str>,
    pub check: Check,
    pub access: Access,
    /// Of a topic's configuration: the brokers' configurations that count where the topic has
    /// none, most important first, and what their value is multiplied with.
    pub synonyms: &'static [(&'static str, i64)],
    pub documentation: &'static str,
}

/// Looks a name up in a table that is sorted by names.
pub(crate) fn find(table: &'static [Definition], name: &str) -> Option<&'static Definition> {
    let place = table.binary_search_by(|d| d.name.cmp(name)).ok()?;
    table.get(place)
}

impl Definition {
    /// The value in its normal form: trimmed, booleans in lower case, lists without blanks.
    ///
    /// # Errors
    /// What is wrong with the value, as a sentence.
    pub fn parse(&self, value: &str) -> Result<String, String> {
        let text = value.trim();
        let normal = match self.kind {
            ConfigType::Boolean => {
                let lower = text.to_ascii_lowercase();
                if lower != "true" && lower != "false" {
                    return Err(self.refuse(value, "true or false is expected"));
                }
                lower
            }
            ConfigType::Int => self.integer(value, i64::from(i32::MIN), i64::from(i32::MAX))?,
            ConfigType::Short => self.integer(value, i64::from(i16::MIN), i64::from(i16::MAX))?,
            ConfigType::Long => self.integer(value, i64::MIN, i64::MAX)?,
            ConfigType::Double => {
                let number: f64 = text
                    .parse()
                    .map_err(|_| self.refuse(value, "a number is expected"))?;
                number.to_string()
            }
            ConfigType::List => elements(text).collect::<Vec<_>>().join(","),
            ConfigType::String | ConfigType::Password => text.to_string(),
        };
        self.check(&normal)
            .map_err(|why| self.refuse(value, &why))?;
        Ok(normal)
    }

    /// The value of a layer that was written before: it counts as it did when it was taken, though
    /// `parse` may refuse it now. None if it never was legal.
    pub(crate) fn stored(&self, value: &str) -> Option<String> {
        let check = match self.check {
            Check::Bound(max) => Check::Range(-1, max),
            check => check,
        };
        Definition { check, ..*self }.parse(value).ok()
    }

    fn integer(&self, value: &str, min: i64, max: i64) -> Result<String, String> {
        let unit = Unit::of_setting(self.name);
        let number: Option<i64> = value.trim().parse().ok();
        let number = number.or_else(|| unit?.convert(value)).ok_or_else(|| {
            let or = unit.map_or(String::new(), |unit| format!(", or {}", unit.example()));
            self.refuse(value, &format!("a whole number is expected{or}"))
        })?;
        if number < min || number > max {
            return Err(self.refuse(value, &format!("it must be from {min} to {max}")));
        }
        Ok(number.to_string())
    }

    fn refuse(&self, value: &str, why: &str) -> String {
        format!("invalid value {value:?} for {}: {why}", self.name)
    }

    fn check(&self, value: &str) -> Result<(), String> {
        let one_of = |names: &[&str]| format!("it must be one of {}", names.join(", "));
        match self.check {
            Check::Any => Ok(()),
            Check::Range(min, max) => match value.parse::<i64>() {
                Ok(number) if number >= min && number <= max => Ok(()),
                _ if max == i64::MAX || max == i64::from(i32::MAX) => {
                    Err(format!("it must be at least {min}"))
                }
                _ => Err(format!("it must be from {min} to {max}")),
            },
            Check::Bound(max) => match value.parse::<i64>() {
                Ok(number) if number == -1 || (1..=max).contains(&number) => Ok(()),
                _ => Err("it must be at least 1, or -1 for no bound".into()),
            },
            Check::Fraction => match value.parse::<f64>() {
                Ok(number) if (0.0..=1.0).contains(&number) => Ok(()),
                _ => Err("it must be from 0 to 1".into()),
            },
            Check::OneOf(names) if names.contains(&value) => Ok(()),
            Check::OneOf(names) => Err(one_of(names)),
            Check::Each(names) => {
                if elements(value).all(|element| names.contains(&element)) {
                    return Ok(());
                }
                Err(format!("each part of the list: {}", one_of(names)))
            }
            Check::Throttled => {
                let pair = |element: &str| {
                    let parts = element.split_once(':');
                    parts.is_some_and(|(p, b)| p.parse::<u32>().is_ok() && b.parse::<u32>().is_ok())
                };
                if value.is_empty() || value == "*" || elements(value).all(pair) {
                    return Ok(());
                }
                Err("'*', or a list of partition:broker, is expected".into())
            }
            Check::AddressCounts => match super::ConnectionLimits::parse_overrides(value) {
                Some(_) => Ok(()),
                None => Err("IP addresses with counts are expected, such as 10.0.0.7:200".into()),
            },
            Check::Start => match ShareStart::parse(value) {
                Some(_) => Ok(()),
                None => Err(
                    "latest, earliest, or by_duration: with a time such as PT1H is expected".into(),
                ),
            },
            Check::Only(only, _) if value == only => Ok(()),
            Check::Only(only, why) => Err(format!("only {only:?} is possible: {why}")),
        }
    }
}

/// The parts of a list, without blanks and empty ones.
pub(crate) fn elements(list: &str) -> impl Iterator<Item = &str> {
    list.split(',')
        .map(str::trim)
        .filter(|part| !part.is_empty())
}

#[cfg(test)]
#[path = "types_test.rs"]
mod tests;
