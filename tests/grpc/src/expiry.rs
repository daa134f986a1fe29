//! Calls behind `ForwardLayer::new(handle, ..)` whose permit expires.

use n_and_i_test_support::eventually_async;
use n_and_i_tokio::{Config, Handle, TestRegistry};
use n_and_i_tower::ForwardLayer;
use tokio::net::TcpListener;
use tonic::Code;
use tonic::transport::{Server, server::TcpIncoming};

use crate::clock::PacedClock;
use crate::service::{Chat, Rooms, unary};
use crate::{SECOND, assert_status};

/// Starts a replica whose drain timeout is half a second. Returns its worker and its address.
async fn start(registry: &TestRegistry, rooms: &Rooms) -> (Handle, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let config = Config::new("rooms", SECOND).unwrap().with_partitions(1).unwrap();
    let config = config.with_address(&address).unwrap().with_time_to_finish(SECOND / 2);
    let mut peers = registry.discover(config).unwrap();
    let worker = peers.handle();
    let layer = ForwardLayer::new(worker.clone(), |_| Some(0_u64)).with_timeout(10 * SECOND);
    let server = Server::builder().layer(layer).add_service(rooms.clone());
    tokio::spawn(server.serve_with_incoming(TcpIncoming::from(listener)));
    tokio::spawn(async move { while peers.next().await.is_some() {} });
    tokio::time::sleep(5 * SECOND).await;
    (worker, address)
}

#[tokio::test(start_paused = true)]
async fn an_expired_permit_ends_an_unanswered_call_but_not_an_open_stream() {
    let (registry, rooms) = (TestRegistry::new(), Rooms::default());
    let (owner, direct) = start(&registry, &rooms).await;
    let (_successor, forwarding) = start(&registry, &rooms).await;
    let _clock = PacedClock::start();
    let chats = [Chat::open(&direct).await, Chat::open(&forwarding).await];
    let stop = async {
        eventually_async("all calls run", || (rooms.runs() == 4).then_some(())).await;
        owner.shutdown();
    };
    let (local, forwarded, ()) =
        tokio::join!(unary(&direct, "Hang", None), unary(&forwarding, "Hang", None), stop);
    for result in [local, forwarded] {
        assert_status(&result.unwrap_err(), Code::DeadlineExceeded, "with_time_to_finish");
    }
    for mut chat in chats {
        chat.assert_works().await;
    }
    assert_eq!(rooms.runs(), 4, "a cancelled call must not be retried");
}
