//! Encodes view requests as SQL, and decodes the replies.

use std::collections::HashSet;
use std::str::{FromStr, Split};

use n_and_i::partitions::{
    Note, Phase, Terms, View, ViewReply, ViewRequest, ViewVersion, WorkerView,
};
use n_and_i::{Group, ServerTime, WorkerId};
use sqlx::Error;

use crate::request::{Format, literal, partitions, stored_name};

/// Returns the SQL for a request, or `None` for an unknown kind. It selects null or no row if the group does not exist.
pub(crate) fn statement(group: &Group, request: &ViewRequest) -> Option<String> {
    let name = literal(stored_name(group));
    Some(match request {
        ViewRequest::Publish { worker, note } => {
            let (number, text) = (note.number(), hex::encode(note.text()));
            format!(
                "SELECT n_and_i.publish_1({name},'{worker}',{number},decode('{text}','hex'))::text"
            )
        }
        ViewRequest::Read => read(group, Format::Annotated),
        ViewRequest::Version => format!("SELECT n_and_i.read_version_1({name})"),
        _ => return None,
    })
}

/// Returns the SQL that reads the view. The basic format has no notes, and its version changes with every answer.
pub(crate) fn read(group: &Group, format: Format) -> String {
    let (version, note) = match format {
        Format::Basic => ("mine.era || '/' || mine.answers", "NULL"),
        Format::Annotated => (
            "n_and_i.version_1(mine.era, mine.shape, mine.token, mine.note_stamp, mine.free || mine.unknown)",
            "own.note_number, encode(own.note, 'hex')",
        ),
    };
    let name = literal(stored_name(group));
    format!(include_str!("view/read.sql"), version = version, note = note, name = name)
}

/// Parses the reply to `request`.
pub(crate) fn parse(request: &ViewRequest, reply: &str) -> sqlx::Result<ViewReply> {
    Ok(match request {
        ViewRequest::Publish { .. } => {
            ViewReply::Published { note: reply.parse().map_err(|_| malformed(reply))? }
        }
        ViewRequest::Version => ViewReply::Version(ViewVersion::of(reply)),
        _ => ViewReply::View(Box::new(parse_view(reply)?)),
    })
}

/// Parses the result of [`read`]. Where restored rows contradict each other, the latest request wins.
pub(crate) fn parse_view(reply: &str) -> sqlx::Result<View> {
    let (header, lines) = reply.split_once('\n').unwrap_or((reply, ""));
    let mut view = parse_group(&mut header.split(' ')).ok_or_else(|| malformed(header))?;
    let (mut ids, mut workers) = (HashSet::new(), Vec::new());
    let mut listed: HashSet<_> = view.free.iter().chain(view.unknown.iter()).collect();
    for line in lines.lines() {
        let (slot, mut worker) =
            parse_worker(&view, &mut line.split(' ')).ok_or_else(|| malformed(line))?;
        if ids.insert(worker.id) {
            worker.partitions = worker.partitions.iter().filter(|&it| listed.insert(it)).collect();
            workers.push((slot, worker));
        }
    }
    workers.sort_by_key(|(slot, _)| *slot);
    view.workers = workers.into_iter().map(|(_, worker)| worker).collect();
    Ok(view)
}

type Words<'a> = Split<'a, char>;

fn parse_group(words: &mut Words<'_>) -> Option<View> {
    let mut view = View::new(ViewVersion::of(words.next()?), terms(words)?, time(words)?);
    (view.last_request, view.vacancies) = (time(words)?, number(words)?);
    (view.free, view.unknown) = (partitions(words.next()?)?, partitions(words.next()?)?);
    while let Some(deadline) = time(words) {
        let (terms, _worker) = (terms(words)?, words.next()?);
        if view.at < deadline {
            view.refused.push(terms);
        }
    }
    Some(view)
}

/// Returns a worker and its slot. A damaged note counts as none.
fn parse_worker(view: &View, words: &mut Words<'_>) -> Option<(u32, WorkerView)> {
    let slot = number(words)?;
    let id = WorkerId::from_u128(u128::from_str_radix(words.next()?, 16).ok()?);
    let phase = match words.next()? {
        "w" => Phase::Standby,
        "m" => Phase::Member,
        "l" => Phase::Leaving,
        _ => return None,
    };
    let mut worker = WorkerView::new(id, phase);
    worker.is_silent = view.is_overdue(phase, time(words)?);
    (worker.token, worker.target) = (number(words)?, number(words));
    worker.partitions = partitions(words.next()?)?;
    worker.name = text(words).filter(|name| !name.is_empty());
    worker.note = number(words).and_then(|number| Note::new(number, text(words)?).ok());
    Some((slot, worker))
}

fn number<T: FromStr>(words: &mut Words<'_>) -> Option<T> {
    words.next()?.parse().ok()
}

fn time(words: &mut Words<'_>) -> Option<ServerTime> {
    number(words).map(ServerTime::from_micros)
}

fn terms(words: &mut Words<'_>) -> Option<Terms> {
    Some(Terms { interval_millis: number(words)?, partitions: number(words)? })
}

fn text(words: &mut Words<'_>) -> Option<String> {
    String::from_utf8(hex::decode(words.next()?).ok()?).ok()
}

fn malformed(line: &str) -> Error {
    let start: String = line.chars().take(100).collect();
    Error::Decode(format!("the lease table has a row of an unknown format: {start:?}").into())
}
