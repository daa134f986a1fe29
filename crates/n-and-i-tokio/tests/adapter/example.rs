//! The example, as a user runs it.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};

use n_and_i_test_support::{eventually, example};

#[test]
#[ignore = "long run in real time"]
fn the_in_memory_example_shares_all_tasks_among_three_workers() {
    let program = Command::new(example("in-memory")).stdout(Stdio::piped()).spawn();
    let mut program = program.unwrap();
    let output = BufReader::new(program.stdout.take().unwrap());
    let owned = Arc::<Mutex<BTreeMap<String, Vec<u64>>>>::default();
    let latest = Arc::clone(&owned);
    let reader = std::thread::spawn(move || {
        for line in output.lines().map(Result::unwrap) {
            if let Some((name, rest)) = line.split_once(" owns ") {
                let numbers = rest.split(|c: char| !c.is_ascii_digit());
                let tasks = numbers.filter_map(|number| number.parse().ok()).collect();
                latest.lock().unwrap().insert(name.to_owned(), tasks);
            }
        }
    });
    eventually("each of three owns its part", || {
        let owned = owned.lock().unwrap();
        let mut tasks: Vec<u64> = owned.values().flatten().copied().collect();
        tasks.sort_unstable();
        let shared = owned.len() == 3 && owned.values().all(|tasks| tasks.len() >= 3);
        (shared && tasks.into_iter().eq(0..10)).then_some(())
    });
    program.kill().unwrap();
    program.wait().unwrap();
    reader.join().unwrap();
}
