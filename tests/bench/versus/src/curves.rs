//! Cost and latency over counts of connections and of partitions, Odeon's curve beside Kafka's.

use std::io::stdin;

use plotters::prelude::*;
use serde::Deserialize;

use crate::Result;
use crate::lines::{self, Area, Line};

/// A curve, as `cargo xtask versus --curves` hands it over. Either side may end before the other.
#[derive(Debug, Deserialize)]
struct Curve {
    name: String,
    kafka: Vec<Point>,
    odeon: Vec<Point>,
}

/// Count, CPU in microseconds a record, p99 in milliseconds.
type Point = (f64, f64, f64);

const SIZE: (u32, u32) = (960, 720);
const ODEON: RGBColor = RGBColor(46, 125, 50);
const KAFKA: RGBColor = RGBColor(120, 120, 120);

/// From standard input, as JSON, to standard output, as SVG.
pub(crate) fn run() -> Result<()> {
    let curves: Vec<Curve> = serde_json::from_reader(stdin().lock())?;
    lines::picture(SIZE, |root| {
        let panels = root.split_evenly((curves.len(), 2));
        for (curve, panels) in curves.iter().zip(panels.chunks(2)) {
            panel(&panels[0], "CPU us a record", curve, |point| point.1)?;
            panel(&panels[1], "p99 ms", curve, |point| point.2)?;
        }
        Ok(())
    })
}

/// Both curves, on logarithmic scales.
fn panel(area: &Area<'_>, what: &str, curve: &Curve, of: fn(&Point) -> f64) -> Result<()> {
    let line = |points: &[Point]| points.iter().map(|point| (point.0, of(point))).collect();
    let lines: [Line; 2] =
        [("Odeon", ODEON, line(&curve.odeon)), ("Apache Kafka", KAFKA, line(&curve.kafka))];
    let counts = curve.kafka.iter().chain(&curve.odeon).map(|point| point.0);
    let across = 1.0..counts.fold(1.0, f64::max) * 1.5;
    let figures = lines::extent(&lines);
    let up = figures.start / 2.0..figures.end * 2.0;
    let title = format!("{what} over {}", curve.name);
    let axes = (across.log_scale(), up.log_scale());
    lines::panel(area, &title, axes, &[], &lines)
}
