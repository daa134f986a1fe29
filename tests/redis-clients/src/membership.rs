//! Tests of membership changes in which workers join, are replaced, leave and crash.

use std::thread;

use n_and_i::Config;
use n_and_i_test_support::{HostedRedis, Members, Sharing, eventually};

use crate::endpoint::Endpoint;
use crate::executor::{Executor, Token};
use crate::one_server::OneServer;
use crate::registry::AnyRegistry;
use crate::subject::{Client, Subject};
use crate::workers::join_one;

/// A group of workers, which use one subject (a client on a runtime) or several.
struct Group<S: Sharing> {
    members: Members<S>,
    config: Config<S>,
    subjects: Vec<(Subject, AnyRegistry, Executor)>,
    tokens: Vec<Token>,
}

impl<S: Sharing> Group<S> {
    /// Returns an empty group. Workers that join use the subjects in turn.
    fn new(config: &Config<S>, subjects: &[Subject], endpoint: Option<&Endpoint>) -> Self {
        let start = |subject: &Subject| {
            let executor = Executor::start(subject.runtime);
            let registry = match endpoint {
                Some(endpoint) => subject.connect(endpoint, &executor),
                None => AnyRegistry::new(n_and_i::MemoryRegistry::new()),
            };
            (*subject, registry, executor)
        };
        Self {
            members: Members::of(config),
            config: config.clone(),
            subjects: subjects.iter().map(start).collect(),
            tokens: Vec::new(),
        }
    }

    /// Starts the first three workers.
    fn start(&mut self) {
        (0..3).for_each(|_| self.join());
    }

    /// Starts one more worker.
    fn join(&mut self) {
        let (_, registry, executor) = &self.subjects[self.tokens.len() % self.subjects.len()];
        self.tokens.push(join_one(&mut self.members, registry, &self.config, executor));
    }

    /// Replaces the second worker, as a rolling update does.
    fn replace(&mut self) {
        // A new worker stands by only if the group has been stable for some intervals.
        thread::sleep(3 * self.config.group().interval());
        self.succeed(1);
    }

    /// Starts a worker, and stops `predecessor` once the new one is ready.
    fn succeed(&mut self, predecessor: usize) {
        self.join();
        let successor = self.members.handle(self.tokens.len() - 1);
        eventually("the successor is ready", || successor.status().is_ready.then_some(()));
        self.members.leave(predecessor);
    }

    /// Shuts the first worker down gracefully.
    fn leave(&mut self) {
        let seen = self.members.leave(0);
        assert!(
            seen.last().is_some_and(|last| last.lease().is_none()),
            "ends with a lease: {seen:?}"
        );
    }

    /// Drops the newest worker without a shutdown.
    fn crash(&mut self) {
        drop(self.tokens.pop());
        self.members.lose(self.tokens.len());
    }

    /// Waits until the workers own all tasks, and asserts that no task ever had two owners.
    fn settles(&mut self) {
        self.members.settled();
        self.members.check();
    }
}

/// Runs a group in which all workers use this subject through each change of membership. After
/// each, the running workers must own all tasks.
pub(crate) fn alone<S: Sharing>(config: &Config<S>, subject: &Subject) {
    let site = (subject.client != Client::Memory).then(|| OneServer::new(&[]));
    let mut group = Group::new(config, &[*subject], site.as_ref().map(|site| &site.endpoint));
    for change in [Group::start, Group::join, Group::replace, Group::leave, Group::crash] {
        change(&mut group);
        group.settles();
    }
}

/// Mixes all these subjects in one group. Checks that it settles and keeps ownership exclusive
/// through a join, a crash and a restart of the server.
pub(crate) fn together<S: Sharing>(config: &Config<S>, subjects: &[Subject]) {
    let mut site = OneServer::new(&[]);
    let mut group = Group::new(config, subjects, Some(&site.endpoint));
    for _ in subjects {
        group.join();
    }
    group.settles();
    group.join();
    group.settles();
    group.crash();
    group.settles();
    site.server.kill();
    for worker in 0..subjects.len() {
        group.members.idle(worker);
    }
    site.server.restart();
    group.settles();
}

/// Replaces all workers on a server that hides data loss. One failover loses writes in the middle of
/// that rollout, and another while the group is steady.
pub(crate) fn with_hidden_loss(config: &Config, subject: &Subject) {
    let mut service = HostedRedis::start();
    let mut group = Group::new(config, &[*subject], Some(&Endpoint::tcp(service.port())));
    group.start();
    group.settles();
    group.succeed(0);
    group.settles();
    group.succeed(1);
    service.fail_over(config.group().name());
    group.succeed(2);
    group.settles();
    service.fail_over(config.group().name());
    // The newcomer may get a lost index. It also makes all workers earn new leases.
    group.join();
    group.settles();
}
