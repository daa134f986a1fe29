//! Groups that do not exist, perhaps because their names are mistyped.

use n_and_i_test_support::RedisServer;
use serde_json::json;

use super::scripted::{Store, Worker};
use super::{look, report};
use crate::child::Program;

#[test]
fn a_mistyped_name_exits_with_3_and_lists_similar_groups() {
    let store = Store::Redis(RedisServer::start());
    let url = store.url();
    assert_eq!(look(&url, &[]).0, Some(3));
    Worker::sole_owner(&store, "", "x");
    assert_eq!(look(&url, &[]).0, Some(0));

    let (code, text) = look(&url, &["--prefix", "prod:"]);
    assert_eq!(code, Some(3), "{text}");
    assert!(text.contains("absent: no worker is registered under this name"), "{text}");
    assert!(text.contains("\nsimilar    x\n"), "{text}");
    let seen = report(&url, &["--prefix", "prod:"]);
    assert_eq!(seen["similar"], json!([{ "prefix": "", "group": "x" }]));
    let arguments =
        ["inspect", "--name", "x", "--prefix=prod:", "--redis", &url, "--owner-of", "1"];
    let mut program = Program::start(&arguments);
    assert_eq!(program.end().code(), Some(3));
    assert_eq!(program.stderr().last().unwrap(), "similar: x");

    // A worker that runs under the wrong name.
    Worker::sole_owner(&store, "prod:", "x");
    assert!(look(&url, &[]).1.contains("\nsimilar    x, prefix prod:\n"));
}
