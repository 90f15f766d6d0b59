//! Computes the SVG paths and the axis of a line chart, on a canvas of 1000 by 100 units.

use std::fmt::Write;

use serde::Serialize;

const WIDTH: f64 = 1000.0;
const HEIGHT: f64 = 100.0;

#[derive(Debug, Serialize)]
pub(super) struct Chart {
    /// The value at the top of the axis, which starts at zero.
    top: f64,
    /// The horizontal position of each sample.
    positions: Vec<u32>,
    lines: Vec<Line>,
}

#[derive(Debug, Serialize)]
struct Line {
    path: String,
    /// The area between the line and zero.
    area: String,
}

/// Plots series whose values belong to the ascending `times`. A missing value leaves a gap. With `is_binary`, the axis
/// ends at a round number of KiB, MiB and so on.
pub(super) fn plot(times: &[f64], series: &[Vec<Option<f64>>], is_binary: bool) -> Chart {
    let start = times.first().copied().unwrap_or_default();
    let span = (times.last().copied().unwrap_or_default() - start).max(1.0);
    let position = |time: &f64| ((time - start) / span * WIDTH).round() as u32;
    let positions: Vec<u32> = times.iter().map(position).collect();
    let largest = series.iter().flatten().flatten().copied().fold(0.0, f64::max);
    let top = axis_top(largest, is_binary);
    let lines = series.iter().map(|values| line(&positions, values, top)).collect();
    Chart { top, positions, lines }
}

/// The smallest round number that is at least `largest` and whose half is round too.
fn axis_top(largest: f64, is_binary: bool) -> f64 {
    if largest <= 0.0 {
        return 2.0;
    }
    let mut unit = 1.0;
    while is_binary && largest / unit > 800.0 {
        unit *= 1024.0;
    }
    let power = unit * 10_f64.powf((largest / unit).log10().floor());
    let steps = [1.0, 2.0, 3.0, 4.0, 6.0, 8.0].map(|step| step * power);
    steps.into_iter().find(|top| *top >= largest).unwrap_or(10.0 * power)
}

fn line(positions: &[u32], values: &[Option<f64>], top: f64) -> Line {
    let height = |value: f64| HEIGHT - value.max(0.0) / top * HEIGHT;
    let samples = positions.iter().zip(values);
    let points: Vec<_> = samples.map(|(x, value)| value.map(|value| (*x, height(value)))).collect();
    let (mut path, mut area) = (String::new(), String::new());
    for run in points.split(Option::is_none) {
        let (Some(Some((first, top))), Some(Some((last, _)))) = (run.first(), run.last()) else {
            continue;
        };
        let mut segments = String::new();
        for (x, y) in run.iter().flatten() {
            let _ = write!(segments, "L{x} {y:.1}");
        }
        // The first segment has no length, so that a single sample is drawn as a dot.
        let _ = write!(path, "M{first} {top:.1}{segments}");
        let _ = write!(area, "M{first} {HEIGHT}{segments}L{last} {HEIGHT}Z");
    }
    Line { path, area }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_value_leaves_a_gap() {
        let chart =
            plot(&[0.0, 1.0, 2.0, 4.0], &[vec![Some(0.0), Some(10.0), None, Some(5.0)]], false);
        assert_eq!(chart.lines[0].path, "M0 100.0L0 100.0L250 0.0M1000 50.0L1000 50.0");
    }

    #[test]
    fn the_axis_ends_at_a_round_number() {
        assert_eq!(
            [0.0, 7.0, 81.0, 2500.0].map(|value| axis_top(value, false)),
            [2.0, 8.0, 100.0, 3000.0]
        );
        assert_eq!([900.0, 5000.0].map(|value| axis_top(value, true)), [1024.0, 6144.0]);
    }
}
