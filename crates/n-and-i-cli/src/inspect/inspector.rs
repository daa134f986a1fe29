//! Takes snapshots of a group from either store.

mod echo;
mod postgres;
mod redis;
mod server;
mod split_brain;
mod trial;

use std::time::Instant;

use n_and_i::Config;
use n_and_i_redis::certificate_remedy;

use self::postgres::PostgresSource;
use self::redis::RedisSource;
use crate::connection::{SERVER_TIMEOUT, Store};
use crate::inspect::analyzer::Analyzer;
use crate::inspect::finding::Finding;
use crate::inspect::name::GroupName;
use crate::inspect::report::Report;
use crate::inspect::similar::similar;

/// Polls a group and produces reports.
#[derive(Debug)]
pub(super) struct Inspector {
    source: Source,
    analyzer: Analyzer,
    start: Instant,
}

impl Inspector {
    pub(super) fn new(store: Store, config: Config, partitions: Option<i32>) -> Self {
        Self {
            source: Source::new(store),
            analyzer: Analyzer::new(config, partitions),
            start: Instant::now(),
        }
    }

    /// Makes later snapshots periodically repeat the scan for the counters of other
    /// implementations. `--watch` needs this, because the scan normally runs only once.
    pub(super) fn repeat_scans(&mut self) {
        if let Source::Redis(redis) = &mut self.source {
            redis.repeat_scans();
        }
    }

    pub(super) async fn snapshot(&mut self) -> Report {
        let report = self.source.snapshot(&mut self.analyzer).await;
        Report { t_ms: self.start.elapsed().as_millis(), ..report }
    }

    /// Returns groups with similar names in the same store.
    pub(super) async fn similar(&mut self) -> Vec<GroupName> {
        let tags = match &mut self.source {
            Source::Redis(redis) => redis.some_tags().await,
            Source::Postgres(postgres) => postgres.some_tags().await,
        };
        similar(self.analyzer.config.group(), &tags)
    }
}

/// A store and its cached connection.
#[derive(Debug)]
pub(super) enum Source {
    Redis(Box<RedisSource>),
    Postgres(PostgresSource),
}

impl Source {
    pub(super) fn new(store: Store) -> Self {
        match store {
            Store::Redis(client) => Self::Redis(Box::new(RedisSource::new(client))),
            Store::Postgres(database) => Self::Postgres(PostgresSource::new(database)),
        }
    }

    pub(super) async fn snapshot(&mut self, analyzer: &mut Analyzer) -> Report {
        let group = analyzer.config.group();
        let mut report = Report {
            prefix: group.prefix().to_owned(),
            group: group.name().to_owned(),
            ..Report::default()
        };
        analyzer.is_silence_exact = matches!(self, Self::Postgres(_));
        match self {
            Self::Redis(redis) => {
                redis.snapshot(analyzer, &mut report).await;
                report.findings.iter_mut().for_each(advise_on_certificate);
            }
            Self::Postgres(postgres) => postgres.snapshot(analyzer, &mut report).await,
        }
        analyzer.conclude(&mut report);
        report
    }

    /// Returns the tags (prefix and name) of all groups in the store.
    ///
    /// The caller will go on to take a snapshot of each group, so this call also stops later
    /// snapshots from repeating the checks that read the whole store. On Redis, they skip the scan
    /// for counters. On PostgreSQL, they share one trial request.
    pub(super) async fn all_tags(&mut self) -> Result<Vec<String>, Finding> {
        match self {
            Self::Redis(redis) => redis.all_tags().await.map_err(|mut finding| {
                advise_on_certificate(&mut finding);
                finding
            }),
            Self::Postgres(postgres) => postgres.all_tags().await,
        }
    }
}

/// If the finding reports an error in a TLS certificate or file, replaces its general remedy for an
/// unreachable Redis with one for that error.
fn advise_on_certificate(finding: &mut Finding) {
    if let Some(remedy) = certificate_remedy(&finding.problem) {
        remedy.clone_into(&mut finding.remedy);
    }
}
