//! Prints the address of the owner of each of the ids 0 to 11. With an address as its argument it is a worker, and
//! otherwise a gateway.

use std::{env, error::Error, io, time::Duration};

use n_and_i_redis::RedisRegistry;
use n_and_i_tokio::{
    Config, Gateway, Handle, LookupError, Owner, discover, gateway, shutdown_signal,
};
use tokio::time::sleep;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().with_writer(io::stderr).init();
    let redis = RedisRegistry::connect(env::var("REDIS_URL")?).await?;
    let config = Config::new("router", Duration::from_secs(1))?.with_partitions(12)?;
    let Some(address) = env::args().nth(1) else {
        let gateway = gateway(redis, config)?;
        gateway.refresh_owners().await.ok();
        print_routes(async |id| route_from_outside(&gateway, id).await).await;
        return Ok(());
    };
    let peers = discover(redis, config.with_address(&address)?)?;
    let peers = peers.with_graceful_shutdown(shutdown_signal());
    let handle = peers.handle();
    let work = peers.run_each(async move |partition| {
        partition.ended().await;
        Ok(())
    });
    tokio::select! {
        result = work => result,
        () = print_routes(async |id| route(&handle, &address, id).await) => Ok(()),
    }
}

async fn print_routes(route: impl AsyncFn(i64) -> Result<Option<String>, LookupError>) {
    loop {
        let mut line = String::from("routes");
        for id in 0..12 {
            line += " ";
            line += route(id).await.ok().flatten().as_deref().unwrap_or("-");
        }
        println!("{line}");
        sleep(Duration::from_millis(200)).await;
    }
}

async fn route(handle: &Handle, own: &str, id: i64) -> Result<Option<String>, LookupError> {
    match handle.owner_of(&id).await? {
        Owner::Local(permit) => {
            assert!(i64::from(permit.partition()) == id && permit.token() > 0);
            tokio::select! {
                () = permit.expired() => return Ok(None),
                () = sleep(Duration::from_millis(1)) => permit.record_load(1),
            }
            Ok(permit.may_finish().then(|| own.to_owned()))
        }
        Owner::Remote(peer) => Ok(peer.address().map(String::from)),
        Owner::Unassigned => handle.refresh_owners().await.map(|()| None),
    }
}

async fn route_from_outside(gateway: &Gateway, id: i64) -> Result<Option<String>, LookupError> {
    Ok(gateway.owner_of(&id).await?.and_then(|peer| peer.address().map(String::from)))
}
