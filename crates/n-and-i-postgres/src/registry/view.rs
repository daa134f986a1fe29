//! Encodes view requests as SQL, and decodes the replies.

use std::collections::HashSet;
use std::str::{FromStr, Split};

use n_and_i::partitions::{
    Command, Note, Proposal, Stamped, Terms, View, ViewReply, ViewRequest, ViewVersion, WorkerView,
};
use n_and_i::{Group, ServerTime, WorkerId, wire};
use sqlx::Error;

use super::request::{literal, partitions, stored_name};

// The columns that `view/read.sql` selects from a schema with notes.
const VERSION: &str = "n_and_i.version_1(mine.era, mine.shape, mine.token, mine.note_stamp, mine.free || mine.unknown)";
const PLAN: &str = "coalesce(mine.command_stamp, 0), mine.plan_stamp, \
    encode(convert_to(mine.plan_header, 'UTF8'), 'hex')";
const PLAN_BODY: &str = "encode(convert_to(mine.plan_body, 'UTF8'), 'hex')";
const NOTE: &str = "concat(own.note_number, ' ', encode(own.note, 'hex'), ' ', own.command), \
    own.part_stamp, encode(convert_to(own.part, 'UTF8'), 'hex')";

/// Returns the SQL for a request, or `None` if this crate does not know that kind of request. If
/// the group does not exist, the SQL selects null or no row.
pub(crate) fn statement(group: &Group, request: &ViewRequest) -> Option<String> {
    let name = literal(stored_name(group));
    Some(match request {
        ViewRequest::Publish { worker, note } | ViewRequest::Report { worker, note } => {
            let number = note.number();
            let text = hex::encode(note.text());
            let changes_version = matches!(request, ViewRequest::Publish { .. });
            format!(
                "SELECT 'published ' || n_and_i.publish_1({name},'{worker}',{number},decode('{text}','hex'),{changes_version})"
            )
        }
        ViewRequest::Propose(proposal) => propose(&name, proposal),
        ViewRequest::Command { era, expected, worker, drain } => {
            let expected = bigint(*expected);
            format!("SELECT n_and_i.command_1({name},'{era}',{expected},'{worker}',{drain})")
        }
        ViewRequest::ReadPart { worker } => {
            format!("SELECT n_and_i.read_part_1({name},'{worker}')")
        }
        ViewRequest::Read => read(group),
        ViewRequest::Version => read_version(&name),
        ViewRequest::ReadChanges { token, workers, .. } => read_changes(&name, *token, workers),
        _ => return None,
    })
}

/// Returns the SQL that reads the version, unless the group has had no request for seven intervals.
///
/// The row of an unused group stays until another group starts an era, which may be never. A move
/// must not take that row for the old workers, or for a recent record of their discovery.
fn read_version(name: &str) -> String {
    format!(
        "SELECT 'version ' || n_and_i.read_version_1({name}) WHERE EXISTS (
            SELECT FROM n_and_i.groups_1 AS mine
            WHERE mine.name = {name} AND n_and_i.clock_1() - mine.asked <= mine.interval_millis * 7000::bigint)"
    )
}

fn propose(name: &str, proposal: &Proposal) -> String {
    let expected = bigint(proposal.expected());
    let header = literal(proposal.header());
    let body = proposal.body().map_or_else(|| "NULL".into(), literal);
    let (ids, parts): (Vec<_>, Vec<_>) =
        proposal.parts().iter().map(|(id, part)| (format!("'{id}'"), literal(part))).unzip();
    let ids = ids.join(",");
    let parts = parts.join(",");
    format!(
        "SELECT n_and_i.propose_1({name},{expected},{header},{body},ARRAY[{ids}]::uuid[],ARRAY[{parts}]::text[])"
    )
}

/// Converts a stamp for SQL. One that is out of range becomes -1, which matches no stored stamp.
fn bigint(stamp: u64) -> i64 {
    i64::try_from(stamp).unwrap_or(-1)
}

/// Returns the SQL that reads the view.
pub(crate) fn read(group: &Group) -> String {
    select(group, VERSION, &format!("{PLAN}, {PLAN_BODY}"), NOTE)
}

/// Returns SQL that reads the view without the functions and columns for notes, so that a tool can
/// describe any revision of the schema. The view's version changes each time the server answers a
/// worker.
pub(crate) fn read_without_notes(group: &Group) -> String {
    select(group, "mine.era || '/' || mine.answers", "NULL", "NULL")
}

fn select(group: &Group, version: &str, plan: &str, note: &str) -> String {
    let name = literal(stored_name(group));
    let workers = "n_and_i.workers_1";
    format!(
        include_str!("view/read.sql"),
        version = version,
        plan = plan,
        note = note,
        name = name,
        workers = workers
    )
}

/// Returns the SQL that reads the total number of workers, followed by a partial view. That view
/// contains only the `named` workers, and those whose fencing token is greater than `token`.
fn read_changes(name: &str, token: i64, named: &[WorkerId]) -> String {
    let named: Vec<_> = named.iter().map(WorkerId::to_string).collect();
    let named = named.join(",");
    // Select one worker more than a reply may contain, so that `parse` can tell when there are too
    // many.
    let limit = ViewRequest::MAX_CHANGED + 1;
    // Use `UNION ALL`, so that each of the two conditions can use its own index. With `OR`, the
    // planner may scan the whole group instead.
    let all = format!("SELECT * FROM n_and_i.workers_1 WHERE group_name = {name}");
    let workers = format!(
        "({all} AND token > {token} UNION ALL \
         {all} AND worker = ANY ('{{{named}}}') AND (token > {token}) IS FALSE LIMIT {limit})"
    );
    let version = format!("mine.slots, {VERSION}");
    format!(
        include_str!("view/read.sql"),
        version = version,
        plan = PLAN,
        note = NOTE,
        name = name,
        workers = workers
    )
}

/// Parses the reply to `request`.
pub(crate) fn parse(request: &ViewRequest, reply: &str) -> sqlx::Result<ViewReply> {
    match request {
        ViewRequest::Read => Ok(ViewReply::View(Box::new(parse_view(reply)?))),
        ViewRequest::ReadChanges { era, token, .. } => {
            let (workers, rest) = reply.split_once(' ').ok_or_else(|| malformed(reply))?;
            let workers = workers.parse().map_err(|_| malformed(reply))?;
            let view = Box::new(parse_view(rest)?);
            let is_known = view.era == *era && view.token >= Some(*token);
            if is_known && view.workers.len() <= ViewRequest::MAX_CHANGED {
                Ok(ViewReply::Changes { view, workers })
            } else {
                Ok(ViewReply::Version(view.version))
            }
        }
        _ => wire::parse_view_reply(reply).ok_or_else(|| malformed(reply)),
    }
}

/// Parses the result of [`read`]. After a restore, several rows can list the same worker or the
/// same partition. The row with the most recent request then wins.
pub(crate) fn parse_view(reply: &str) -> sqlx::Result<View> {
    let (header, lines) = reply.split_once('\n').unwrap_or((reply, ""));
    let mut view = parse_group(&mut header.split(' ')).ok_or_else(|| malformed(header))?;
    let (plan, lines) = lines.split_once('\n').unwrap_or((lines, ""));
    parse_plan(&mut view, &mut plan.split(' '));
    let mut ids = HashSet::new();
    let mut workers = Vec::new();
    let mut listed: HashSet<_> = view.free.iter().chain(view.unknown.iter()).collect();
    for line in lines.lines() {
        let (slot, mut worker) =
            parse_worker(&view, &mut line.split(' ')).ok_or_else(|| malformed(line))?;
        if ids.insert(worker.id) {
            worker.partitions =
                worker.partitions.iter().filter(|&partition| listed.insert(partition)).collect();
            workers.push((slot, worker));
        }
    }
    workers.sort_by_key(|(slot, _)| *slot);
    view.workers = workers.into_iter().map(|(_, worker)| worker).collect();
    Ok(view)
}

type Words<'a> = Split<'a, char>;

fn parse_group(words: &mut Words<'_>) -> Option<View> {
    let version = words.next()?;
    let mut view = View::new(ViewVersion::of(version), terms(words)?, time(words)?);
    // Reject group parameters that would break the code that reads the view. That code divides by
    // the interval, and allocates an entry for each partition. Partition numbers must also fit into
    // a `u16`.
    if view.terms.interval_millis == 0 || view.terms.partitions > 1 << u16::BITS {
        return None;
    }
    // The version starts with `<era>/<shape>/<token>`, except in a view without notes.
    view.token = version.split('/').nth(2).and_then(|token| token.parse().ok());
    view.last_request = time(words)?;
    view.vacancies = number(words)?;
    view.free = partitions(words.next()?)?;
    view.unknown = partitions(words.next()?)?;
    while let Some(deadline) = time(words) {
        let terms = terms(words)?;
        let _worker = words.next()?;
        if view.at < deadline {
            view.refused.push(terms);
        }
    }
    Some(view)
}

/// Parses the second line of the reply, which has the era, the command stamp and the plan, into
/// `view`. A missing or damaged value is treated as absent.
fn parse_plan(view: &mut View, words: &mut Words<'_>) {
    view.era = number(words).unwrap_or(view.era);
    view.command_stamp = number(words).unwrap_or(0);
    view.plan = stamped(words);
    view.plan_body = text(words).unwrap_or_default();
}

/// Parses a worker's line, and returns its slot and the worker. A damaged note is treated as
/// absent.
fn parse_worker(view: &View, words: &mut Words<'_>) -> Option<(u32, WorkerView)> {
    let slot = number(words)?;
    let mut worker = wire::parse_worker(words)?;
    worker.is_silent = view.is_overdue(worker.phase, time(words)?);
    worker.token = number(words)?;
    worker.target = number(words);
    worker.partitions = partitions(words.next()?)?;
    worker.name = text(words).filter(|name| !name.is_empty());
    worker.note =
        number(words).zip(text(words)).and_then(|(number, text)| Note::new(number, text).ok());
    worker.command = number(words).and_then(Command::from_signed);
    worker.part = stamped(words);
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

fn stamped(words: &mut Words<'_>) -> Stamped {
    Stamped { stamp: number(words).unwrap_or(0), text: text(words).unwrap_or_default() }
}

fn malformed(line: &str) -> Error {
    let start: String = line.chars().take(100).collect();
    Error::Decode(format!("the lease table has a row of an unknown format: {start:?}").into())
}
