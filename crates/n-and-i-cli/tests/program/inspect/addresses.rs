//! Findings about published addresses.

use n_and_i::partitions::Says;
use n_and_i_test_support::eventually;

use super::scripted::{Store, Worker};
use super::{has_problems, report};
use crate::child::Program;

#[test]
fn a_wildcard_is_a_finding_but_a_restart_with_the_same_address_is_none() {
    for store in Store::both() {
        let join = |name, address| {
            let mut worker = Worker::new(&store, name, 4);
            worker.ask(Says::Stays, "");
            worker.publish(address);
        };
        join("crashed", "10.0.0.7:80");
        join("restarted", "10.0.0.7:80");
        has_problems(&report(&store.url(), &[]), &[]);
        for name in ["a", "b", "c", "d"] {
            join(name, "0.0.0.0:80");
        }
        join("e", "http://[::]:80");
        let expected = [
            r#""0.0.0.0:80" of a, b, c and 1 more is a wildcard"#,
            r#""http://[::]:80" of e is a wildcard"#,
        ];
        has_problems(&report(&store.url(), &[]), &expected);
    }
}

#[test]
fn running_workers_with_one_address_are_a_finding() {
    for store in Store::both() {
        let (url, option) =
            (store.url(), if matches!(store, Store::Redis(_)) { "--redis" } else { "--postgres" });
        let _workers = [(); 2].map(|()| {
            let options = format!(
                "exec --name x {option} {url} --interval 500ms --partitions 4 \
                 --address service:80 -- sleep 600"
            );
            Program::start(&options.split_whitespace().collect::<Vec<_>>())
        });
        eventually("inspect finds the shared address", || {
            let findings = report(&url, &[])["findings"].to_string();
            (findings.contains("service:80") && findings.contains("is shared")).then_some(())
        });
    }
}
