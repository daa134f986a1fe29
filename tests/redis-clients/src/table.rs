//! Generates `README.md` from the expectations that the tests assert.

use std::fmt::{self, Write};

use crate::membership;
use crate::row::{Class, Expected, Leases, Row};
use crate::rows;
use crate::subject::{Column, OF_A_CLUSTER, OF_ONE_SERVER, OF_SENTINELS, each_once};

const HEAD: &str = "\
# Conformance

What becomes of registrations and of workers when a server fails, for every client on every runtime. Each cell of
each table is a test that passes on Redis 7.0 and 8.8 and on Valkey 9.1. On Redis 6.2.6 too, all pass that do not need
[a later 6.2](../../docs/operations/redis.md#replicas-and-failover):

```sh
cargo test -p n-and-i-redis-clients-tests -- --include-ignored  # with the redis-server that is installed
.ci/run servers newest                                  # with the others
```

A column that stands for several clients, runtimes or ways to connect is run with one of them in each row. They take
turns, also from server to server: `TURN=1` moves them on by one.

This page is made from the expectations in `tests/redis-clients/src/rows`. After changing them:

```sh
UPDATE_DOCS=1 cargo test -p n-and-i-redis-clients-tests --test redis-clients -- README.md
```
";

const LEGEND: &str = "\
A cell has three parts:

1. What becomes of a call made during the fault. *Succeeds*. *Not executed*, *unknown* and *configuration*: the
   error says that it was not counted, that it may have been, or that it was not and that somebody must change
   something. *Given up*: no answer within the interval, at the end of which the worker drops the call.
2. How many registrations that comes to, by the server's own counter, after the repair and after the client
   was used again. With three calls, which are made at once, the number is for all of them. Requests for leases on
   partitions have no time limit, since a late one does no harm. So the server may execute them after the repair.
3. Whether the workers' leases are *kept* without a change, *may end*, or *end* as they must when there is no server.

Whatever happens no two workers own the same at the same time. Where workers are counted, no interval after that of the
repair counts more registrations than there are workers. Both are checked in every test. Groups are of two workers, and
share by pairs unless the column says *partitions*.

On real servers, the tests assert that the group owns everything again after the repair, however long that takes. For
*kept*, they assert that the first retry of redis-rs succeeds. fred may first wait for its reconnect delay.
Statements about time are asserted in virtual time, without such a delay:

- A group [recovers](../../crates/n-and-i/tests/api/leases/timing.rs) within 5 intervals with pairs, and 4 with partitions.
- Leases on pairs [outlast a failed request](../driver/src/blips.rs).
- Leases on partitions [outlast an outage](../../crates/n-and-i/tests/api/leases.rs) of an interval.
- When a worker [is replaced](../../crates/n-and-i/tests/api/hand_off.rs), the others notice nothing.
";

const CLUSTER: &str = "\
Three primaries, in one row with a replica each. The repair ends when the nodes agree on who serves the group.
";

const SENTINELS: &str = "\
A primary that refuses to write without a replica, two replicas, three sentinels. The repair ends when the
sentinels agree and the new primary has a replica.
";

/// Returns the text of `README.md`.
pub(crate) fn page() -> String {
    let mut page = HEAD.to_owned();
    write(&mut page).expect("a string takes everything");
    page
}

fn write(page: &mut String) -> fmt::Result {
    writeln!(page, "\n## Faults of one server\n\n{LEGEND}")?;
    let mut deviations = Vec::new();
    one_list(page, &rows::of_one_server(), &OF_ONE_SERVER, &mut deviations)?;
    writeln!(page, "\n## Faults of a cluster\n\n{CLUSTER}")?;
    one_list(page, &rows::of_a_cluster(), &OF_A_CLUSTER, &mut deviations)?;
    writeln!(page, "\n## Faults of a primary that sentinels watch\n\n{SENTINELS}")?;
    one_list(page, &rows::of_sentinels(), &OF_SENTINELS, &mut deviations)?;
    writeln!(page, "\n## Workers that come and go\n")?;
    membership_table(page)?;
    writeln!(page, "\n## Deviations\n")?;
    for (number, reason) in deviations.iter().enumerate() {
        writeln!(page, "{}. {reason}", number + 1)?;
    }
    Ok(())
}

fn one_list<S>(
    page: &mut String,
    rows: &[Row<S>],
    columns: &[Column],
    deviations: &mut Vec<&'static str>,
) -> fmt::Result {
    writeln!(page, "| fault | what is done | interval |\n|---|---|---|")?;
    for row in rows {
        writeln!(page, "| {} | {} | {:?} |", row.name, row.fault, row.interval)?;
    }
    write!(page, "\n| fault |")?;
    for column in columns {
        write!(page, " {} |", column.name)?;
    }
    writeln!(page, "\n|{}", "---|".repeat(columns.len() + 1))?;
    for row in rows {
        write!(page, "| {} |", row.name)?;
        for column in columns {
            let (expected, reason) = row.expected_of(&column.subjects[0]);
            write!(page, " {expected}")?;
            if let Some(reason) = reason {
                let known = deviations.iter().position(|known| *known == reason);
                let number = known.unwrap_or_else(|| {
                    deviations.push(reason);
                    deviations.len() - 1
                });
                write!(page, " [({})](#deviations)", number + 1)?;
            }
            write!(page, " |")?;
        }
        writeln!(page)?;
    }
    Ok(())
}

fn membership_table(page: &mut String) -> fmt::Result {
    writeln!(
        page,
        "After each the group settles again: every task has one owner, and never had two.\n"
    )?;
    writeln!(page, "| | what happens, one after the other |\n|---|---|")?;
    for (name, what) in membership::CHANGES {
        writeln!(page, "| {name} | {what} |")?;
    }
    writeln!(page, "\nAsserted with pairs and with partitions for:\n")?;
    for subject in each_once() {
        writeln!(page, "- {}", subject.name)?;
    }
    writeln!(
        page,
        "\nWorkers of all clients and runtimes that need a server also form one group of each kind, which \
         settles\nand stays exclusive through a join, a crash and a restart of the server."
    )
}

impl fmt::Display for Expected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, (class, executions)) in self.outcomes.iter().enumerate() {
            let or = if position > 0 { " or " } else { "" };
            let at_most = if self.at_most { "at most " } else { "" };
            write!(f, "{or}{class}, {at_most}{executions}")?;
        }
        write!(f, "; {}", self.leases)
    }
}

impl fmt::Display for Class {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Succeeds => "succeeds",
            Self::NotExecuted => "not executed",
            Self::Unknown => "unknown",
            Self::Configuration => "configuration",
            Self::GivenUp => "given up",
        })
    }
}

impl fmt::Display for Leases {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Kept => "kept",
            Self::MayEnd => "may end",
            Self::End => "end",
        })
    }
}
