//! Calls that wait for an owner must not cost their connection, which h2 closes if it holds about
//! 2,000 small unread frames.

use std::convert::identity;

use futures_util::{Stream, TryStreamExt, stream};
use n_and_i_test_support::eventually_async;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tonic::Status;
use tonic::transport::Channel;

use crate::clock::PacedClock;
use crate::replicas::Replica;
use crate::service::{Chat, call_on, connect};

const COUNT: usize = 3_000;

fn spawn_join(
    connection: &Channel,
    messages: impl Stream<Item = String> + Send + 'static,
) -> JoinHandle<Result<String, Status>> {
    let response = call_on(connection.clone(), "Join", None, messages);
    tokio::spawn(async move { response.await?.try_collect().await })
}

/// Sends one message at a time, so that each is a frame of its own. `chat` must be on the same
/// connection. Its round trips pace the messages, and show that the connection works.
async fn trickle(connection: &Channel, chat: &mut Chat) -> JoinHandle<Result<String, Status>> {
    let (sender, mut receiver) = mpsc::channel(1);
    let answer = spawn_join(connection, stream::poll_fn(move |cx| receiver.poll_recv(cx)));
    for number in 0..COUNT {
        sender.send(format!("{number},")).await.unwrap();
        // The permit is free once the client has taken the message. It then finds no further one.
        drop(sender.reserve().await.unwrap());
        if number % 100 == 0 {
            chat.assert_works().await;
        }
    }
    chat.assert_works().await;
    answer
}

async fn assert_complete(answer: JoinHandle<Result<String, Status>>) {
    let answer = answer.await.unwrap().unwrap();
    let numbers = answer.split_terminator(',').map(|number| number.parse::<usize>().unwrap());
    assert!(numbers.eq(0..COUNT));
}

async fn drain(owner: &Replica) {
    owner.worker.force_drain().unwrap();
    let has_drained = || owner.worker.status().partitions.is_empty().then_some(());
    eventually_async("nobody owns the partition", has_drained).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "real fault scenario"]
async fn thousands_of_unary_calls_on_one_connection_survive_a_crash() {
    let (mut owner, front) = Replica::pair(|layer| layer.with_timeout(10 * crate::MINUTE)).await;
    // Every refresh of the owners wakes all waiting calls, so longer steps save CPU time.
    let _clock = PacedClock::with_speedup(4);
    // This stream runs on `front` itself, so that the crash does not concern it.
    front.worker.resume();
    drain(&owner).await;
    front.until_owner().await;
    let connection = connect(&front.address).await;
    let mut chat = Chat::open_on(connection.clone()).await;
    owner.worker.resume();
    drain(&front).await;
    owner.until_owner().await;

    owner.link.cut().await;
    // A second stop ends the renewals without a hand-off.
    owner.worker.stop();
    owner.worker.stop();
    let mut calls = Vec::new();
    for number in 0..COUNT {
        calls.push(spawn_join(&connection, stream::iter([number.to_string()])));
        if number % 100 == 99 {
            chat.assert_works().await;
        }
    }
    // `front` was drained until now, so all calls have waited at the same time.
    front.worker.resume();
    for (number, call) in calls.into_iter().enumerate() {
        assert_eq!(call.await.unwrap().unwrap(), number.to_string());
    }
    chat.assert_works().await;
    assert_eq!((owner.runs(), front.runs()), (0, COUNT + 1));
}

#[tokio::test(start_paused = true)]
async fn a_stream_of_small_messages_survives_a_time_without_an_owner() {
    let (owner, front) = Replica::pair(identity).await;
    let _clock = PacedClock::start();
    let connection = connect(&front.address).await;
    let mut chat = Chat::open_on(connection.clone()).await;
    drain(&owner).await;
    let answer = trickle(&connection, &mut chat).await;
    owner.worker.resume();
    assert_complete(answer).await;
    chat.assert_works().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long run in real time"]
async fn a_stream_of_small_messages_survives_while_its_owner_loads() {
    for is_forwarded in [false, true] {
        let (owner, front) = Replica::pair(identity).await;
        let _clock = PacedClock::start();
        let connection = connect(if is_forwarded { &front.address } else { &owner.address }).await;
        let mut chat = Chat::open_on(connection.clone()).await;
        drain(&owner).await;
        owner.may_serve.send_replace(false);
        owner.worker.resume();
        owner.until_owner().await;
        let answer = trickle(&connection, &mut chat).await;
        owner.may_serve.send_replace(true);
        assert_complete(answer).await;
        chat.assert_works().await;
    }
}
