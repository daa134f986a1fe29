//! The view through a blocking client, without a runtime.

use n_and_i::partitions::{Note, Says, ViewReply, ViewRequest};
use n_and_i::scripts::ViewExchange;
use n_and_i::{RegistrationError, WorkerId};
use n_and_i_test_support::RedisServer;

use super::{Workers, group, notes};

type Step = Result<Option<ViewReply>, RegistrationError>;

fn step(workers: &mut Workers, exchange: &mut ViewExchange) -> Step {
    let call = exchange.call();
    let text = workers.eval(call);
    exchange.handle_reply(&text)
}

/// Starts a group of three workers, each with a note that fills a page.
fn three_pages(server: &RedisServer, text: &str) -> Workers {
    let mut workers = Workers::start(server);
    for id in 0..3 {
        workers.send(id, Says::Stays);
        let note = Note::new(1, text).unwrap();
        let request = ViewRequest::Publish { worker: WorkerId::from_u128(id), note };
        let mut exchange = ViewExchange::new(&group(), &request).unwrap();
        let reply = step(&mut workers, &mut exchange).unwrap();
        assert_eq!(reply, Some(ViewReply::Published { note: 1 }));
    }
    workers
}

#[test]
fn a_view_is_read_page_by_page() {
    let server = RedisServer::start();
    let text = "x".repeat(Note::MAX_LEN);
    let mut workers = three_pages(&server, &text);
    let mut exchange = ViewExchange::new(&group(), &ViewRequest::Read).unwrap();
    // The second read shows that a finished exchange starts over.
    for _ in 0..2 {
        assert_eq!(step(&mut workers, &mut exchange).unwrap(), None);
        assert_eq!(step(&mut workers, &mut exchange).unwrap(), None);
        let reply = step(&mut workers, &mut exchange);
        let Ok(Some(ViewReply::View(view))) = reply else { panic!("{reply:?}") };
        assert_eq!(notes(&view), [Some(text.as_str()); 3]);
    }
}

#[test]
fn a_failed_view_exchange_discards_the_pages_it_has_read() {
    let server = RedisServer::start();
    let mut workers = three_pages(&server, &"x".repeat(Note::MAX_LEN));
    let mut exchange = ViewExchange::new(&group(), &ViewRequest::Read).unwrap();
    assert!(matches!(exchange.handle_reply("nonsense"), Err(RegistrationError::Unknown(_))));
    assert_eq!(step(&mut workers, &mut exchange).unwrap(), None);
    server.command::<()>(&["FLUSHALL"]);
    assert!(matches!(step(&mut workers, &mut exchange), Err(RegistrationError::NotExecuted(_))));
    assert_eq!(step(&mut workers, &mut exchange).unwrap(), Some(ViewReply::NoGroup));
}
