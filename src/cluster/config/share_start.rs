//! The values of `share.auto.offset.reset`.

use std::time::Duration;

/// Where a share group begins in a partition that it has not read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ShareStart {
    /// At the end.
    #[default]
    Latest,
    Earliest,
    /// At the first record of the last so much time.
    Back(Duration),
}

impl ShareStart {
    /// `latest`, `earliest`, or `by_duration:` and a time as in ISO 8601.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        match text {
            "latest" => Some(Self::Latest),
            "earliest" => Some(Self::Earliest),
            other => duration(other.strip_prefix("by_duration:")?).map(Self::Back),
        }
    }
}

/// `PnDTnHnMn.nS`; each part may be missing, but not all of them.
fn duration(text: &str) -> Option<Duration> {
    let text = text.strip_prefix('P')?;
    let (days, time) = match text.split_once('T') {
        Some((days, time)) if !time.is_empty() => (days, time),
        Some(_) => return None,
        None => (text, ""),
    };
    let mut all = Duration::ZERO;
    let mut any = false;
    let parts = [
        (days, &[('D', 86_400.0)][..]),
        (time, &[('H', 3600.0), ('M', 60.0), ('S', 1.0)]),
    ];
    for (mut rest, units) in parts {
        for (unit, seconds) in units {
            let Some((number, after)) = rest.split_once(*unit) else {
                continue;
            };
            let number = number.parse::<f64>().ok().filter(|n| *n >= 0.0)?;
            all = all.checked_add(Duration::try_from_secs_f64(number * seconds).ok()?)?;
            (rest, any) = (after, true);
        }
        if !rest.is_empty() {
            return None;
        }
    }
    any.then_some(all)
}
