//! An embedder whose machine has another interval than the group that it sends its requests for.

use std::time::Duration;

use n_and_i::scripts::{self, Call};
use n_and_i::{Instant, LeaseStore, PairStore, RegistrationError, Stamp, WorkerId};
use n_and_i_core::partitions::{Machine, Output, Request, Terms};
use n_and_i_test_support::Server;
use n_and_i_test_support::paused::{pairs, partitions};
use n_and_i_tokio::{Config, MemoryRegistry};

const LONGER: Duration = Duration::from_secs(10);

fn request_on_longer_terms() -> Request {
    let (id, terms) = (WorkerId::from_u128(1), Terms::new(LONGER, 4).unwrap());
    match Machine::new(id, terms, Instant::ORIGIN, LONGER, LONGER).poll_output() {
        Some(Output::Ask(request)) => request,
        other => panic!("the first output is {other:?}"),
    }
}

struct Unreachable;

impl scripts::Client for Unreachable {
    async fn run(
        &mut self,
        _: &'static str,
        _: &'static str,
        _: &Call,
    ) -> Result<scripts::Answer, RegistrationError> {
        Err(RegistrationError::NoAnswer)
    }
}

#[tokio::test]
async fn a_lease_request_with_another_interval_gets_an_error_that_names_both_intervals() {
    let (config, request) = (partitions(4), request_on_longer_terms);
    for result in [
        MemoryRegistry::new().execute(config.group(), request()).await,
        scripts::lease(&mut Unreachable, config.group(), &request()).await,
    ] {
        let Err(RegistrationError::Configuration(error)) = result else { panic!("{result:?}") };
        let expected = "interval of 10s, must be for the group's 4 partitions at an interval of 5s";
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[test]
fn a_lease_script_call_takes_its_interval_from_the_request_not_from_the_group() {
    let longer = Config::new("feeds", LONGER).unwrap().with_partitions(4).unwrap();
    let request = request_on_longer_terms();
    assert_eq!(Call::lease(partitions(4).group(), &request), Call::lease(longer.group(), &request));
}

/// A reply names its interval's number, which depends on the interval's length.
#[tokio::test]
async fn a_machine_with_pairs_rejects_a_reply_for_another_interval_length() {
    let config = pairs("feeds");
    let request = n_and_i::Request::new(config.group(), Stamp::from_u128(1), None);
    let reply = Server::new().link().register(request).await.unwrap().reply;
    assert!(reply.check(config.group().timing()).is_ok());
    assert!(reply.check(Config::new("feeds", LONGER).unwrap().group().timing()).is_err());
}
