//! A long run: latencies and memory over time.

use std::io::stdin;
use std::ops::Range;

use plotters::prelude::*;
use serde::Deserialize;

use crate::Result;
use crate::lines::{self, Line};

/// A span of the run, as `cargo xtask versus --soak` hands it over.
#[derive(Debug, Deserialize)]
struct Span {
    /// When it ended.
    minute: f64,
    /// p50, p99, p99.9, and the disk's mean.
    latencies_ms: [Option<f64>; 4],
    resident_mb: f64,
    /// Whether a consumer read cold data during the span.
    reads: bool,
}

const SIZE: (u32, u32) = (960, 640);
const LATENCIES: [(&str, RGBColor); 4] = [
    ("p50", RGBColor(46, 125, 50)),
    ("p99", RGBColor(21, 101, 192)),
    ("p99.9", RGBColor(198, 40, 40)),
    ("the disk's own, mean", RGBColor(255, 179, 0)),
];

/// From standard input, as JSON, to standard output, as SVG.
pub(crate) fn run() -> Result<()> {
    let spans: Vec<Span> = serde_json::from_reader(stdin().lock())?;
    let ends = spans.iter().map(|span| span.minute);
    let begins = std::iter::once(0.0).chain(ends.clone());
    let parts = begins.zip(ends).map(|(from, to)| from..to);
    let reading = parts.zip(&spans).filter(|(_, span)| span.reads);
    let reading: Vec<Range<f64>> = reading.map(|(part, _)| part).collect();
    let across = 0.0..spans.last().map_or(1.0, |span| span.minute);
    let latencies = LATENCIES.iter().enumerate().map(|(at, (name, color))| {
        let points = spans.iter();
        let points = points.filter_map(|span| Some((span.minute, span.latencies_ms[at]?)));
        (*name, *color, points.collect())
    });
    let latencies: Vec<Line> = latencies.collect();
    let memory = spans.iter().map(|span| (span.minute, span.resident_mb));
    let memory = [("memory", BLACK, memory.collect())];
    lines::picture(SIZE, |root| {
        let (upper, lower) = root.split_vertically(400);
        let figures = lines::extent(&latencies);
        let up = figures.start / 2.0..figures.end * 2.0;
        let title = "latency, ms (grey: cold data is read)";
        let axes = (across.clone(), up.log_scale());
        lines::panel(&upper, title, axes, &reading, &latencies)?;
        let axes = (across, 0.0..lines::extent(&memory).end * 1.2);
        lines::panel(&lower, "memory, MB", axes, &reading, &memory)
    })
}
