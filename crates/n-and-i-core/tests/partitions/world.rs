//! Simulates faulty workers, networks, clocks and registries, and checks exclusive ownership.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::time::Duration;

use n_and_i_core::partitions::{
    Answer, Machine, Output, PartitionSet, Request, Says, Table, Terms,
};
use n_and_i_core::{Instant, ServerTime, WorkerId};

pub(crate) const INTERVAL: Duration = Duration::from_secs(5);
const MICRO: u64 = 1_000;
const LENGTH: u64 = 5_000_000 * MICRO;

/// The store under test. Its data can be lost or rolled back.
pub(crate) trait Registry: Default {
    type State: Clone;

    fn answer(
        &mut self,
        terms: Terms,
        request: &Request,
        at: ServerTime,
        server: Option<u128>,
    ) -> Answer;
    fn state(&mut self) -> Self::State;
    fn go_back(&mut self, state: &Self::State);

    fn lose_data(&mut self) {
        *self = Self::default();
    }

    /// False for a worker of a release without plans and drains.
    fn can_steer(&mut self, _: WorkerId) -> bool {
        true
    }
}

/// The in-memory reference table.
impl Registry for Option<Table> {
    type State = Self;

    fn answer(
        &mut self,
        terms: Terms,
        request: &Request,
        at: ServerTime,
        server: Option<u128>,
    ) -> Answer {
        Table::answer_by_server_clock(self, terms, request, at, server)
    }

    fn state(&mut self) -> Self {
        self.clone()
    }

    fn go_back(&mut self, state: &Self) {
        self.clone_from(state);
    }
}

/// Fault rates.
#[derive(Clone, Copy)]
pub(crate) struct Faults {
    /// One in this many messages is lost, delayed or duplicated.
    pub(crate) messages: u64,
    /// The time between other faults.
    pub(crate) every: Duration,
    /// Whether the registry notices when it has lost data. If not, it loses a tenth of an interval at most.
    pub(crate) is_sure: bool,
}

/// A rule to disable, to show that the checks catch its absence. The simulation tampers with inputs and outputs,
/// never with the machine or the table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Broken {
    /// A lease counts from when the answer came.
    LeaseStart,
    /// A late request counts as the latest.
    LatestRequest,
    /// A worker releases partitions before they have drained.
    Finished,
    /// The expiry watermark advances after three quarters of a lease.
    Over,
    /// A new era frees unclaimed partitions immediately.
    Unclaimed,
    /// The registry does not notice that another server has taken over.
    Failover,
    /// A worker uses unconfirmed grants from a registry that cannot detect data loss.
    SecondAnswer,
    /// A worker does not report its previous assignment.
    Had,
    /// The registry does not notice that no worker could reach it.
    CutOff,
    /// A worker releases all of its partitions when some are revoked.
    Need,
    /// A worker that starts does not stand by.
    StandBy,
    /// A worker on other terms takes over at once.
    Refusal,
    /// The registry does not count fencing tokens.
    Token,
}

enum Event {
    Wake(usize, u64),
    Arrive(usize, Request, bool),
    Answer(usize, u64, Option<Answer>),
    Resume(usize),
    Fault,
    Look,
}

struct Process {
    id: WorkerId,
    machine: Machine,
    /// The clock's offset, and its drift in parts per million.
    offset: u64,
    fast: i64,
    is_stopped: bool,
    missed: Vec<Event>,
    wakes: u64,
    /// How long the consumer takes to drain, and when it finishes.
    done_at: Option<u64>,

    /// The time of the last request, and this era's answers with their arrival times.
    sent: u64,
    heard: Vec<(u64, u64)>,
    /// With a disabled rule: the lease's excess length, and the released partitions that are still in use.
    stretch: u64,
    unfinished: (u64, PartitionSet),
}

pub(crate) fn terms(partitions: u32) -> Terms {
    Terms::new(INTERVAL, partitions).unwrap()
}

/// Returns the clock's reading.
fn clock(offset: u64, fast: i64, now: u64) -> Instant {
    let drift = i64::try_from(now).unwrap() / 1_000_000 * fast;
    Instant::from_nanos((offset + now).checked_add_signed(drift).unwrap())
}

impl Process {
    fn hear(&mut self, answer: &Answer, now: u64) {
        match answer {
            Answer::Renewed(renewed) => self.heard.push((renewed.number, now)),
            Answer::NewEra { .. } => self.heard.clear(),
            _ => {}
        }
    }

    fn clock(&self, now: u64) -> Instant {
        clock(self.offset, self.fast, now)
    }

    /// Returns the simulated time by which the clock reaches this reading.
    fn real(&self, time: Instant, now: u64) -> u64 {
        let left = time.as_nanos().saturating_sub(self.clock(now).as_nanos());
        now + left + left / 100
    }

    /// Returns the partitions that the consumer may work on.
    fn works_on(&self, now: u64) -> PartitionSet {
        let clock = self.clock(now);
        let leased = self.machine.lease().filter(|lease| {
            clock.as_nanos() < lease.drain_until.as_nanos().saturating_add(self.stretch)
        });
        let leased = leased.map(|lease| lease.partitions).unwrap_or_default();
        let finishing = self.machine.finish_by().is_some_and(|by| clock < by);
        let leased = if finishing { leased.union(self.machine.giving()) } else { leased };
        if now < self.unfinished.0 { leased.union(&self.unfinished.1) } else { leased }
    }
}

#[expect(clippy::struct_excessive_bools, reason = "independent switches")]
pub(crate) struct World<R: Registry = Option<Table>> {
    now: u64,
    events: BinaryHeap<Reverse<(u64, u64)>>,
    agenda: BTreeMap<u64, Event>,
    order: u64,
    random: Random,
    faults: Option<Faults>,
    /// Whether the registry notices when it has lost data.
    pub(crate) is_sure: bool,
    pub(crate) broken: Option<Broken>,
    partitions: u32,
    /// Whether workers start on random terms. The registry then never loses a change of terms, which no rule could survive.
    mixes_terms: bool,
    /// Whether the faults include random plans, drains and resumes.
    pub(crate) steers: bool,
    /// Whether consumers drain at once. Otherwise they take up to two intervals, and may release the lower half first.
    pub(crate) drains_at_once: bool,
    /// The terms of every worker that ever started, and those of the latest era.
    terms: BTreeMap<usize, Terms>,
    era_terms: Option<Terms>,

    registry: R,
    /// Rises when the registry may have lost writes.
    server: u128,
    clock: u64,
    /// When the latest request came, by that clock.
    asked: ServerTime,
    snapshots: Vec<(u64, R::State)>,
    away_until: u64,
    /// Whether requests vanish while the registry is away, instead of being refused.
    pub(crate) hangs: bool,

    processes: BTreeMap<usize, Process>,
    started: usize,
    /// The last owner of each partition, with that owner's greatest fencing token.
    owners: Vec<(usize, i64)>,
    pub(crate) requests: u64,
    pub(crate) moved: u32,
    idle: u64,
}

impl<R: Registry> World<R> {
    pub(crate) fn new(seed: u64, partitions: u32, faults: Faults) -> Self {
        let mut world = Self::calm(seed, partitions);
        (world.faults, world.is_sure) = (Some(faults), faults.is_sure);
        world.at(1, Event::Fault);
        world
    }

    pub(crate) fn calm(seed: u64, partitions: u32) -> Self {
        Self {
            now: 1,
            events: BinaryHeap::new(),
            agenda: BTreeMap::new(),
            order: 0,
            random: Random(seed),
            faults: None,
            is_sure: true,
            broken: None,
            partitions,
            mixes_terms: false,
            steers: false,
            drains_at_once: false,
            terms: BTreeMap::new(),
            era_terms: None,
            registry: R::default(),
            server: 1,
            clock: 1_800_000_000_000_000,
            asked: ServerTime::default(),
            snapshots: Vec::new(),
            away_until: 0,
            hangs: false,
            processes: BTreeMap::new(),
            started: 0,
            owners: vec![(0, 0); partitions as usize],
            requests: 0,
            moved: 0,
            idle: 0,
        }
    }

    /// Runs workers on random terms under faults, then checks that those on the default terms take over.
    pub(crate) fn mix_terms(seed: u64, intervals: u32) {
        let messages = if seed.is_multiple_of(2) { 8 } else { 60 };
        let mut world = Self::new(seed, 5, Faults { messages, every: INTERVAL, is_sure: true });
        world.mixes_terms = true;
        (0..2).for_each(|_| world.start());
        world.run(INTERVAL * intervals);
        world.mixes_terms = false;
        world.processes.retain(|_, process| process.machine.terms() == terms(5));
        world.recover();
        world.run(INTERVAL * 30);
        world.is_settled();
    }

    /// A group in which every partition has an owner.
    pub(crate) fn settled(workers: usize, partitions: u32) -> Self {
        let mut world = Self::calm(1, partitions);
        (0..workers).for_each(|_| world.start());
        world.run(INTERVAL * 10);
        world.is_settled();
        world.at(world.now, Event::Look);
        (world.moved, world.idle) = (0, 0);
        world
    }

    fn at(&mut self, time: u64, event: Event) {
        self.order += 1;
        self.events.push(Reverse((time.max(self.now), self.order)));
        self.agenda.insert(self.order, event);
    }

    pub(crate) fn run(&mut self, time: Duration) {
        let end = self.now + u64::try_from(time.as_nanos()).unwrap();
        while let Some(&Reverse((at, order))) = self.events.peek().filter(|next| next.0.0 <= end) {
            self.events.pop();
            self.now = at;
            let event = self.agenda.remove(&order).unwrap();
            self.handle(event);
        }
        self.now = end;
    }

    pub(crate) fn start(&mut self) {
        self.start_with(self.partitions);
    }

    /// Starts a worker with this partition count.
    pub(crate) fn start_with(&mut self, partitions: u32) {
        self.started += 1;
        let terms = if self.mixes_terms && self.random.one_in(2) {
            let interval = Duration::from_secs(self.random.pick(&[1, 5, 12]));
            Terms::new(interval, partitions - self.random.pick(&[0, 1])).unwrap()
        } else {
            terms(partitions)
        };
        self.terms.insert(self.started, terms);
        let (fast, offset) = match self.faults {
            Some(_) => (
                i64::try_from(self.random.below(14_000)).unwrap() - 7_000,
                self.random.below(1 << 50),
            ),
            None => (0, LENGTH),
        };
        let id = WorkerId::from_u128(u128::from(self.random.next()) << 64 | 1);
        let stands_by = self.faults.is_none() || self.random.one_in(2);
        let patience = INTERVAL * u32::from(stands_by) * 3 / 2;
        let to_finish = INTERVAL * u32::try_from(self.random.below(4)).unwrap();
        let start = clock(offset, fast, self.now);
        let machine = Machine::new(id, terms, start, patience, to_finish);
        let process = Process {
            id,
            machine,
            offset,
            fast,
            is_stopped: false,
            missed: Vec::new(),
            wakes: 0,
            done_at: None,
            sent: 0,
            heard: Vec::new(),
            stretch: 0,
            unfinished: (0, PartitionSet::new()),
        };
        self.processes.insert(self.started, process);
        self.go_on(self.started);
    }

    /// Performs the machine's outputs.
    fn go_on(&mut self, worker: usize) {
        let Some(mut process) = self.processes.remove(&worker) else { return };
        if self.broken == Some(Broken::Finished) && process.machine.finish_by().is_some() {
            let until = self.now + self.random.below(LENGTH);
            process.unfinished = (until, process.machine.giving().clone());
            process.machine.handle_finished(process.clock(self.now));
        }
        let mut requests = Vec::new();
        while let Some(output) = process.machine.poll_output() {
            if let Output::Ask(request) = output {
                requests.push(request);
            }
        }
        if process.machine.is_stopped() {
            return;
        }
        if process.machine.finish_by().is_none() {
            process.done_at = None;
        } else if process.done_at.is_none() {
            let longest = if self.drains_at_once { 0 } else { LENGTH * 2 };
            process.done_at = Some(self.now + self.random.below(longest));
        }
        let wake = process
            .machine
            .poll_timeout()
            .map_or(u64::MAX / 4, |time| process.real(time, self.now));
        let wake = process.done_at.map_or(wake, |done| done.min(wake));
        let late = if self.faults.is_some() { self.random.below(3_000 * MICRO) } else { 0 };
        process.wakes += 1;
        self.at(wake + late, Event::Wake(worker, process.wakes));
        self.processes.insert(worker, process);
        self.check(worker);
        for request in requests {
            self.send(worker, request);
        }
    }

    fn send(&mut self, worker: usize, mut request: Request) {
        self.requests += 1;
        self.bend_request(worker, &mut request);
        let Some(Faults { messages, .. }) = self.faults else {
            return self.at(self.now + 300 * MICRO, Event::Arrive(worker, request, true));
        };
        let mut delay = self.random.below(20_000 * MICRO);
        if self.random.one_in(messages) {
            delay = self.random.below(6 * LENGTH);
        }
        if self.random.one_in(messages) {
            // A duplicate that arrives much later. Its answer is dropped.
            let late = self.now + self.random.below(8 * LENGTH);
            self.at(late, Event::Arrive(worker, request.clone(), false));
        }
        if !self.random.one_in(messages) {
            self.at(self.now + delay, Event::Arrive(worker, request, true));
        }
    }

    fn handle(&mut self, event: Event) {
        let worker = match &event {
            Event::Wake(worker, _) | Event::Answer(worker, ..) => *worker,
            Event::Resume(worker) => {
                let worker = *worker;
                let Some(process) = self.processes.get_mut(&worker) else { return };
                process.is_stopped = false;
                for event in std::mem::take(&mut process.missed) {
                    self.handle(event);
                }
                return;
            }
            Event::Fault => return self.misbehave(),
            Event::Look => return self.look(),
            Event::Arrive(..) => {
                let Event::Arrive(worker, request, answers) = event else { return };
                return self.arrive(worker, &request, answers);
            }
        };
        let now = self.now;
        let Some(process) = self.processes.get_mut(&worker) else { return };
        if process.is_stopped {
            process.missed.push(event);
            return;
        }
        let clock = process.clock(now);
        match event {
            Event::Wake(_, wakes) if wakes != process.wakes => return,
            Event::Answer(_, number, Some(answer)) => {
                process.hear(&answer, now);
                if self.broken == Some(Broken::LeaseStart) {
                    process.stretch = now - process.sent;
                }
                process.machine.handle_answer(clock, number, answer);
            }
            Event::Answer(_, number, None) => process.machine.handle_failure(clock, number, false),
            _ => {
                process.machine.handle_timeout(clock);
                if process.done_at.take_if(|done| *done <= now).is_some() {
                    // The work on each partition may be finished at another time.
                    let giving = process.machine.giving();
                    let first = giving.lowest(giving.len().div_ceil(2));
                    if self.drains_at_once || process.wakes % 2 == 0 {
                        process.machine.handle_finished(clock);
                    } else {
                        process.machine.handle_finished_on(clock, &first);
                    }
                }
            }
        }
        self.go_on(worker);
    }

    fn arrive(&mut self, worker: usize, request: &Request, answers: bool) {
        if self.now < self.away_until {
            if !self.hangs && answers {
                self.at(self.now + 300 * MICRO, Event::Answer(worker, request.number, None));
            }
            return;
        }
        let mut delay = 300 * MICRO;
        if let Some(Faults { messages, .. }) = self.faults {
            let state = self.registry.state();
            self.snapshots.push((self.now, state));
            if self.snapshots.len() > 40 {
                self.snapshots.remove(0);
            }
            delay = if self.random.one_in(messages) {
                self.random.below(6 * LENGTH)
            } else {
                self.random.below(20_000 * MICRO)
            };
        }
        let at = ServerTime::from_micros(self.clock + self.now / MICRO);
        let terms = self.terms[&worker];
        let answer = self.answer(terms, request, at, self.is_sure.then_some(self.server));
        if matches!(answer, Answer::NewEra { .. })
            && self.era_terms.replace(terms) != Some(terms)
            && self.mixes_terms
        {
            self.snapshots.clear();
        }
        if answers && !(self.faults.is_some_and(|faults| self.random.one_in(faults.messages))) {
            self.at(self.now + delay, Event::Answer(worker, request.number, Some(answer)));
        }
    }

    /// Returns the registry's answer, altered if a rule is disabled.
    fn answer(
        &mut self,
        terms: Terms,
        request: &Request,
        mut at: ServerTime,
        mut server: Option<u128>,
    ) -> Answer {
        let mut request = request.clone();
        match self.broken {
            Some(Broken::LatestRequest) => request.number = self.requests << 20 | self.next_order(),
            Some(Broken::Failover) => server = server.and(Some(1)),
            Some(Broken::CutOff) => {
                let most = self.asked.as_micros() + LENGTH / MICRO / 4;
                at = at.min(ServerTime::from_micros(most));
            }
            _ => {}
        }
        self.asked = at;
        let mut answer = self.registry.answer(terms, &request, at, server);
        match (self.broken, &mut answer) {
            (Some(Broken::Refusal), Answer::Occupied { seen, .. }) => {
                request.silent = Some(*seen);
                answer = self.registry.answer(terms, &request, at, server);
            }
            (Some(Broken::SecondAnswer), Answer::NewEra { is_sure, .. }) => *is_sure = true,
            (Some(Broken::Need), Answer::Renewed(renewed)) if renewed.give > 0 => {
                renewed.give = self.partitions;
            }
            (Some(Broken::Token), Answer::Renewed(renewed)) => {
                renewed.has.iter_mut().for_each(|has| has.token = 1);
            }
            _ => {}
        }
        answer
    }

    fn next_order(&mut self) -> u64 {
        self.order += 1;
        self.order
    }

    /// Alters a request according to the disabled rule.
    fn bend_request(&mut self, worker: usize, request: &mut Request) {
        let Some(process) = self.processes.get_mut(&worker) else { return };
        process.sent = self.now;
        match self.broken {
            Some(Broken::Over) => {
                let is_over = |(_, at): &&(u64, u64)| self.now - at > LENGTH * 3 / 2;
                let over = process.heard.iter().rfind(is_over).map_or(0, |(answer, _)| *answer);
                request.over = request.over.max(over);
            }
            Some(Broken::Unclaimed) if request.era.is_some() => {
                request.over = request.over.max(1);
            }
            Some(Broken::SecondAnswer) => {
                request.latest = process.heard.last().map_or(0, |(answer, _)| *answer);
            }
            Some(Broken::Had) if request.says != Says::Claims => request.had = PartitionSet::new(),
            Some(Broken::StandBy) if request.says == Says::StandsBy => request.says = Says::Stays,
            _ => {}
        }
    }

    fn misbehave(&mut self) {
        let Some(Faults { every, is_sure, .. }) = self.faults else { return };
        let next = self.now + self.random.below(2 * u64::try_from(every.as_nanos()).unwrap());
        let present: Vec<_> = self.processes.keys().copied().collect();
        let any = if present.is_empty() { 0 } else { present[self.random.index(present.len())] };
        if self.steers {
            for &worker in &present {
                self.steer(worker);
            }
        }
        match self.random.below(12) {
            0..3 if present.len() < 5 => self.start(),
            3 => self.crash(any),
            4 | 5 => self.leave(any),
            6 => {
                let until = self.now + self.random.below(6 * LENGTH);
                if let Some(process) = self.processes.get_mut(&any) {
                    process.is_stopped = true;
                    self.at(until, Event::Resume(any));
                }
            }
            7 if !self.mixes_terms => self.lose_data(),
            8 | 9 if !self.snapshots.is_empty() => {
                // A failover, or a restart from the disk: the latest writes are lost.
                let at = self.random.index(self.snapshots.len());
                let (since, state) = self.snapshots[at].clone();
                if is_sure || self.now - since < LENGTH / 10 {
                    self.registry.go_back(&state);
                    self.server += 1;
                    self.snapshots.clear();
                    if !is_sure {
                        // The failover takes longer than the skew between the servers' clocks.
                        (self.away_until, self.hangs) = (self.now + LENGTH / 20, false);
                    }
                }
            }
            10 => {
                self.away_until = self.now + self.random.below(3 * LENGTH);
                self.hangs = self.random.one_in(2);
            }
            11 if is_sure => self.clock += self.random.below(8 * LENGTH / MICRO),
            11 => self.clock = 1_800_000_000_000_000 + self.random.below(LENGTH / MICRO / 25),
            _ => {}
        }
        self.at(next, Event::Fault);
    }

    /// May drain or resume the worker, or give it a plan that ignores the others and the partition count.
    fn steer(&mut self, worker: usize) {
        if !self.registry.can_steer(self.processes[&worker].id) {
            return;
        }
        let beyond = PartitionSet::all(self.partitions + 2);
        match self.random.below(12) {
            0 => self.input(worker, Machine::handle_drain),
            1..4 => self.input(worker, Machine::handle_resume),
            4 => self.plan(worker, None),
            5 | 6 => {
                let planned = beyond.iter().filter(|_| self.random.one_in(2)).collect();
                self.plan(worker, Some(planned));
            }
            _ => {}
        }
    }

    pub(crate) fn plan(&mut self, worker: usize, planned: Option<PartitionSet>) {
        self.input(worker, |machine, now| machine.handle_plan(now, planned));
    }

    pub(crate) fn crash(&mut self, worker: usize) {
        self.processes.remove(&worker);
    }

    pub(crate) fn leave(&mut self, worker: usize) {
        self.input(worker, Machine::handle_leave);
    }

    /// Gives an input to a worker, unless it is frozen or gone.
    pub(crate) fn input(&mut self, worker: usize, handle: impl FnOnce(&mut Machine, Instant)) {
        let now = self.now;
        if let Some(process) = self.processes.get_mut(&worker)
            && !process.is_stopped
        {
            let clock = process.clock(now);
            handle(&mut process.machine, clock);
            self.go_on(worker);
        }
    }

    pub(crate) fn go_away(&mut self, time: Duration) {
        self.away_until = self.now + u64::try_from(time.as_nanos()).unwrap();
    }

    pub(crate) fn lose_data(&mut self) {
        self.registry.lose_data();
    }

    /// No faults from now on.
    pub(crate) fn recover(&mut self) {
        (self.faults, self.away_until) = (None, 0);
        let stopped: Vec<_> = self.processes.keys().copied().collect();
        for worker in stopped {
            self.handle(Event::Resume(worker));
            if self.steers {
                self.plan(worker, None);
                self.input(worker, Machine::handle_resume);
            }
        }
        self.start();
    }

    /// Asserts that this worker's ownership is exclusive, and that fencing tokens rise from owner to owner.
    fn check(&mut self, worker: usize) {
        let process = &self.processes[&worker];
        let token = process.machine.lease().map(|lease| lease.token);
        // If the registry may have lost the latest token without notice, only its clock makes the next one greater.
        let is_sure = self.is_sure;
        for partition in process.works_on(self.now).iter() {
            let (before, last) = self.owners[usize::from(partition)];
            let token = token.unwrap_or(last);
            self.owners[usize::from(partition)] = (worker, token);
            if before != worker {
                self.moved += 1;
                assert!(!is_sure || token > last, "token {token} after {last}, by {worker}");
                let other = self.processes.get(&before);
                let other = other.filter(|other| other.works_on(self.now).contains(partition));
                assert!(
                    other.is_none(),
                    "partition {partition} has two owners at {}: {before} {:?} and {worker} {:?}",
                    self.now,
                    other.unwrap().machine,
                    process.machine
                );
            }
        }
    }

    /// How many partitions each worker may begin tasks of.
    pub(crate) fn owned(&self) -> Vec<u32> {
        let owned = |process: &Process| {
            let lease = process.machine.lease();
            let lease = lease.filter(|lease| process.clock(self.now) < lease.ends);
            lease.map_or(0, |lease| lease.partitions.len())
        };
        self.processes.values().map(owned).collect()
    }

    /// Returns the partitions of each worker's lease.
    pub(crate) fn leases(&self) -> Vec<PartitionSet> {
        let leases = self.processes.values().map(|process| process.machine.lease());
        leases.map(|lease| lease.map(|lease| lease.partitions).unwrap_or_default()).collect()
    }

    fn look(&mut self) {
        let step = LENGTH / 500;
        let missing = self.partitions - self.owned().iter().sum::<u32>();
        self.idle += step * u64::from(missing) / u64::from(self.partitions);
        self.at(self.now + step, Event::Look);
    }

    /// How much of the whole group's work was not done.
    pub(crate) fn lost(&self) -> Duration {
        Duration::from_nanos(self.idle)
    }

    /// Every partition has an owner, and assignment sizes differ by at most one.
    pub(crate) fn is_settled(&self) {
        let owned = self.owned();
        let sum: u32 = owned.iter().sum();
        assert_eq!(sum, self.partitions, "{owned:?}");
        let (least, most) = (owned.iter().min().unwrap(), owned.iter().max().unwrap());
        assert!(most - least <= 1, "{owned:?}");
    }
}

/// Returns the seeds to run, and prints each. `SEED=n` selects one, `SCALE=n` multiplies their number.
pub(crate) fn seeds(count: u64) -> impl Iterator<Item = u64> {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect(name));
    let last = count * number("SCALE").unwrap_or(1);
    let first = if number("QUICK") == Some(1) { last - (last - 1) / 4 } else { 1 };
    let seeds = number("SEED").map_or(first..=last, |seed| seed..=seed);
    seeds.inspect(|seed| println!("SEED={seed}"))
}

/// The `SplitMix64` generator.
pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    pub(crate) fn below(&mut self, end: u64) -> u64 {
        self.next() % end.max(1)
    }

    pub(crate) fn index(&mut self, count: usize) -> usize {
        usize::try_from(self.below(count as u64)).unwrap()
    }

    pub(crate) fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    pub(crate) fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.index(values.len())]
    }
}
