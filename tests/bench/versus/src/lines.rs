//! The code that all charts share: an SVG on standard output, and line panels with a legend.

use std::ops::Range;

use plotters::coord::Shift;
use plotters::coord::ranged1d::{AsRangedCoord, Ranged, ValueFormatter};
use plotters::prelude::*;

use crate::Result;

pub(crate) type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;

/// A line's name, color and points.
pub(crate) type Line = (&'static str, RGBColor, Vec<(f64, f64)>);

const SHADE: RGBColor = RGBColor(232, 232, 232);

/// Prints a chart as SVG.
pub(crate) fn picture(size: (u32, u32), draw: impl FnOnce(&Area<'_>) -> Result<()>) -> Result<()> {
    let mut svg = String::new();
    {
        let root = SVGBackend::with_string(&mut svg, size).into_drawing_area();
        root.fill(&WHITE)?;
        draw(&root)?;
        root.present()?;
    }
    println!("{svg}");
    Ok(())
}

/// The least and the greatest of the lines' figures; 1 where there are none.
pub(crate) fn extent(lines: &[Line]) -> Range<f64> {
    let figures = || lines.iter().flat_map(|(_, _, points)| points).map(|at| at.1);
    let (least, most) = (figures().reduce(f64::min), figures().reduce(f64::max));
    least.unwrap_or(1.0)..most.unwrap_or(1.0)
}

/// Lines on two axes, in front of the shaded parts of the first.
pub(crate) fn panel<X, Y>(
    area: &Area<'_>,
    title: &str,
    (across, up): (X, Y),
    shaded: &[Range<f64>],
    lines: &[Line],
) -> Result<()>
where
    X: AsRangedCoord<Value = f64>,
    X::CoordDescType: ValueFormatter<f64>,
    Y: AsRangedCoord<Value = f64>,
    Y::CoordDescType: ValueFormatter<f64>,
{
    let mut chart = ChartBuilder::on(area)
        .caption(title, ("sans-serif", 15))
        .margin(10)
        .x_label_area_size(28)
        .y_label_area_size(56)
        .build_cartesian_2d(across, up)?;
    let up = chart.as_coord_spec().y_spec().range();
    chart.draw_series(shaded.iter().map(|part| {
        let corners = [(part.start, up.start), (part.end, up.end)];
        Rectangle::new(corners, SHADE.filled())
    }))?;
    chart.configure_mesh().light_line_style(TRANSPARENT).draw()?;
    for (name, color, points) in lines {
        let style = color.stroke_width(2);
        chart
            .draw_series(LineSeries::new(points.iter().copied(), style))?
            .label(*name)
            .legend(move |(x, y)| PathElement::new([(x, y), (x + 16, y)], style));
    }
    chart
        .configure_series_labels()
        .position(SeriesLabelPosition::UpperLeft)
        .border_style(BLACK)
        .background_style(WHITE)
        .draw()?;
    Ok(())
}
