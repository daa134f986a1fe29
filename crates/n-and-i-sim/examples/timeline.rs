//! Draws what each worker of a simulated group does over time:
//! `cargo run -p n-and-i-sim --example timeline -- docs/images/one-of-each.svg`.
//!
//! In the upper chart, each worker has a row of bars, which show the partitions that it owns, or
//! the reason why it owns none. The lower chart shows the fraction of the tasks that had an owner.
//! To draw another group, change the function `scenario`.

use std::error::Error;

use n_and_i_sim::{Faults, Plan, Planned, Scenario, Span, State, Timeline};
use plotters::coord::Shift;
use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

const TITLE: &str = "Five workers share 12 partitions. One joins, one is replaced, one crashes.";
const LEGEND: &str = "The numbers are the partitions that a worker owns. Grey: it owns none.";
const PARTITIONS: i32 = 12;
const INTERVALS: u32 = 32;
const SEED: u64 = 8;

const SIZE: (u32, u32) = (920, 450);
/// The height of the upper chart, which has a row for each worker, in pixels.
const ROWS: u32 = 260;
/// The width of the area for labels to the left of each chart, in pixels.
const LABELS: u32 = 80;
const FONT: &str = "sans-serif";
const GREY: RGBColor = RGBColor(222, 225, 229);
const BLUE: RGBColor = RGBColor(168, 204, 232);

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;

fn scenario() -> Result<Scenario, Box<dyn Error>> {
    Ok(Scenario::new(5, Faults::none())
        .with_plan(Plan::OneOfEach, 8.0)?
        .with_lead(0.5)
        .with_partitions(PARTITIONS)
        .with_intervals(INTERVALS.into())
        .with_timeline(0..INTERVALS.into()))
}

/// Renders the chart as deterministic SVG.
fn draw() -> Result<String, Box<dyn Error>> {
    let scenario = scenario()?;
    let outcome = scenario.run(SEED);
    let timeline = outcome.timeline.ok_or("the scenario has no timeline")?;
    let interval = scenario.timing().interval().as_secs_f64() * 1e9;
    let mut svg = String::new();
    let area = SVGBackend::with_string(&mut svg, SIZE).into_drawing_area();
    area.fill(&WHITE)?;
    let rest = area.titled(TITLE, (FONT, 20))?.titled(LEGEND, (FONT, 14))?;
    let (above, below) = rest.split_vertically(ROWS);
    draw_workers(&above, &timeline, |nanos| to_f64(nanos) / interval)?;
    draw_served(&below, &timeline, |nanos| to_f64(nanos) / interval)?;
    area.present()?;
    drop((area, rest, above, below));
    Ok(svg)
}

fn draw_workers(
    area: &Area<'_>,
    timeline: &Timeline,
    intervals: impl Fn(u64) -> f64,
) -> Result<(), Box<dyn Error>> {
    let workers = timeline.spans.iter().map(|span| span.worker + 1).max().unwrap_or(1);
    // The y axis is reversed, so that worker 0 is at the top.
    let mut chart = ChartBuilder::on(area)
        .margin_right(20)
        .margin_top(20)
        .y_label_area_size(LABELS)
        .build_cartesian_2d(0.0..f64::from(INTERVALS), row(workers)..0.0)?;
    let text = |pos| (FONT, 14).into_font().color(&BLACK).pos(pos);
    let centred = Pos::new(HPos::Center, VPos::Center);
    for worker in 0..workers {
        let label = Text::new(
            format!("worker {worker}"),
            (-10, 0),
            text(Pos::new(HPos::Right, VPos::Center)),
        );
        chart.draw_series([EmptyElement::at((0.0, row(worker) + 0.5)) + label])?;
    }
    for (span, partitions) in timeline.spans.iter().zip(&timeline.partitions) {
        let (from, until) = (intervals(span.from), intervals(span.until));
        let (label, colour) = look(span, partitions);
        let middle = row(span.worker) + 0.5;
        let corners = [(from, middle - 0.4), (until, middle + 0.4)];
        chart.draw_series([
            Rectangle::new(corners, colour.filled()),
            Rectangle::new(corners, WHITE.stroke_width(1)),
        ])?;
        // Draw the label only if it fits into the bar.
        if until - from > 0.25 * to_f64(label.len() as u64) {
            let at = (f64::midpoint(from, until), middle);
            chart.draw_series([Text::new(label, at, text(centred))])?;
        }
    }
    for change in &timeline.changes {
        let Some(worker) = change.worker else { continue };
        let at = (intervals(change.at), row(worker) + 0.5);
        let happens = match change.what {
            Planned::Join => "joins",
            Planned::Leave => "leaves",
            Planned::Restart => "is replaced",
            _ => "crashes",
        };
        if change.what == Planned::Crash {
            chart.draw_series([Cross::new(at, 6, RED.stroke_width(3))])?;
        }
        let label = Text::new(format!("worker {worker} {happens}"), (0, -10), text(centred));
        chart.draw_series([EmptyElement::at((at.0, 0.0)) + label])?;
    }
    Ok(())
}

/// Returns a span's label and colour.
fn look(span: &Span, partitions: &[i32]) -> (String, RGBAColor) {
    match span.state {
        State::Idle(reason) => (reason.to_string(), GREY.to_rgba()),
        State::Owns { .. } => {
            let owned: Vec<_> = partitions.iter().map(ToString::to_string).collect();
            (owned.join("  "), Palette99::pick(span.worker).mix(0.5))
        }
    }
}

fn draw_served(
    area: &Area<'_>,
    timeline: &Timeline,
    intervals: impl Fn(u64) -> f64,
) -> Result<(), Box<dyn Error>> {
    let mut chart = ChartBuilder::on(area)
        .margin_right(20)
        .caption("Share of the tasks that have an owner", (FONT, 14))
        .x_label_area_size(40)
        .y_label_area_size(LABELS)
        .build_cartesian_2d(0.0..f64::from(INTERVALS), 0.0..1.0)?;
    let ends = timeline.served.iter().skip(1).map(|(from, _)| *from).chain([timeline.until]);
    chart.draw_series(timeline.served.iter().zip(ends).map(|((from, share), until)| {
        Rectangle::new([(intervals(*from), 0.0), (intervals(until), *share)], BLUE.filled())
    }))?;
    chart
        .configure_mesh()
        .disable_x_mesh()
        .light_line_style(TRANSPARENT)
        .label_style((FONT, 14))
        .x_labels(16)
        .y_labels(3)
        .x_label_formatter(&|interval| format!("{:.0}", 5.0 * interval))
        .y_label_formatter(&|share| format!("{:.0} %", share * 100.0))
        .x_desc("seconds, with an interval of 5 seconds")
        .draw()?;
    Ok(())
}

#[expect(clippy::cast_precision_loss, reason = "it is rounded to a pixel")]
fn to_f64(nanos: u64) -> f64 {
    nanos as f64
}

fn row(worker: usize) -> f64 {
    u32::try_from(worker).map_or(0.0, f64::from)
}

fn main() -> Result<(), Box<dyn Error>> {
    let path = std::env::args().nth(1).ok_or("say which file to write, such as timeline.svg")?;
    Ok(std::fs::write(path, draw()?)?)
}

#[test]
fn the_picture_of_the_documentation_is_up_to_date() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/images/one-of-each.svg");
    let committed = std::fs::read_to_string(path).expect("the picture is there");
    assert!(
        committed == draw().expect("it can be drawn"),
        "regenerate it: see the top of this file"
    );
}
