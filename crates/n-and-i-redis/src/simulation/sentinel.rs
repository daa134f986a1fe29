//! Turns a case's event into what each sentinel says, and when.

use super::case::{Case, EVENT, Event, FAILBACK, LAST_SENTINEL, Server};

/// What a sentinel knows of the primary.
#[derive(Clone, Copy, Debug)]
pub(super) struct Knowledge {
    pub(super) epoch: u64,
    /// The reply to `GET-MASTER-ADDR-BY-NAME`.
    pub(super) named: Server,
    /// Whether the sentinel has reached the server that it describes, and so knows its run id.
    pub(super) has_contact: bool,
    /// Whether it leads a failover. `SENTINEL MASTER` then still describes the old server.
    pub(super) is_leading: bool,
}

impl Knowledge {
    /// Returns whether the sentinel knows a replica of the server that it describes.
    pub(super) fn has_replica(self, case: &Case, now: u64) -> bool {
        // After a failover, a sentinel counts the old server as a replica. After a move, it does
        // not.
        matches!(case.event, Event::Failover { .. })
            || (self.has_contact && self.named == Server::Old && now >= case.first_replica)
    }
}

/// The times at which a sentinel's knowledge changes, in order. Between `REMOVE` and `MONITOR`, it
/// has none.
pub(super) struct Timeline(pub(super) Vec<(u64, Option<Knowledge>)>);

impl Timeline {
    pub(super) fn of(case: &Case, number: usize) -> Self {
        let epoch = case.epoch;
        let initial = Knowledge { epoch, named: Server::Old, has_contact: true, is_leading: false };
        let mut timeline = Self(vec![(0, Some(initial))]);
        let begin = EVENT + case.delays[number];
        let mut point_at = |server, time| {
            timeline.0.push((time, None));
            timeline.begin_to_name(server, 0, time + case.gaps[number], case);
        };
        match case.event {
            Event::Routine => point_at(Server::Old, begin),
            Event::Stray if number == LAST_SENTINEL => {
                point_at(Server::New, begin);
                point_at(Server::Old, EVENT + 40_000);
            }
            Event::Restart if number == LAST_SENTINEL => point_at(Server::New, begin),
            Event::Nothing | Event::Stray | Event::Restart => {}
            Event::Move => point_at(Server::New, begin),
            Event::UndoneMove => {
                point_at(Server::New, begin);
                point_at(Server::Old, begin + 20_000);
            }
            Event::MoveAndFailback => {
                point_at(Server::New, begin);
                timeline.begin_to_name(Server::Old, 1, FAILBACK + 3_000, case);
            }
            Event::Failover { leader, leader_lag } if leader == number => {
                let leading = Knowledge { is_leading: true, ..initial };
                let promoted = Knowledge { epoch: epoch + 1, named: Server::New, ..leading };
                timeline.0.extend([(begin - 1_000, Some(leading)), (begin, Some(promoted))]);
                timeline.begin_to_name(Server::New, epoch + 1, begin + leader_lag, case);
            }
            Event::Failover { .. } => timeline.begin_to_name(Server::New, epoch + 1, begin, case),
        }
        timeline
    }

    fn begin_to_name(&mut self, named: Server, epoch: u64, time: u64, case: &Case) {
        for (time, has_contact) in [(time, false), (time + case.time_to_contact, true)] {
            self.0.push((time, Some(Knowledge { epoch, named, has_contact, is_leading: false })));
        }
    }

    pub(super) fn at(&self, time: u64) -> Option<Knowledge> {
        self.0.iter().rfind(|(since, _)| *since <= time)?.1
    }

    /// Returns the time of the last change.
    pub(super) fn end(&self) -> u64 {
        self.0.last().map_or(0, |(time, _)| *time)
    }
}
