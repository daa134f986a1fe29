//! The demo's terminal UI.

use std::env;
use std::io::{self, IsTerminal};
use std::ops::ControlFlow;
use std::time::Duration;

use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyModifiers};
use ratatui::style::{Color, Stylize};
use ratatui::text::{Line, Span, Text};
use ratatui::widgets::{Paragraph, Wrap};

use crate::demo::board::Tasks;
use crate::logging;

pub(super) const INTRODUCTION: &str = "\
Workers share numbered tasks without a coordinator, and each takes an equal
part. Soon one joins, one is replaced, and one crashes.
";

const COLOURS: [Color; 5] = [Color::Cyan, Color::Magenta, Color::Yellow, Color::Green, Color::Blue];
/// Tasks per row. Divisible by three and four, so that each worker's tasks form columns.
const ROW: usize = 60;
/// How many rows of tasks are shown.
const ROWS: usize = 5;

/// Restores the terminal on drop.
#[derive(Debug)]
pub(super) struct Screen(DefaultTerminal);

impl Screen {
    /// Returns `None` unless standard output is a capable terminal.
    pub(super) fn open() -> Option<Self> {
        if !io::stdout().is_terminal() || env::var_os("TERM").is_some_and(|term| term == "dumb") {
            return None;
        }
        let terminal = ratatui::try_init().ok()?;
        logging::hold();
        Some(Self(terminal))
    }

    /// Draws a frame. Returns `Break` if the user pressed a quit key.
    pub(super) fn draw(&mut self, tasks: &Tasks) -> io::Result<ControlFlow<()>> {
        let picture = Paragraph::new(picture(tasks)).wrap(Wrap { trim: false });
        self.0.draw(|frame| frame.render_widget(picture, frame.area()))?;
        while event::poll(Duration::ZERO)? {
            if let Event::Key(key) = event::read()? {
                // In raw mode, Ctrl-C arrives as a key instead of a signal.
                let ctrl_c =
                    key.modifiers == KeyModifiers::CONTROL && key.code == KeyCode::Char('c');
                if ctrl_c || key.code == KeyCode::Char('q') {
                    return Ok(ControlFlow::Break(()));
                }
            }
        }
        Ok(ControlFlow::Continue(()))
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        ratatui::restore();
        logging::release();
    }
}

fn picture(tasks: &Tasks) -> Text<'static> {
    let time = format!("{:5.1} s, Ctrl-C ends it", tasks.elapsed.as_secs_f64());
    let mut text = Text::from(Line::from(vec!["n-and-i demo".bold(), time.dim()]));
    text.extend(Text::from(INTRODUCTION));
    text.push_line("");
    text.push_line(columns("WORKER", "OWNS TASKS".into(), "WORKS ON", "DONE").bold());
    text.extend((0..tasks.workers.len()).map(|worker| row(tasks, worker)));
    text.push_line("");
    let twice = format!("done twice {}", tasks.done_twice()).bold();
    text.push_line(vec![
        format!("TASKS  done {}   ", tasks.done()).bold(),
        if tasks.done_twice() == 0 { twice } else { twice.red() },
        format!("   waiting {}", tasks.waiting()).bold(),
        "   (who did which, · is waiting)".dim(),
    ]);
    let first = tasks.done_by.len().div_ceil(ROW).saturating_sub(ROWS);
    for row in first..first + ROWS {
        let cells = tasks.done_by.iter().skip(row * ROW).take(ROW);
        let mut line = Line::from(format!("{:>5}  ", row * ROW).dim());
        line.extend(cells.map(|done_by| cell(tasks, done_by)));
        text.push_line(line);
    }
    text.push_line("");
    let announcements = tasks.news.iter().filter(|news| news.is_announcement);
    text.extend(announcements.map(|news| Line::from(news.to_string())));
    text.extend(logging::latest().map(Stylize::red));
    text
}

fn row(tasks: &Tasks, number: usize) -> Line<'static> {
    let worker = &tasks.workers[number];
    let owned = match worker.owned() {
        _ if worker.has_crashed => "crashed".red(),
        Some(owned) => owned.to_owned().into(),
        None if worker.leaves => "has left".dim(),
        None => "none at the moment".dim(),
    };
    let task = match worker.task {
        Some(task) if !worker.has_crashed => format!("task {task}"),
        _ => String::new(),
    };
    let mut line = columns(worker.name, owned, &task, &tasks.done_by(number).to_string());
    line.spans[0].style = colour(number).into();
    line
}

fn columns(worker: &str, owned: Span<'static>, task: &str, done: &str) -> Line<'static> {
    let space = " ".repeat(20_usize.saturating_sub(owned.width()));
    vec![format!("{worker:<8}").into(), owned, format!("{space}{task:<12}{done:>4}").into()].into()
}

/// Renders the cell that shows which worker completed a task.
fn cell(tasks: &Tasks, done_by: &[usize]) -> Span<'static> {
    match done_by {
        [] => "·".dim(),
        [worker] => tasks.workers[*worker].name.fg(colour(*worker)),
        _ => "!".on_red(),
    }
}

fn colour(worker: usize) -> Color {
    COLOURS[worker % COLOURS.len()]
}
