//! Calls the example `wallet`, and prints the balance.

use std::env;
use std::error::Error;

use n_and_i_examples::wallet_api::{Change, WalletClient, change_with_retries, request};
use tonic::transport::Endpoint;

const USAGE: &str = "usage: wallet-client ADDRESS ACCOUNT [AMOUNT IDEMPOTENCY_KEY]";

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [address, account, change @ ..] = arguments.as_slice() else {
        return Err(USAGE.into());
    };
    let account = account.parse()?;
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?;
    let mut client = WalletClient::new(endpoint.connect_lazy());
    let balance = match change {
        [] => client.get_balance(request(account, ())).await?.into_inner(),
        [amount, key] => {
            let change = Change { idempotency_key: key.clone(), amount: amount.parse()? };
            change_with_retries(&mut client, account, &change).await?
        }
        _ => return Err(USAGE.into()),
    };
    println!("{}", balance.cents);
    Ok(())
}
