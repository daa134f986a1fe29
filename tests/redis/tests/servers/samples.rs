//! The current scripts read the keys that releases have stored. The samples are in `tests/previous`.

mod pairs;
mod partitions;

use n_and_i_test_support::RedisServer;

/// The key of the group in every sample.
const GUARD: &str = "{feed-reader}:guard";

/// Returns a sample as if `server` had stored it. The scripts would otherwise see a failover.
fn as_stored_by(server: &RedisServer, sample: &str) -> String {
    const ID_DIGITS: usize = 40;
    let info: redis::InfoDict = server.command(&["INFO", "replication"]);
    let id: String = info.get("master_replid").unwrap();
    let is_id =
        |word: &&str| word.len() == ID_DIGITS && word.bytes().all(|byte| byte.is_ascii_hexdigit());
    sample.replace(sample.split_whitespace().find(is_id).unwrap(), &id)
}
