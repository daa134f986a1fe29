//! Sentinels that demand TLS and a login. `RedisRegistry` accepts a reply if it cannot ask the
//! sentinels, so only a failover shows that its connections to them work.

use std::fs;
use std::time::Duration;

use libtest_mimic::Trial;
use n_and_i::{Config, PairStore, Request, Stamp};
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{RedisServer, Sentinel, eventually};

use crate::executor::{Executor, Runtime};
use crate::tls::TlsProxy;

pub(crate) fn trials() -> Vec<Trial> {
    let trial = |runtime| {
        Trial::test(format!("a failover is noticed with TLS and a login: {runtime:?}"), move || {
            notices_a_failover(runtime);
            Ok(())
        })
    };
    [Runtime::Tokio, Runtime::Smol, Runtime::AsyncStd].map(trial).into()
}

/// Returns the settings of a sentinel in this epoch, with a user who has the manual's permissions.
fn settings(epoch: u64) -> String {
    format!(
        "sentinel down-after-milliseconds primary 600000\nsentinel config-epoch primary {epoch}\n\
         user watcher on >sesame +sentinel|master +sentinel|get-master-addr-by-name"
    )
}

fn notices_a_failover(runtime: Runtime) {
    let [old, new] = [(); 2].map(|()| RedisServer::start());
    let [to_old, to_new] = [&old, &new].map(|server| TlsProxy::start(server.port()));
    let mut sentinel = Sentinel::watching(to_old.port(), &settings(0));
    sentinel.command(&["ACL", "SETUSER", "default", "off"]);
    let to_sentinel = TlsProxy::start(sentinel.port());
    let roots = old.directory().join("roots.pem");
    fs::write(&roots, [&to_old, &to_new, &to_sentinel].map(TlsProxy::authority).concat())
        .expect("a file");
    let url = format!(
        "rediss+sentinel://127.0.0.1:{}/primary?sentinel_username=watcher\
         &sentinel_password=sesame&ssl_ca_certs={}",
        to_sentinel.port(),
        roots.display()
    );
    let executor = Executor::start(runtime);
    let registry = executor.run(RedisRegistry::connect(url)).expect("a good URL");
    let register = || {
        let registry = registry.clone();
        executor.run(async move {
            let config = Config::new("secured", Duration::from_secs(8)).expect("a good name");
            registry.register(Request::new(config.group(), Stamp::from_u128(1), None)).await
        })
    };
    eventually("a request succeeds", || register().ok());

    sentinel.replace(to_new.port(), &settings(1));
    sentinel.command(&["ACL", "SETUSER", "default", "off"]);
    let error = eventually("a request fails", || register().err());
    assert!(error.to_string().contains("the sentinels report a failover"), "{error}");
    eventually("a request succeeds again", || register().ok());
    assert_eq!(new.calls("incr"), 1);
}
