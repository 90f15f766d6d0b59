//! Finds the resets that would not do what their user meant.

use std::time::Duration;

use odeon_client::{Admin, ErrorCode, OffsetChange, OffsetResetPlan, OffsetTarget};
use odeon_kernel::Ambient;
use odeon_kernel::clock::timeout;

/// How long a failed reset may spend on reading the offsets back.
const CHECK_TIME: Duration = Duration::from_secs(5);

/// Reads a number as a Unix time from 2001 to 2099. Returns the unit in which it is one, and its milliseconds.
fn as_unix_time(number: i64) -> Option<(&'static str, i64)> {
    let readings = [
        ("seconds", number.saturating_mul(1000)),
        ("milliseconds", number),
        ("microseconds", number / 1000),
        ("nanoseconds", number / 1_000_000),
    ];
    readings.into_iter().find(|(_, ms)| (1_000_000_000_001..4_102_444_800_000).contains(ms))
}

/// Checks the number of `@MS`.
///
/// # Errors
/// It is a present-day time in another unit, and so would select all records or none.
pub fn check_time(time_ms: i64) -> Result<(), String> {
    match as_unix_time(time_ms) {
        Some((unit, ms)) if ms != time_ms => Err(format!(
            "@{time_ms} looks like a time in {unit}, but @ takes milliseconds; use @{ms}"
        )),
        _ => Ok(()),
    }
}

/// Returns a warning if a plan moves some partitions to another position than the requested one.
///
/// # Errors
/// The target is a Unix time in place of an offset, or in the wrong unit.
pub fn review_reset(
    plan: &OffsetResetPlan,
    target: OffsetTarget,
) -> Result<Option<String>, String> {
    match target {
        OffsetTarget::Timestamp(time_ms) => check_time(time_ms)?,
        OffsetTarget::Offset(offset) if plan.changes.iter().all(|one| one.end_offset < offset) => {
            if let Some((_, ms)) = as_unix_time(offset) {
                return Err(format!(
                    "offset {offset} is beyond the end, and looks like a Unix time; use @{ms} for that time, or `end` \
                     to skip all records"
                ));
            }
        }
        _ => {}
    }
    let mut deviations = plan.changes.iter().filter_map(|change| deviation(change, target));
    Ok(deviations.next().map(|first| match deviations.count() {
        0 => first,
        others => format!("{first} (the position is outside {} partitions in all)", others + 1),
    }))
}

/// Names the partitions that a rejected reset has moved, because a coordinator accepts or rejects each on its own.
pub async fn applied_part(admin: &Admin, plan: &OffsetResetPlan) -> Option<String> {
    if plan.changes.len() < 2 || plan.active_members > 0 {
        return None;
    }
    let (clock, status) = (Ambient::current().clock, Box::pin(admin.group_status(&plan.group_id)));
    let offsets = match timeout(&*clock, CHECK_TIME, status).await {
        Ok(Ok(status)) => status.offsets,
        Ok(Err(error)) if error.code() == Some(ErrorCode::GroupIdNotFound) => return None,
        _ => return Some("The reset may have moved some partitions.".to_owned()),
    };
    let mut moved = Vec::new();
    for change in &plan.changes {
        let (partition, new) = (&change.partition, change.new_offset);
        if change.old_offset != Some(new) && offsets.get(partition) == Some(&Some(new)) {
            let old = change.old_offset.map_or("no offset".to_owned(), |old| old.to_string());
            moved.push(format!("{partition} from {old} to {new}"));
        }
    }
    (!moved.is_empty()).then(|| format!("The reset still moved {}.", moved.join(", ")))
}

fn deviation(change: &OffsetChange, target: OffsetTarget) -> Option<String> {
    let (partition, new) = (&change.partition, change.new_offset);
    let requested = match target {
        OffsetTarget::Offset(offset) => offset,
        OffsetTarget::Shift(count) => change.old_offset?.saturating_add(count),
        OffsetTarget::Timestamp(_) if new == change.end_offset && change.old_offset? < new => {
            return Some(format!(
                "{partition} has no record at or after that time, so the reset skips to its end, {new}"
            ));
        }
        _ => return None,
    };
    let side = if requested > new { "beyond the end" } else { "before the start" };
    (requested != new)
        .then(|| format!("offset {requested} is {side} of {partition}, so the reset uses {new}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_in_another_unit_is_rejected_with_its_milliseconds() {
        for time in [1_798_766_147, 1_798_766_147_000_000, 1_798_766_147_000_000_000] {
            assert!(check_time(time).unwrap_err().ends_with("use @1798766147000"));
        }
        for time in [0, 5_000, 1_000_000_000, 1_798_766_147_000, i64::MAX] {
            assert_eq!(check_time(time), Ok(()));
        }
    }
}
