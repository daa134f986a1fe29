//! With pairs, a standby or a refused worker polls instead of registering. An outage still shows in
//! its log and its status.

use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use n_and_i::{
    Config, Group, HandOff, HandOffReply, Handle, Left, PairStore, Registered, RegistrationError,
    Request, WorkerId, WorkerState,
};
use n_and_i_test_support::paused::{join, pairs, pass};
use n_and_i_test_support::{Link, Log, Server};

#[derive(Clone, Copy)]
enum Outage {
    Silence,
    ClientTimeout,
    /// The server executes the poll.
    LostReply,
    /// The worker's Redis user lacks a permission.
    Denied,
}

/// A link on which only polls fail, so that no registration can report the outage.
#[derive(Clone)]
struct PollLink {
    link: Link,
    outage: Arc<Mutex<Option<Outage>>>,
}

impl PairStore for PollLink {
    const KIND: &'static str = "failing polls";

    async fn register(&self, request: Request<'_>) -> Result<Registered, RegistrationError> {
        self.link.register(request).await
    }

    async fn hand_off(
        &self,
        group: &Group,
        worker: WorkerId,
        message: HandOff,
    ) -> Result<HandOffReply, RegistrationError> {
        let outage = *self.outage.lock().unwrap();
        match outage {
            None => self.link.hand_off(group, worker, message).await,
            Some(Outage::Silence) => pending().await,
            Some(Outage::ClientTimeout) => Err(RegistrationError::Unknown("timed out".into())),
            Some(Outage::Denied) => Err(RegistrationError::Configuration("NOPERM".into())),
            Some(Outage::LostReply) => {
                self.link.hand_off(group, worker, message).await?;
                Err(RegistrationError::Unknown("connection reset".into()))
            }
        }
    }

    fn recognizes_repeats(&self) -> bool {
        false
    }

    async fn release(&self, _: &Group, _: WorkerId, _: Left) {}
}

fn start(link: &PollLink, interval_seconds: u64) -> Handle {
    let config = Config::new("feeds", Duration::from_secs(interval_seconds)).unwrap();
    let mut peers = join(link.clone(), config.with_standby(Duration::from_secs(3_600)));
    let handle = peers.handle();
    tokio::spawn(async move { while peers.next().await.is_some() {} });
    handle
}

/// Starts a worker beside a group with an interval of 5 s, and lets its polls fail in both ways.
async fn assert_outages_show(interval_seconds: u64) {
    let log = Log::default();
    let _logging = tracing::subscriber::set_default(log.clone());
    let link = PollLink { link: Server::new().link(), outage: Arc::default() };
    link.link.enable_hand_offs();
    start(&link, 5);
    pass(60.0).await;
    let worker = start(&link, interval_seconds);
    pass(60.0).await;
    let last_error = || worker.last_error().map(|error| error.to_string());
    let usual_error = last_error();

    for (outage, cause) in [(Outage::Silence, "no answer"), (Outage::ClientTimeout, "timed out")] {
        let earlier_events = log.events().len();
        *link.outage.lock().unwrap() = Some(outage);
        pass(120.0).await;
        assert!(last_error().is_some_and(|error| error.contains(cause)), "{:?}", last_error());
        let events = log.events().split_off(earlier_events);
        let failures = events.iter().filter(|event| event.message == "registration failed");
        let attempts: Vec<_> = failures.map(|event| event.fields["attempt"].as_str()).collect();
        assert!(attempts.starts_with(&["1", "2", "4", "8"]), "{attempts:?}");

        *link.outage.lock().unwrap() = None;
        pass(10.0).await;
        assert_eq!(last_error(), usual_error);
    }
}

#[tokio::test(start_paused = true)]
async fn a_standby_reports_unanswered_polls_until_one_succeeds() {
    assert_outages_show(5).await;
}

#[tokio::test(start_paused = true)]
async fn a_refused_worker_reports_unanswered_polls_and_then_its_refusal_again() {
    assert_outages_show(6).await;
}

#[tokio::test(start_paused = true)]
async fn a_worker_whose_hand_offs_are_denied_warns_and_still_works() {
    let log = Log::default();
    let _logging = tracing::subscriber::set_default(log.clone());
    let outage = Arc::new(Mutex::new(Some(Outage::Denied)));
    let worker = start(&PollLink { link: Server::new().link(), outage }, 5);
    pass(60.0).await;
    assert_eq!(worker.status().state, WorkerState::Active);
    let error = RegistrationError::Configuration("NOPERM".into());
    let expected = format!("WARN hand-off failed error={error} group=feeds");
    assert_eq!(log.take_warnings(), [expected]);
}

#[tokio::test(start_paused = true)]
async fn a_lost_announcement_of_a_stop_is_not_reported_as_a_failed_registration() {
    for outage in [Outage::Silence, Outage::ClientTimeout] {
        let log = Log::default();
        let _logging = tracing::subscriber::set_default(log.clone());
        let link = PollLink { link: Server::new().link(), outage: Arc::default() };
        link.link.enable_hand_offs();
        let [leaver, _neighbour] = [(); 2].map(|()| start(&link, 5));
        pass(60.0).await;
        *link.outage.lock().unwrap() = Some(outage);
        leaver.shutdown();
        pass(10.0).await;
        assert_eq!(leaver.status().state, WorkerState::Stopped);
        assert_eq!(log.take_warnings(), [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_first_connection_is_reported_only_after_the_default_standby_period() {
    let log = Log::default();
    let _logging = tracing::subscriber::set_default(log.clone());
    let outage = Arc::new(Mutex::new(Some(Outage::Silence)));
    start(&PollLink { link: Server::new().link(), outage }, 5);
    pass(8.0).await;
    assert_eq!(log.count("registration failed"), 0);
    pass(2.0).await;
    assert_eq!(log.count("registration failed"), 1);
}

#[tokio::test(start_paused = true)]
async fn a_standby_is_logged_even_if_its_first_answer_tells_of_a_departure() {
    let log = Log::default();
    let _logging = tracing::subscriber::set_default(log.clone());
    let link = PollLink { link: Server::new().link(), outage: Arc::default() };
    link.link.enable_hand_offs();
    let mut leaver = join(link.clone(), pairs("feeds"));
    pass(60.0).await;
    // The consumer takes its lease, and never reports the end of the drain.
    leaver.next().await.unwrap().lease().unwrap();
    leaver.handle().shutdown();
    pass(0.1).await;

    *link.outage.lock().unwrap() = Some(Outage::LostReply);
    start(&link, 5);
    pass(0.1).await;
    *link.outage.lock().unwrap() = None;
    pass(1.0).await;
    let hand_offs = log.events().into_iter().filter(|event| event.message == "hand-off");
    let parts: Vec<_> = hand_offs.map(|event| event.fields["part"].clone()).collect();
    assert_eq!(parts, ["standing-by"]);
}

/// A poll times out so late that the standby has lost its position in the queue. So the answer to
/// its retry is that to a first poll, which tells of no departure.
#[tokio::test(start_paused = true)]
async fn a_poll_that_times_out_after_the_standby_period_does_not_prevent_the_hand_off() {
    let link = PollLink { link: Server::new().link(), outage: Arc::default() };
    link.link.enable_hand_offs();
    let [mut leaver, mut neighbour] = [(); 2].map(|()| join(link.link.clone(), pairs("feeds")));
    pass(60.0).await;
    // The leaver's consumer never reports the end of the drain, which so takes 7.5 s.
    leaver.next().await.unwrap().lease().unwrap();
    let neighbours_lease = neighbour.next().await.unwrap().lease().unwrap();

    let standby = join(link.clone(), pairs("feeds"));
    pass(6.0).await;
    leaver.handle().shutdown();
    pass(2.0).await;
    *link.outage.lock().unwrap() = Some(Outage::Silence);
    pass(0.5).await;
    *link.outage.lock().unwrap() = None;
    pass(30.0).await;
    assert!(neighbours_lease.is_live());
    assert_eq!(standby.handle().status().state, WorkerState::Active);
}
