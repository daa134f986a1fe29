//! Plots the largest group sizes, with both axes logarithmic.

use plotters::prelude::*;

use crate::{Cell, LARGEST};

const SIZE: (u32, u32) = (760, 460);
const FONT: &str = "sans-serif";
const PAIRS: RGBColor = RGBColor(0x1f, 0x6f, 0xb4);
const MOSTLY: RGBColor = RGBColor(0x9c, 0xc3, 0xe3);
const PARTITIONS: RGBColor = RGBColor(0xd9, 0x6b, 0x1c);

pub(crate) fn draw(path: &str, cells: &[Cell]) -> Result<(), Box<dyn std::error::Error>> {
    let area = SVGBackend::new(path, SIZE).into_drawing_area();
    area.fill(&WHITE)?;
    let mut chart = ChartBuilder::on(&area)
        .caption("The largest group, by interval divided by delay (hollow: or larger)", (FONT, 18))
        .margin(16)
        .x_label_area_size(48)
        .y_label_area_size(64)
        .build_cartesian_2d((80.0..400_000.0).log_scale(), (1.0..50_000.0).log_scale())?;
    chart
        .configure_mesh()
        .x_desc("interval / mean delay of a message, one way")
        .y_desc("workers")
        .x_label_formatter(&|value| format!("{value:.0}"))
        .y_label_formatter(&|value| format!("{value:.0}"))
        .label_style((FONT, 13))
        .light_line_style(WHITE)
        .draw()?;
    let series = [
        ("partitions", PARTITIONS, "partitions: all own, always", true),
        ("pairs", MOSTLY, "pairs: 99 % served", false),
        ("pairs", PAIRS, "pairs: all own, always", true),
    ];
    for (sharing, colour, name, always) in series {
        let mut points: Vec<(f64, f64)> = cells
            .iter()
            .filter(|cell| cell.sharing == sharing)
            .map(|cell| {
                let size = if always { cell.always } else { cell.mostly };
                (cell.interval.as_secs_f64() / cell.delay.as_secs_f64(), f64::from(size.max(1)))
            })
            .collect();
        points.sort_by(|a, b| a.0.total_cmp(&b.0).then(a.1.total_cmp(&b.1)));
        chart
            .draw_series(LineSeries::new(points.clone(), colour.stroke_width(2)))?
            .label(name)
            .legend(move |(x, y)| PathElement::new([(x, y), (x + 18, y)], colour.stroke_width(3)));
        chart.draw_series(points.iter().map(|point| Circle::new(*point, 4, colour.filled())))?;
        let limits = points.iter().filter(|point| point.1 >= f64::from(LARGEST));
        chart.draw_series(limits.map(|point| Circle::new(*point, 3, WHITE.filled())))?;
    }
    chart
        .configure_series_labels()
        .position(SeriesLabelPosition::LowerRight)
        .background_style(WHITE.mix(0.9))
        .border_style(BLACK.mix(0.3))
        .label_font((FONT, 13))
        .draw()?;
    area.present()?;
    Ok(())
}
