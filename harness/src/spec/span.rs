//! Durations in options and suites, in the syntax of `humantime`: `500ms`, `30s` or `1h30m`.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

const UNITS: [(&str, u64); 4] = [("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)];

/// A duration of at most a week, in milliseconds. A number without a unit means seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "Json", into = "String")]
pub struct Span<const NEEDS_UNIT: bool = false>(pub u64);

/// A duration for which `500` could be mistaken for milliseconds, and so needs its unit.
pub(crate) type Timeout = Span<true>;

impl<const NEEDS_UNIT: bool> FromStr for Span<NEEDS_UNIT> {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const EXPECTED: &str = "write a number with a unit, such as 500ms, 30s, 10m or 1h30m";
        let duration = match text.parse() {
            Ok(_) if NEEDS_UNIT => return Err(EXPECTED),
            Ok(seconds) => Duration::from_secs(seconds),
            Err(_) => humantime::parse_duration(text).map_err(|_| EXPECTED)?,
        };
        if duration > Duration::from_hours(7 * 24) {
            return Err("choose at most a week");
        }
        if !duration.subsec_nanos().is_multiple_of(1_000_000) {
            return Err("choose whole milliseconds");
        }
        Ok(Self(duration.as_millis() as u64))
    }
}

impl<const NEEDS_UNIT: bool> TryFrom<Json> for Span<NEEDS_UNIT> {
    type Error = &'static str;

    fn try_from(value: Json) -> Result<Self, Self::Error> {
        value.as_str().map_or_else(|| value.to_string().parse(), str::parse)
    }
}

impl<const NEEDS_UNIT: bool> fmt::Display for Span<NEEDS_UNIT> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (unit, unit_ms) =
            UNITS.into_iter().find(|(_, ms)| self.0.is_multiple_of(*ms)).unwrap_or(("ms", 1));
        write!(f, "{}{unit}", self.0 / unit_ms)
    }
}

impl<const NEEDS_UNIT: bool> From<Span<NEEDS_UNIT>> for String {
    fn from(span: Span<NEEDS_UNIT>) -> Self {
        span.to_string()
    }
}

/// The timeout of the clients in milliseconds, and that of the impatient ones, if there are any: `8s` or
/// `700ms..8s`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ClientTimeouts(pub u64, pub Option<u64>);

impl FromStr for ClientTimeouts {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let ms = |text| Timeout::from_str(text).map(|time| time.0);
        match text.split_once("..") {
            Some((short, long)) => Ok(Self(ms(long)?, Some(ms(short)?))),
            None => Ok(Self(ms(text)?, None)),
        }
    }
}

impl TryFrom<String> for ClientTimeouts {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<ClientTimeouts> for String {
    fn from(ClientTimeouts(long, short): ClientTimeouts) -> Self {
        let times: Vec<_> = short.into_iter().chain([long]).map(|ms| Span::<true>(ms).to_string()).collect();
        times.join("..")
    }
}

impl From<Span> for Duration {
    fn from(span: Span) -> Self {
        Self::from_millis(span.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_one_syntax() {
        for (text, ms) in [("1500ms", 1500), ("90s", 90_000), ("2m", 120_000), ("3h", 10_800_000)] {
            assert_eq!((text.parse(), Span::<true>(ms).to_string()), (Ok(Span::<true>(ms)), text.to_owned()));
        }
        assert_eq!("30".parse(), Ok(Span::<false>(30_000)));
        assert_eq!(["1h30m", "1.5s"].map(str::parse), [5_400_000, 1500].map(|ms| Ok(Span::<true>(ms))));
        for wrong in ["", "500", "s", "-1s", "5us", "169h", "99999999999999999999s", "é"] {
            assert!(wrong.parse::<Timeout>().is_err(), "{wrong}");
        }
    }
}
