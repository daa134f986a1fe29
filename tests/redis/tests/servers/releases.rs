//! A leaving worker's release reaches its successor even if the client fails once.

use n_and_i::scripts::{self, Answer, Call, Client};
use n_and_i::{
    Group, HandOff, Left, News, Pair, Place, RegistrationError, Request, ServerTime, Share, Stamp,
    Timing, WorkerId,
};
use n_and_i_test_support::RedisServer;
use redis::Connection;

use crate::virtual_time::{START, eval};

const LEAVER: WorkerId = WorkerId::from_u128(1);

#[derive(Clone, Copy, Debug)]
enum Fault {
    LostRequest,
    /// The script runs, and a standby takes the place before the client fails.
    LostReply,
}

/// A client that meets these faults in its next calls.
struct Faulty {
    connection: Connection,
    group: Group,
    faults: Vec<Fault>,
    calls: u32,
    standbys: u128,
    successors: u32,
}

impl Faulty {
    fn eval(&mut self, call: &Call) -> String {
        eval(&mut self.connection, call.script.text, call, START)
    }

    /// Lets a new standby poll, and counts it if it gets a place.
    fn poll(&mut self) {
        self.standbys += 1;
        let standby = WorkerId::from_u128(LEAVER.as_u128() + self.standbys);
        let answer = self.eval(&Call::hand_off(&self.group, standby, HandOff::StandBy));
        let news = scripts::parse_hand_off(&self.group, &answer).unwrap().news;
        self.successors += u32::from(matches!(news, News::Place { .. }));
    }

    /// Registers the leaver and announces its departure. Returns what it releases.
    fn announce(&mut self) -> Left {
        let request = Request::new(&self.group, Stamp::from_u128(1), None);
        let answer = self.eval(&Call::register(&request));
        let reply = scripts::parse(&self.group, &answer).unwrap().reply;
        self.eval(&Call::hand_off(&self.group, LEAVER, HandOff::Announce));
        let pair = Pair::new(0, 1).unwrap();
        let place = Place {
            interval: reply.interval,
            stamp: reply.stamp,
            index: 0,
            replicas: 1,
            share: Share::new(pair, pair),
            stage: reply.interval,
        };
        let now = ServerTime::from_micros(START);
        Left { place, announced: now, between: [now; 2] }
    }
}

impl Client for Faulty {
    async fn run(
        &mut self,
        _: &'static str,
        _: &'static str,
        call: &Call,
    ) -> Result<Answer, RegistrationError> {
        self.calls += 1;
        match self.faults.pop() {
            None => return Ok(Answer::Text(self.eval(call))),
            Some(Fault::LostRequest) => {}
            Some(Fault::LostReply) => {
                self.eval(call);
                self.poll();
            }
        }
        Err(RegistrationError::Unknown("connection reset".into()))
    }
}

#[tokio::test]
async fn a_release_is_repeated_once_and_gives_its_place_to_one_successor() {
    let server = RedisServer::start();
    let group = crate::group("releases", Timing::MAX_INTERVAL, None);
    for (faults, calls, successors) in [
        (vec![], 1, 1),
        (vec![Fault::LostRequest], 2, 1),
        (vec![Fault::LostReply], 2, 1),
        (vec![Fault::LostRequest; 3], 2, 0),
    ] {
        server.command::<()>(&["FLUSHALL"]);
        let mut client = Faulty {
            connection: server.client().get_connection().unwrap(),
            group: group.clone(),
            faults: faults.clone(),
            calls: 0,
            standbys: 0,
            successors: 0,
        };
        let left = client.announce();
        scripts::release(&mut client, &group, LEAVER, left).await;
        client.poll();
        assert_eq!((client.calls, client.successors), (calls, successors), "{faults:?}");
    }
}
