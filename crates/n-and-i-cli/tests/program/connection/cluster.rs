//! Commands that are given any node of a Redis Cluster.

use n_and_i_test_support::RedisCluster;

use super::{run, wait_for_owner, worker};
use crate::child::Program;

#[test]
fn drain_and_inspect_find_the_group_through_any_node() {
    let cluster = RedisCluster::start();
    let home = cluster.primary(cluster.slot("{x}")).unwrap();
    let worker = Program::run(&mut worker(&["--redis", &cluster.node(home).url()]));
    worker.wait_for("working");
    let other = ["--redis", &cluster.node((home + 1) % 3).url()];
    wait_for_owner(&other);
    let (code, output) = run("drain", &[&other[..], &["a:80", "--force"]].concat());
    assert!(code == Some(0) && output.contains("have no owner"), "{output}");
}
