//! A text key is the same key, whether a call takes it as `&str` or as `&String`.

use std::sync::Arc;

use futures_util::StreamExt;
use n_and_i_test_support::paused::{partitions, pass};
use n_and_i_tokio::TestRegistry;
use n_and_i_tokio::state::{KeyedState, MemoryStorage};

use crate::fixtures::spawn::spawn_boxed;

#[tokio::test(start_paused = true)]
async fn each_way_to_pass_a_text_key_reaches_the_same_value() {
    let peers = TestRegistry::new().discover(partitions(7)).unwrap();
    let stock = KeyedState::new(peers.handle(), MemoryStorage::<String, u32>::new());
    let served = stock.clone();
    spawn_boxed(peers.run_each(async move |partition| served.serve(&partition).await));
    pass(15.0).await;

    let mut counts = stock.watch_str("lamp").await.unwrap();
    assert_eq!(*counts.next().await.unwrap(), 0);
    let restock = stock.update_str("lamp", |count| {
        *count = 5;
        Ok::<_, ()>("restocked")
    });
    assert_eq!(restock.await.unwrap(), Ok("restocked"));
    assert_eq!(*counts.next().await.unwrap(), 5);
    assert_eq!(stock.read_str("lamp", u32::clone).await.unwrap(), 5);
    assert_eq!(stock.read_str("vase", u32::clone).await.unwrap(), 0);

    // These would not compile if `read` were generic over its key.
    let wrapped = Arc::new("lamp".to_owned());
    assert_eq!(stock.read(&wrapped, u32::clone).await.unwrap(), 5);
    assert_eq!(stock.read::<_, u32>(&"lamp".into(), u32::clone).await.unwrap(), 5);
}
