//! Requests for a group's view. `view/main.lua` reads the arguments that this file writes.

mod pages;

use n_and_i_core::partitions::{ViewReply, ViewRequest, ViewVersion};

use super::call::{Answer, Call, Client, Script, guard_key, run};
use super::error::server_error;
use crate::config::Group;
use crate::registry::RegistrationError;
use pages::Pages;

/// Reading uses TIME and HMGET. Publishing also uses HGET, HSET and HDEL.
pub(super) const VIEW: Script = Script {
    text: concat!(
        include_str!("view/request.lua"),
        include_str!("partitions/layout.lua"),
        include_str!("partitions/codecs.lua"),
        include_str!("view/publish.lua"),
        include_str!("view/read.lua"),
        include_str!("view/main.lua")
    ),
    sha1: "8096228263dab900bf2e165f6f74d4e18360450d",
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
    let arguments = match request {
        ViewRequest::Publish { worker, note } => {
            let number = format!("{:015}", note.number());
            vec!["publish".into(), worker.to_string(), number, note.text().into()]
        }
        ViewRequest::Read => vec!["read".into()],
        ViewRequest::Version => vec!["version".into()],
        _ => return Err(RegistrationError::NoView { registry: "redis" }),
    };
    let reply = send(client, group, arguments).await?;
    let parsed = match reply.split_once(' ').unwrap_or((&reply, "")) {
        ("none", "") => Some(ViewReply::NoGroup),
        ("published", number) => number.parse().ok().map(|note| ViewReply::Published { note }),
        ("version", state) => Some(ViewReply::Version(ViewVersion::of(state))),
        _ => return read_remaining(client, group, &reply).await,
    };
    parsed.ok_or_else(|| malformed(&reply))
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
