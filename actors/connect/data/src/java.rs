//! The Java formats that Kafka's configuration and output use: regular expressions, date patterns and `toString`.

mod calendar;
mod date_pattern;
mod regex;
pub(crate) mod text;

pub(crate) use calendar::DAY_MS;
pub use calendar::{civil_date, epoch_day};
pub(crate) use date_pattern::DatePattern;
pub use regex::{JavaRegex, Replacement};
