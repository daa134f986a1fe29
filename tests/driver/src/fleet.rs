//! A settled group that runs a [`Workload`].

use std::time::Duration;

use n_and_i::Registry;
use n_and_i::partitions::{View, ViewReply, ViewRequest};
use n_and_i_test_support::paused::{join, partitions, pass};
use n_and_i_test_support::{Link, Log, Workload, partition_counts};
use n_and_i_tokio::{Config, Handle, Partitions};
use tracing::subscriber::DefaultGuard;

use crate::spawn::spawn_boxed;

pub(crate) struct Fleet {
    pub(crate) workload: Workload,
    pub(crate) workers: Vec<Handle>,
    pub(crate) log: Log,
    _logging: DefaultGuard,
}

impl Fleet {
    pub(crate) async fn of_three(
        registry: impl Registry + Clone,
        config: Config<Partitions>,
    ) -> Self {
        Self::start(registry, vec![config; 3]).await
    }

    pub(crate) async fn start(
        registry: impl Registry + Clone,
        configs: Vec<Config<Partitions>>,
    ) -> Self {
        Self::start_with_load_unit(registry, configs, 1.0).await
    }

    pub(crate) async fn start_with_load_unit(
        registry: impl Registry + Clone,
        configs: Vec<Config<Partitions>>,
        unit: f64,
    ) -> Self {
        let (workload, log) = (Workload::new(Duration::from_secs(1), unit), Log::default());
        let logging = tracing::subscriber::set_default(log.clone());
        let mut workers = Vec::new();
        for (index, config) in configs.into_iter().enumerate() {
            let peers = join(registry.clone(), config);
            workers.push(peers.handle());
            spawn_boxed(workload.clone().run(index, peers));
            pass(0.3).await;
        }
        pass(180.0).await;
        workload.take_moves();
        Self { workload, workers, log, _logging: logging }
    }

    pub(crate) async fn counts_after_seconds(&self, seconds: f64) -> Vec<usize> {
        pass(seconds).await;
        partition_counts(&self.workers)
    }

    pub(crate) fn has_logged(&self, message: &str, reason: &str) -> bool {
        self.log
            .events()
            .iter()
            .any(|event| event.message == message && event.fields["reason"] == reason)
    }

    pub(crate) fn warnings(&self) -> Vec<String> {
        let events = self.log.events().into_iter();
        events
            .filter(|event| event.level <= tracing::Level::WARN)
            .map(|event| event.message)
            .collect()
    }
}

pub(crate) async fn read_view(registry: &Link) -> View {
    match registry.view(partitions(12).group(), ViewRequest::Read).await {
        Ok(ViewReply::View(view)) => View::clone(&view),
        other => panic!("{other:?}"),
    }
}
