//! The scripts' record of the primary, and the wait that it causes on another server. Time is
//! virtual. `tests/redis-clients` takes whole groups through real failovers.

use std::assert_matches;
use std::fmt::Write as _;
use std::io::Write as _;
use std::net::TcpStream;
use std::time::Duration;

use n_and_i::partitions::{self, Says, ViewRequest};
use n_and_i::scripts::{Call, ViewExchange, is_of_another_server};
use n_and_i::{HandOff, RegistrationError, Request, Stamp, WorkerId};
use n_and_i_test_support::{RedisServer, eventually, portability};
use redis::{Connection, RedisResult};

use crate::virtual_time::{self, START};
use crate::{documented_user, group, server_error};

const INTERVAL: Duration = Duration::from_secs(5);
const SECOND: u64 = 1_000_000;
const RECORD: &str = "{feed-reader}:primary";

/// Returns a call of each kind that can give a worker tasks. Each has a group of its own.
fn calls() -> [Call; 4] {
    let worker = WorkerId::from_u128(1);
    let lease = |name, says| {
        Call::lease(&group(name, INTERVAL, Some(12)), &partitions::Request::new(worker, says))
    };
    [
        registration(),
        Call::hand_off(&group("standby", INTERVAL, None), worker, HandOff::StandBy),
        lease("renewal", Says::Stays),
        lease("claim", Says::Claims),
    ]
}

fn registration() -> Call {
    let group = group("feed-reader", INTERVAL, None);
    Call::register(&Request::new(&group, Stamp::from_u128(1), None))
}

fn with_mark(mut call: Call) -> Call {
    call.arguments.push("n-and-i:asks-sentinels".into());
    call
}

/// Runs the call this many microseconds after the start.
fn run(server: &RedisServer, call: &Call, elapsed: u64) -> RedisResult<String> {
    run_on(&mut server.client().get_connection().unwrap(), call, elapsed)
}

fn run_on(connection: &mut Connection, call: &Call, elapsed: u64) -> RedisResult<String> {
    let script = portability::enforce(call.script.text);
    virtual_time::try_eval(connection, &script, call, START + elapsed)
}

#[track_caller]
fn assert_all_served(server: &RedisServer, elapsed: u64) {
    for call in calls() {
        assert_matches!(run(server, &call, elapsed), Ok(_), "{}", call.key);
    }
}

/// Asserts that each call is refused, also with the mark, and that a worker would just retry.
#[track_caller]
fn assert_all_wait(server: &RedisServer, elapsed: u64) {
    for call in calls().into_iter().chain(calls().map(with_mark)) {
        let error = run(server, &call, elapsed).expect_err(&call.key);
        assert_eq!(error.code(), Some("FAILOVER"), "{error}");
        let RegistrationError::NotExecuted(cause) = server_error(&error) else { panic!("{error}") };
        assert!(!is_of_another_server(&cause.to_string()), "{cause}");
    }
}

fn start() -> RedisServer {
    RedisServer::start_with(&["--repl-diskless-sync-delay", "0"])
}

fn field(server: &RedisServer, name: &str) -> String {
    server.command::<redis::InfoDict>(&["INFO", "replication"]).get(name).unwrap()
}

fn await_replicas(primary: &RedisServer, count: usize) {
    eventually("the primary has its replicas", || {
        (field(primary, "connected_slaves") == count.to_string()).then_some(())
    });
}

fn follow(replica: &RedisServer, primary: &RedisServer) {
    replica.command::<()>(&["REPLICAOF", "127.0.0.1", &primary.port().to_string()]);
}

fn records(server: &RedisServer) -> Vec<String> {
    server.command(&["KEYS", "*primary"])
}

/// Subscribes to the channel on which sentinels find each other, as each of them does.
fn watch(server: &RedisServer) -> Connection {
    let mut sentinel = server.client().get_connection().unwrap();
    redis::cmd("SUBSCRIBE").arg("__sentinel__:hello").exec(&mut sentinel).unwrap();
    sentinel
}

/// A primary with replicas, which a sentinel watches.
struct Watched<const N: usize> {
    primary: RedisServer,
    replicas: [RedisServer; N],
    _sentinel: Connection,
}

impl<const N: usize> Watched<N> {
    fn start() -> Self {
        let (primary, replicas) = (start(), [(); N].map(|()| start()));
        for replica in &replicas {
            follow(replica, &primary);
        }
        await_replicas(&primary, N);
        Self { _sentinel: watch(&primary), primary, replicas }
    }

    /// Promotes the first replica once it has all writes, and returns it.
    fn promote(&self) -> &RedisServer {
        let new = &self.replicas[0];
        self.primary.command::<()>(&["SET", "last", "write"]);
        eventually("the replica has caught up", || {
            new.try_command::<String>(&["GET", "last"]).ok()
        });
        new.command::<()>(&["REPLICAOF", "NO", "ONE"]);
        new
    }
}

#[test]
fn a_new_primary_refuses_every_request_for_15_s_from_the_first_one() {
    let servers = Watched::<1>::start();
    assert_all_served(&servers.primary, 0);
    let new = servers.promote();
    assert_all_wait(new, SECOND);
    assert_all_wait(new, 16 * SECOND - 1);
    assert_all_served(new, 16 * SECOND);
    assert_all_served(&servers.primary, 16 * SECOND);
}

#[test]
fn the_wait_ends_once_the_former_primary_is_among_the_replicas() {
    let servers = Watched::<2>::start();
    assert_all_served(&servers.primary, 0);
    let new = servers.promote();
    follow(&servers.replicas[1], new);
    await_replicas(new, 1);
    assert_all_wait(new, SECOND);
    follow(&servers.primary, new);
    await_replicas(new, 2);
    assert_all_served(new, SECOND);
}

/// Connects to the server as `redis-cli --rdb` does.
fn begin_backup(server: &RedisServer) -> TcpStream {
    let mut tool = TcpStream::connect(("127.0.0.1", server.port())).unwrap();
    tool.write_all(b"SYNC\r\n").unwrap();
    tool
}

#[test]
fn a_backup_tool_neither_raises_the_recorded_number_nor_ends_the_wait() {
    let servers = Watched::<1>::start();
    let _tool = begin_backup(&servers.primary);
    await_replicas(&servers.primary, 2);
    assert_all_served(&servers.primary, 0);
    let new = servers.promote();
    let _tool = begin_backup(new);
    await_replicas(new, 1);
    assert_all_wait(new, SECOND);
    follow(&servers.primary, new);
    await_replicas(new, 2);
    assert_all_served(new, SECOND);
    assert_eq!(new.command::<String>(&["GET", RECORD]).split(' ').nth(1), Some("1"));
}

/// `.ci/run newest` has a failover on a real Valkey, which is the source of such lines.
#[test]
fn each_line_that_is_no_replica_is_subtracted_once_and_hidden_lines_still_count() {
    let servers = Watched::<1>::start();
    let mut connection = servers.primary.client().get_connection().unwrap();
    let line = |port, kind| format!("ip=a,port={port},state=online,offset=0,lag=0,type={kind}");
    for (lines, expected) in [
        (vec![], "4"),
        (vec![line(6380, "rdb-channel"), line(6380, "main-channel"), line(6381, "replica")], "3"),
        (vec![line(0, "rdb-channel")], "3"),
        (vec![line(0, "replica"), line(6380, "rdb-channel")], "2"),
    ] {
        let mut listed = String::from("connected_slaves:4");
        for (number, line) in lines.iter().enumerate() {
            write!(listed, "\r\nslave{number}:{line}").unwrap();
        }
        let script = format!(
            "local real = redis
            local redis = setmetatable({{ pcall = function(command, ...)
              local reply = real.pcall(command, ...)
              return command == 'INFO' and reply:gsub('connected_slaves:1%s+%S+', {listed:?}) or reply
            end }}, {{ __index = real }})\n{}",
            registration().script.text
        );
        servers.primary.command::<()>(&["DEL", RECORD]);
        virtual_time::try_eval(&mut connection, &script, &registration(), START).unwrap();
        let record: String = servers.primary.command(&["GET", RECORD]);
        assert_eq!(record.split(' ').nth(1), Some(expected), "{listed}");
    }
}

/// The lost replica may return to the next primary, and would then pass for the former one.
#[test]
fn a_lost_replica_refuses_nobody_and_does_not_lower_the_recorded_number() {
    let mut servers = Watched::<2>::start();
    assert_all_served(&servers.primary, 0);
    servers.replicas[1].kill();
    await_replicas(&servers.primary, 1);
    for seconds in (5..=30).step_by(5) {
        assert_all_served(&servers.primary, seconds * SECOND);
    }
    servers.replicas[1].restart();
    let new = servers.promote();
    follow(&servers.replicas[1], new);
    await_replicas(new, 1);
    assert_all_wait(new, 31 * SECOND);
}

/// The request just before the record is due for a renewal leaves the least time.
#[test]
fn the_record_outlasts_a_workers_next_request_by_the_whole_wait() {
    let servers = Watched::<1>::start();
    for elapsed in (0..=20).map(|step| step * SECOND / 2) {
        run(&servers.primary, &registration(), elapsed).unwrap();
        let record: String = servers.primary.command(&["GET", RECORD]);
        let deadline: u64 = record.rsplit(' ').next().unwrap().parse().unwrap();
        assert!(deadline >= START + elapsed + (5 + 15) * SECOND, "{record} at {elapsed}");
    }
}

#[test]
fn at_an_interval_of_5_s_the_record_expires_before_the_failover_after_a_crash() {
    let servers = Watched::<1>::start();
    assert_all_served(&servers.primary, 0);
    assert_eq!(records(&servers.primary).len(), calls().len());
    let new = servers.promote();
    assert_all_served(new, 26 * SECOND);
    assert_eq!(records(new), [""; 0]);
}

/// Only the former primary's own setting could have stopped it.
#[test]
fn a_new_primary_with_min_replicas_to_write_waits_for_a_former_one_without_it() {
    let servers = Watched::<2>::start();
    assert_all_served(&servers.primary, 0);
    let new = servers.promote();
    follow(&servers.replicas[1], new);
    new.command::<()>(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    eventually("the server accepts writes", || new.try_command::<()>(&["SET", "a", "b"]).ok());
    assert_all_wait(new, SECOND);
}

#[test]
fn marked_requests_views_and_scratch_groups_write_no_record() {
    let servers = Watched::<1>::start();
    let table = group("renewal", INTERVAL, Some(12));
    let view = ViewExchange::new(&table, &ViewRequest::Read).unwrap().call().clone();
    let [.., mut of_a_move] = calls();
    of_a_move.key = format!("{{feed-reader}}:{{{:032x}}}:guard", 0);
    let marked = calls().map(with_mark);
    for call in marked.into_iter().chain([view.clone(), with_mark(view), of_a_move]) {
        run(&servers.primary, &call, 0).unwrap();
        assert_eq!(records(&servers.primary), [""; 0], "{call:?}");
    }
}

#[test]
fn no_record_is_written_without_sentinels_or_with_min_replicas_to_write() {
    let [primary, replica] = [(); 2].map(|()| start());
    follow(&replica, &primary);
    await_replicas(&primary, 1);
    assert_all_served(&primary, 0);
    assert_eq!(records(&primary), [""; 0]);

    let _sentinel = watch(&primary);
    primary.command::<()>(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    eventually("the server accepts writes", || primary.try_command::<()>(&["SET", "a", "b"]).ok());
    assert_all_served(&primary, SECOND);
    assert_eq!(records(&primary), [""; 0]);
}

#[test]
fn the_manuals_user_writes_the_record_and_a_denied_pubsub_fails_no_request() {
    let servers = Watched::<1>::start();
    let url = documented_user::create(&servers.primary, "feed-reader");
    // Virtual time needs these.
    let own = ["allkeys", "+zrangebyscore", "+zadd", "+persist"];
    servers.primary.command::<()>(&[&["ACL", "SETUSER", "worker"], &own[..]].concat());
    let mut connection = redis::Client::open(url).unwrap().get_connection().unwrap();
    let mut count_records = || {
        servers.primary.command::<()>(&["FLUSHALL"]);
        for call in calls() {
            run_on(&mut connection, &call, 0).unwrap();
        }
        records(&servers.primary).len()
    };
    assert_eq!(count_records(), calls().len());
    servers.primary.command::<()>(&["ACL", "SETUSER", "worker", "-pubsub"]);
    assert_eq!(count_records(), 0);
}

#[test]
fn a_server_without_pubsub_serves_every_request() {
    let primary = RedisServer::start_with(&["--rename-command", "PUBSUB", ""]);
    let replica = start();
    follow(&replica, &primary);
    await_replicas(&primary, 1);
    assert_all_served(&primary, 0);
}

fn mark_as_replaced(server: &RedisServer, call: &Call) {
    let key = call.key.replace("guard", "primary");
    eventually("the server accepts writes", || {
        server.try_command::<()>(&["SET", &key, "replaced"]).ok()
    });
}

#[test]
fn a_replaced_primary_sends_workers_away_whatever_its_replicas_and_settings() {
    let (alone, plain, protected) = (start(), Watched::<1>::start(), Watched::<1>::start());
    protected.primary.command::<()>(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    for server in [&alone, &plain.primary, &protected.primary] {
        // The second request of a group with pairs takes the fast path.
        for call in calls().into_iter().chain(calls().map(with_mark)) {
            mark_as_replaced(server, &call);
            let error = run(server, &call, 0).unwrap_err();
            assert!(error.code().is_some_and(is_of_another_server), "{error}");
            server.command::<()>(&["DEL", &call.key.replace("guard", "primary")]);
            run(server, &call, 0).unwrap();
        }
    }
}

/// Such a server may refuse a key that the call has not declared.
#[test]
fn the_record_is_not_read_on_a_server_whose_info_has_no_backlog() {
    const WITHOUT_THE_FIELD: &str = "
        local real = redis
        local redis = setmetatable({ pcall = function(command, key, ...)
          assert(not key:find('primary$'), 'undeclared key')
          local reply = real.pcall(command, key, ...)
          return command == 'INFO' and reply:gsub('repl_backlog_active', 'other') or reply
        end }, { __index = real })\n";
    let server = start();
    let mut connection = server.client().get_connection().unwrap();
    for call in calls() {
        let script = format!("{WITHOUT_THE_FIELD}{}", call.script.text);
        assert_matches!(virtual_time::try_eval(&mut connection, &script, &call, START), Ok(_));
    }
}

#[test]
fn the_stored_samples_of_the_record_are_obeyed() {
    const SAMPLE: &str = include_str!("../../../previous/keys/primary-format-8.txt");
    let servers = Watched::<1>::start();
    for (line, code) in SAMPLE.lines().zip(["FAILOVER", "READONLY"]) {
        let (key, value) = line.split_once('\t').unwrap();
        servers.primary.command::<()>(&["SET", key, value]);
        let mut call = registration();
        call.key = key.replace("primary", "guard");
        let error = run(&servers.primary, &call, 0).unwrap_err();
        assert_eq!(error.code(), Some(code), "{error}");
    }
}
