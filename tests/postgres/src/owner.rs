//! A worker whose requests a test sends one by one. Its lease outlasts any test.

use std::time::Duration;

use n_and_i::partitions::{Answer, PartitionSet, Renewed, Request, Says};
use n_and_i::{Config, Group, LeaseStore as _, RegistrationError, WorkerId};
use n_and_i_postgres::PostgresRegistry;
use sqlx::PgPool;

pub(crate) fn group(prefix: &str, name: &str) -> Group {
    let config = Config::new(name, Duration::from_secs(1000)).unwrap().with_prefix(prefix).unwrap();
    config.with_partitions(5).unwrap().group().clone()
}

/// A hand-driven worker that owns all partitions of the group `x`.
#[derive(Clone)]
pub(crate) struct Owner {
    pub(crate) registry: PostgresRegistry,
    pub(crate) request: Request,
}

impl Owner {
    pub(crate) async fn start(pool: &PgPool) -> Self {
        let registry = PostgresRegistry::connect(pool).await.unwrap();
        let mut request = Request::new(WorkerId::from_u128(1), Says::Stays);
        let first = registry.execute(&group("", "x"), request.clone()).await.unwrap();
        let Answer::NewEra { era, .. } = first else { panic!("{first:?}") };
        (request.era, request.over) = (Some(era), 1);
        let mut owner = Self { registry, request };
        assert_eq!(owner.renew().await.has.unwrap().partitions.len(), 5);
        owner
    }

    pub(crate) async fn send(&mut self) -> Result<Answer, RegistrationError> {
        self.request.number += 1;
        self.registry.execute(&group("", "x"), self.request.clone()).await
    }

    pub(crate) async fn renew(&mut self) -> Renewed {
        let answer = self.send().await.unwrap();
        let Answer::Renewed(renewed) = answer else { panic!("{answer:?}") };
        self.request.revision = renewed.revision;
        renewed
    }

    /// Asserts that the next request renews the lease, with the same partitions.
    pub(crate) async fn assert_renews(&mut self) {
        assert_eq!(self.renew().await.has, None);
    }

    /// Asserts that the next request reveals data loss, and that the one after it gets all
    /// partitions back.
    pub(crate) async fn assert_reclaims(&mut self) {
        self.assert_learns_of_data_loss().await;
        self.assert_claims().await;
    }

    /// Asserts that the next request reveals data loss, and prepares to claim all partitions.
    pub(crate) async fn assert_learns_of_data_loss(&mut self) {
        let answer = self.send().await.unwrap();
        let Answer::NewEra { era, .. } = answer else { panic!("{answer:?}") };
        self.request.era = Some(era);
        self.request.revision = 0;
        self.request.over = 0;
        self.request.says = Says::Claims;
        self.request.had = PartitionSet::all(5);
    }

    /// Asserts that the next request gets the claimed partitions back.
    pub(crate) async fn assert_claims(&mut self) {
        assert_eq!(self.renew().await.has.unwrap().partitions, self.request.had);

        self.request.says = Says::Stays;
        self.request.had = PartitionSet::new();
        self.assert_renews().await;
    }
}
