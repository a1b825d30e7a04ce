//! Points in time and lengths of time, as Go prints and names them.

mod civil;
mod encoding;
mod error;
mod layout;
mod methods;
mod read;
mod zone;

use std::fmt;

use self::error::TimeError;
pub(crate) use self::methods::{DURATION_METHODS, LOCATION, NAMED_METHODS, TIME_METHODS};
pub(crate) use self::read::read;
use self::zone::DisplayZone;
pub use self::zone::LocalZone;

const NANOS_A_SECOND: i128 = 1_000_000_000;
/// When Go's clock begins, on the first day of year 1: its zero time.
const ZERO_SECONDS: i64 = -62_135_596_800;

/// A point in time, to the nanosecond, with the zone that it is shown in.
#[derive(Clone, Debug)]
pub struct ZonedTime {
    /// Since the Unix epoch.
    seconds: i64,
    /// Less than a second.
    nanos: u32,
    zone: DisplayZone,
}

impl ZonedTime {
    /// Returns the time this many milliseconds after the Unix epoch, in UTC.
    pub fn from_unix_ms(unix_ms: i64) -> Self {
        Self::from_unix_ns(i128::from(unix_ms) * 1_000_000)
    }

    /// Returns the time this many nanoseconds after the Unix epoch, in UTC.
    pub fn from_unix_ns(unix_ns: i128) -> Self {
        Self { zone: DisplayZone::Utc, ..Self::default() }.at(unix_ns)
    }

    /// Returns another time in the same zone; a time out of range becomes the last representable second.
    fn at(&self, unix_ns: i128) -> Self {
        let seconds = unix_ns.div_euclid(NANOS_A_SECOND);
        let limit = i128::from(i64::MAX / 4);
        Self {
            seconds: seconds.clamp(-limit, limit) as i64,
            nanos: unix_ns.rem_euclid(NANOS_A_SECOND) as u32,
            zone: self.zone.clone(),
        }
    }

    pub(crate) fn unix_ns(&self) -> i128 {
        i128::from(self.seconds) * NANOS_A_SECOND + i128::from(self.nanos)
    }

    /// Returns the same point in time, shown in a zone of the IANA database.
    pub(crate) fn in_zone(&self, name: &str) -> Result<Self, TimeError> {
        Ok(Self { zone: DisplayZone::by_name(name)?, ..self.clone() })
    }

    /// Returns the same point in time, shown in the local zone.
    pub fn in_local_zone(&self, zone: &LocalZone) -> Self {
        Self { zone: zone.0.clone(), ..self.clone() }
    }

    /// Returns the same point in time, shown in the zone of another.
    pub(crate) fn in_zone_of(&self, other: &Self) -> Self {
        Self { zone: other.zone.clone(), ..self.clone() }
    }

    /// Returns the time since another, or the longest duration that there is.
    pub(crate) fn since(&self, earlier: &Self) -> GoDuration {
        let nanos = self.unix_ns() - earlier.unix_ns();
        GoDuration(nanos.clamp(i128::from(i64::MIN), i128::from(i64::MAX)) as i64)
    }
}

impl Default for ZonedTime {
    /// Returns Go's zero time, which stands for "never".
    fn default() -> Self {
        Self { seconds: ZERO_SECONDS, nanos: 0, zone: DisplayZone::Utc }
    }
}

impl PartialEq for ZonedTime {
    fn eq(&self, other: &Self) -> bool {
        self.unix_ns() == other.unix_ns()
    }
}

impl fmt::Display for ZonedTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.format("2006-01-02 15:04:05.999999999 -0700 MST"))
    }
}

/// A length of time in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct GoDuration(pub i64);

impl GoDuration {
    pub(crate) fn seconds(self) -> f64 {
        let whole = self.0 / 1_000_000_000;
        let part = self.0 % 1_000_000_000;
        whole as f64 + part as f64 / 1e9
    }
}

impl fmt::Display for GoDuration {
    /// Prints `1h2m3.5s`, and less than a second as `2.5ms`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let size = self.0.unsigned_abs();
        if self.0 < 0 {
            f.write_str("-")?;
        }
        match size {
            0 => f.write_str("0s"),
            1..1_000 => write!(f, "{size}ns"),
            1_000..1_000_000 => write!(f, "{}µs", with_fraction(size, 1_000)),
            1_000_000..1_000_000_000 => write!(f, "{}ms", with_fraction(size, 1_000_000)),
            _ => {
                let minutes = size / 60_000_000_000;
                if minutes >= 60 {
                    write!(f, "{}h", minutes / 60)?;
                }
                if minutes > 0 {
                    write!(f, "{}m", minutes % 60)?;
                }
                write!(f, "{}s", with_fraction(size % 60_000_000_000, 1_000_000_000))
            }
        }
    }
}

/// Returns a size in a larger unit, without zeros at the end.
fn with_fraction(size: u64, unit: u64) -> String {
    let digits = unit.ilog10() as usize;
    let text = format!("{}.{:0digits$}", size / unit, size % unit);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}
