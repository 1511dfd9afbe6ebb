//! Parsers for the values of settings. Each error message continues a sentence that starts with the
//! setting's name.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use corelog_base::SettingUnit;
use corelog_rt::RuntimeKind;

use crate::settings::CoreChoice;

/// The maximum number of cores of a node.
const CORES_MAX: u16 = 256;
/// The highest CPU number that `cores` accepts.
const CPU_NUMBER_MAX: usize = 4096;

/// Parses `true` or `false`, ignoring case.
pub(crate) fn parse_bool(value: &str) -> Result<bool, String> {
    match value.to_ascii_lowercase().as_str() {
        "true" => Ok(true),
        "false" => Ok(false),
        _ => Err("must be true or false".into()),
    }
}

/// Parses the name of an I/O runtime, ignoring case.
pub(crate) fn parse_runtime_kind(value: &str) -> Result<RuntimeKind, String> {
    match value.to_lowercase().as_str() {
        "ring" => Ok(RuntimeKind::Ring),
        "glommio" => Ok(RuntimeKind::Glommio),
        "epoll" => Ok(RuntimeKind::Epoll),
        _ => Err("must be ring, glommio or epoll".into()),
    }
}

/// Parses a number from `min` to `max`, inclusive.
pub(crate) fn parse_number<T: std::str::FromStr + PartialOrd + std::fmt::Display>(
    value: &str,
    min: T,
    max: T,
) -> Result<T, String> {
    let parsed = value.parse::<T>().ok();
    let within = parsed.filter(|n| *n >= min && *n <= max);
    within.ok_or_else(|| format!("must be a number from {min} to {max}"))
}

/// Parses a number of seconds, or a time with a unit such as `2m`. The range is one second to one
/// hour.
pub(crate) fn parse_seconds(value: &str) -> Result<Duration, String> {
    const SECONDS_MAX: u64 = 3600;
    let converted = SettingUnit::Seconds.parse_value(value).and_then(|n| u64::try_from(n).ok());
    let seconds = converted.or_else(|| value.parse().ok());
    let seconds = seconds.filter(|n| (1..=SECONDS_MAX).contains(n));

    let invalid = || {
        format!("must be a number from 1 to {SECONDS_MAX}, or {}", SettingUnit::Seconds.example())
    };
    seconds.map(Duration::from_secs).ok_or_else(invalid)
}

/// Parses a number of bytes, or a size with a unit such as `64MiB`. The result must be at least
/// `min`.
pub(crate) fn parse_bytes(value: &str, min: u64) -> Result<u64, String> {
    let converted = SettingUnit::Bytes.parse_value(value).and_then(|n| u64::try_from(n).ok());
    let bytes = converted.or_else(|| value.parse().ok());
    let bytes = bytes.filter(|n| *n >= min);
    bytes.ok_or_else(|| {
        format!("must be at least {min} bytes: a number, or {}", SettingUnit::Bytes.example())
    })
}

/// Parses a path, and expands a leading `~` to the home directory. Earlier releases created a
/// directory that is literally named `~`. If a broker's data is there, the path stays unexpanded.
pub(crate) fn parse_path(value: &str) -> Result<PathBuf, String> {
    let literal = PathBuf::from(value);
    let Some(rest) = value.strip_prefix('~') else {
        return Ok(literal);
    };

    let mut files = ["node.json", "placement"].iter();
    if files.any(|name| literal.join(name).exists()) {
        return Ok(literal);
    }

    let inner = match rest {
        "" => "",
        _ => rest
            .strip_prefix('/')
            .ok_or("refers to another user's home directory: write the absolute path")?,
    };
    let home = std::env::var_os("HOME").filter(|home| !home.is_empty());
    let home =
        home.ok_or("cannot be expanded without the variable HOME: write the absolute path")?;
    Ok(PathBuf::from(home).join(inner.trim_start_matches('/')))
}

/// Parses a host name or an IP address without a port. A `SCHEME://` prefix is dropped.
pub(crate) fn parse_host(value: &str) -> Result<String, String> {
    let (_, bare) = value.split_once("://").unwrap_or(("", value));
    if bare.is_empty() || bare.contains(':') && bare.parse::<IpAddr>().is_err() {
        Err("must be a host without a port, such as broker1.example.org".into())
    } else {
        Ok(bare.to_owned())
    }
}

/// Parses the value of `cores`. `3` is a count, `0,2` and `0-3` are CPU numbers, and `0,` is CPU 0
/// alone.
pub(crate) fn parse_core_choice(value: &str) -> Result<CoreChoice, String> {
    let invalid = || String::from("must be a count such as 4, or CPU numbers such as 0,2-3");
    if let Ok(count) = value.parse::<u16>() {
        return if count == 0 || count > CORES_MAX {
            Err(invalid())
        } else {
            Ok(CoreChoice::Count(count))
        };
    }

    let mut cpus = Vec::new();
    for part in value.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let first: usize = first.parse().map_err(|_| invalid())?;
        let last: usize = last.parse().map_err(|_| invalid())?;
        if first > last || last > CPU_NUMBER_MAX {
            return Err(invalid());
        }
        cpus.extend(first..=last);
    }

    let count = cpus.len();
    cpus.sort_unstable();
    cpus.dedup();
    if cpus.is_empty() || cpus.len() != count || count > usize::from(CORES_MAX) {
        return Err(invalid());
    }
    Ok(CoreChoice::Cpus(cpus))
}
