//! Values of settings, out of text.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use corelog_base::Unit;
use corelog_rt::RuntimeKind;

use crate::config::settings::CoreChoice;

pub(crate) fn flag(value: &str) -> Result<bool, String> {
    match value.to_ascii_lowercase().as_str() {
        "true" => Ok(true),
        "false" => Ok(false),
        _ => Err("is true or false".into()),
    }
}

pub(crate) fn runtime_kind(value: &str) -> Result<RuntimeKind, String> {
    match value.to_lowercase().as_str() {
        "ring" => Ok(RuntimeKind::Ring),
        "glommio" => Ok(RuntimeKind::Glommio),
        "epoll" => Ok(RuntimeKind::Epoll),
        _ => Err("is ring, glommio or epoll".into()),
    }
}

pub(crate) fn number<T: std::str::FromStr + PartialOrd + std::fmt::Display>(
    value: &str,
    min: T,
    max: T,
) -> Result<T, String> {
    let parsed = value.parse::<T>().ok();
    let within = parsed.filter(|n| *n >= min && *n <= max);
    within.ok_or_else(|| format!("is a number from {min} to {max}"))
}

/// Seconds, or a time with its unit such as `2m`.
pub(crate) fn seconds(value: &str) -> Result<Duration, String> {
    const MAX: u64 = 3600;
    let converted = Unit::Seconds
        .convert(value)
        .and_then(|n| u64::try_from(n).ok());
    let seconds = converted.or_else(|| value.parse().ok());
    let seconds = seconds.filter(|n| (1..=MAX).contains(n));
    let wrong = || {
        format!(
            "is a number from 1 to {MAX}, or {}",
            Unit::Seconds.example()
        )
    };
    seconds.map(Duration::from_secs).ok_or_else(wrong)
}

/// A count of bytes, or with a unit such as `64MiB`.
pub(crate) fn bytes(value: &str, min: u64) -> Result<u64, String> {
    let converted = Unit::Bytes
        .convert(value)
        .and_then(|n| u64::try_from(n).ok());
    let bytes = converted.or_else(|| value.parse().ok());
    let bytes = bytes.filter(|n| *n >= min);
    bytes.ok_or_else(|| {
        format!(
            "is {min} bytes at least: a number, or {}",
            Unit::Bytes.example()
        )
    })
}

/// A path; `~` is the folder of whoever starts the program. Releases that did not know this have made a
/// folder that is called `~`: a broker's data in there stays in use.
pub(crate) fn folder(value: &str) -> Result<PathBuf, String> {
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
            .ok_or("names the folder of another user: write its whole path")?,
    };
    let home = std::env::var_os("HOME").filter(|home| !home.is_empty());
    let home = home.ok_or("cannot be told without the variable HOME: write the whole path")?;
    Ok(PathBuf::from(home).join(inner.trim_start_matches('/')))
}

pub(crate) fn host(value: &str) -> Result<String, String> {
    let (_, bare) = value.split_once("://").unwrap_or(("", value));
    if bare.is_empty() || bare.contains(':') && bare.parse::<IpAddr>().is_err() {
        Err("is a host without a port, such as broker1.example.org".into())
    } else {
        Ok(bare.to_owned())
    }
}

/// `3` is a count; `0,2` and `0-3` are CPU numbers; `0,` names CPU 0 alone.
pub(crate) fn core_choice(value: &str) -> Result<CoreChoice, String> {
    let wrong = || String::from("is a count such as 4, or CPU numbers such as 0,2-3");
    if let Ok(count) = value.parse::<u16>() {
        return if count == 0 || count > 256 {
            Err(wrong())
        } else {
            Ok(CoreChoice::Count(count))
        };
    }
    let mut cpus = Vec::new();
    for part in value
        .split(',')
        .map(str::trim)
        .filter(|part| !part.is_empty())
    {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let first: usize = first.parse().map_err(|_| wrong())?;
        let last: usize = last.parse().map_err(|_| wrong())?;
        if first > last || last > 4096 {
            return Err(wrong());
        }
        cpus.extend(first..=last);
    }
    let count = cpus.len();
    cpus.sort_unstable();
    cpus.dedup();
    if cpus.is_empty() || cpus.len() != count || count > 256 {
        return Err(wrong());
    }
    Ok(CoreChoice::Cpus(cpus))
}
