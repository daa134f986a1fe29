//! Requests for a group's view. `view/main.lua` reads the arguments that this file writes.

mod pages;

use n_and_i_core::WorkerId;
use n_and_i_core::partitions::{Note, ViewReply, ViewRequest};

use super::call::{Answer, Call, Client, Script, guard_key, run};
use super::error::server_error;
use crate::config::Group;
use crate::registry::{RegistrationError, wire};
use pages::Pages;

/// Reading uses TIME and HMGET. Writing also uses HGET, HSET and HDEL.
pub(super) const VIEW: Script = Script {
    text: concat!(
        include_str!("view/request.lua"),
        include_str!("partitions/layout.lua"),
        include_str!("partitions/codecs.lua"),
        include_str!("view/codecs.lua"),
        include_str!("view/receipts.lua"),
        include_str!("view/write.lua"),
        include_str!("view/read.lua"),
        include_str!("view/main.lua")
    ),
    sha1: "3d4e32850f792d33e74c652c774437fb41c9794d",
};

/// Serves [`Registry::view`](crate::Registry::view). It reads a large view in pages, so that renewals run in between.
///
/// # Errors
/// If the script failed, or if the server lost its data between two pages.
pub async fn view(
    client: &mut impl Client,
    group: &Group,
    request: &ViewRequest,
) -> Result<ViewReply, RegistrationError> {
    let arguments = arguments(request).ok_or(RegistrationError::NoView { registry: "redis" })?;
    let reply = send(client, group, arguments).await?;
    match wire::parse_view_reply(&reply) {
        Some(reply) => Ok(reply),
        None => read_remaining(client, group, &reply).await,
    }
}

/// Returns `None` for an unknown kind of request.
fn arguments(request: &ViewRequest) -> Option<Vec<String>> {
    let store_note = |verb: &str, worker: &WorkerId, note: &Note| {
        vec![verb.into(), worker.to_string(), format!("{:015}", note.number()), note.text().into()]
    };
    Some(match request {
        ViewRequest::Publish { worker, note } => store_note("publish", worker, note),
        ViewRequest::Report { worker, note } => store_note("report", worker, note),
        ViewRequest::Propose(proposal) => {
            let (expected, body) = (proposal.expected().to_string(), proposal.body());
            let mut arguments = vec!["propose".into(), expected, proposal.header().into()];
            arguments.extend([body.is_some().to_string(), body.unwrap_or_default().into()]);
            for (worker, part) in proposal.parts() {
                arguments.extend([worker.to_string(), part.clone()]);
            }
            arguments
        }
        ViewRequest::Command { era, expected, worker, drain } => {
            vec![
                "command".into(),
                era.to_string(),
                expected.to_string(),
                worker.to_string(),
                drain.to_string(),
            ]
        }
        ViewRequest::ReadPart { worker } => vec!["part".into(), worker.to_string()],
        ViewRequest::Read => vec!["read".into()],
        ViewRequest::Version => vec!["version".into()],
        _ => return None,
    })
}

async fn read_remaining(
    client: &mut impl Client,
    group: &Group,
    first_page: &str,
) -> Result<ViewReply, RegistrationError> {
    let mut pages = Pages::start(first_page).ok_or_else(|| malformed(first_page))?;
    while pages.remaining() > 0 {
        let page = send(client, group, vec!["read".into(), pages.remaining().to_string()]).await?;
        if !pages.is_of_same_era(&page) {
            let text = "the group's lease table was replaced while its view was read";
            return Err(RegistrationError::NotExecuted(text.into()));
        }
        pages.add(&page).ok_or_else(|| malformed(&page))?;
    }
    Ok(ViewReply::View(Box::new(pages.finish())))
}

async fn send(
    client: &mut impl Client,
    group: &Group,
    arguments: Vec<String>,
) -> Result<String, RegistrationError> {
    match run(client, &Call { script: VIEW, key: guard_key(group), arguments }).await? {
        Answer::Text(text) => Ok(text),
        Answer::Error(line) => Err(server_error(line)),
    }
}

fn malformed(reply: &str) -> RegistrationError {
    let start: String = reply.chars().take(200).collect();
    RegistrationError::Unknown(
        format!("view starts with {start:?}, must be a reply of the script").into(),
    )
}
