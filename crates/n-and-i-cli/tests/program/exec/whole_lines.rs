//! `exec` shares its output streams with the program, so it must write whole lines.

use std::os::fd::OwnedFd;
use std::os::unix::net::UnixDatagram;

use n_and_i_test_support::{eventually, spawn};

use super::shell;
use super::timing::{LONG_INTERVAL, vacant_server};

#[test]
fn log_lines_and_relayed_lines_are_each_written_with_a_single_write() {
    let server = vacant_server();
    // Each write to this socket arrives as a separate datagram.
    let (receiver, sender) = UnixDatagram::pair().unwrap();
    receiver.set_nonblocking(true).unwrap();
    let output = || OwnedFd::from(sender.try_clone().unwrap());
    let options = ["--partitions=1", "--restart=never", "--json-lines"];
    // The program starts before the worker has tasks, so it first waits for a message about them.
    let script = "read -r; printf 'two '; sleep 0.1; echo parts";
    let mut command = shell(&server, LONG_INTERVAL, &options, script);
    let mut exec = spawn(command.stdout(output()).stderr(output()));

    let mut writes = Vec::new();
    let mut buffer = [0; 4096];
    eventually("exec ends", || {
        let status = exec.try_wait().unwrap();
        while let Ok(length) = receiver.recv(&mut buffer) {
            writes.push(String::from_utf8_lossy(&buffer[..length]).into_owned());
        }
        status
    });
    exec.wait().unwrap();
    assert!(writes.iter().all(|text| text.ends_with('\n')), "{writes:?}");
    for line in ["worker has tasks", "tasks changed", "two parts"] {
        assert!(writes.iter().any(|text| text.contains(line)), "no {line:?} in {writes:?}");
    }
}
