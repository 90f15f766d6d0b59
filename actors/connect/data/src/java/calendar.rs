//! Days since 1970-01-01 in the proleptic Gregorian calendar, over the whole range of a 64-bit timestamp.

pub(crate) const DAY_MS: i64 = 86_400_000;

/// Returns the first day of a month. Months count from 0 and roll over into other years.
pub(super) fn first_of_month(year: i64, month: i64) -> i64 {
    // A year that starts in March has its leap day last.
    let months = year * 12 + month - 2;
    let (year, month) = (months.div_euclid(12), months.rem_euclid(12));
    let leap_days = year.div_euclid(4) - year.div_euclid(100) + year.div_euclid(400);
    year * 365 + leap_days + (153 * month + 2) / 5 - 719_468
}

/// Returns the year, the month from 0, and the day of the month from 1.
pub(super) fn civil(day: i64) -> (i64, i64, i64) {
    let (year, month, day) = civil_date(day);
    (year, i64::from(month) - 1, i64::from(day))
}

/// The days since 1970-01-01 in the proleptic Gregorian calendar. The year before 1 is 0; months and days count from 1.
#[inline]
pub fn epoch_day(year: i32, month: u32, day: u32) -> i64 {
    first_of_month(i64::from(year), i64::from(month) - 1) + i64::from(day) - 1
}

/// The year, month and day of [`epoch_day`].
#[inline]
pub fn civil_date(epoch_day: i64) -> (i64, u32, u32) {
    let days = epoch_day + 719_468;
    let (era, day) = (days.div_euclid(146_097), days.rem_euclid(146_097));
    let year = (day - day / 1_460 + day / 36_524 - day / 146_096) / 365;
    let day = (day - (365 * year + year / 4 - year / 100)) as u32;
    let month = (5 * day + 2) / 153;
    let year = era * 400 + year + i64::from(month >= 10);
    (year, (month + 2) % 12 + 1, day - (153 * month + 2) / 5 + 1)
}

/// Returns the day of the week; Sunday is 0.
pub(super) fn weekday(day: i64) -> i64 {
    (day + 4).rem_euclid(7)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_day_of_a_400_year_cycle_follows_the_day_before() {
        let mut previous = (1799, 11, 31);
        for day in first_of_month(1800, 0)..first_of_month(2201, 0) {
            let (year, month, date) = previous;
            let leap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
            let length =
                [31, 28 + i64::from(leap), 31, 30, 31, 30, 31, 31, 30, 31, 30, 31][month as usize];
            previous = if date < length {
                (year, month, date + 1)
            } else {
                (year + month / 11, (month + 1) % 12, 1)
            };
            assert_eq!(civil(day), previous);
        }
        assert_eq!((civil(0), weekday(0)), ((1970, 0, 1), 4));
    }
}
