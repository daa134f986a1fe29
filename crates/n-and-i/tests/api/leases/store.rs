//! A user's own store for partitions.

use std::sync::{Arc, Mutex};

use n_and_i::partitions::{Answer, Request, Says, Table, ViewReply, ViewRequest};
use n_and_i::{Group, LeaseStore, RegistrationError, WorkerId, discover, wire};
use n_and_i_test_support::manual::{Driver, INTERVAL, Time, change};
use n_and_i_test_support::{Log, Server};

use super::partitioned;

struct OneTable {
    table: Mutex<Option<Table>>,
    /// For its clock only.
    server: Server,
}

impl OneTable {
    fn on(time: &Time) -> Self {
        Self { table: Mutex::default(), server: Server::on(time.clone()) }
    }
}

impl LeaseStore for OneTable {
    const KIND: &'static str = "one-table";

    fn execute(
        &self,
        group: &Group,
        request: Request,
    ) -> impl Future<Output = Result<Answer, RegistrationError>> + Send {
        let (mut table, terms) = (self.table.lock().unwrap(), group.terms().into());
        std::future::ready(Ok(Table::answer(
            &mut table,
            terms,
            &request,
            self.server.time(),
            Some(0),
        )))
    }

    async fn execute_view(
        &self,
        _: &Group,
        _: ViewRequest,
    ) -> Result<ViewReply, RegistrationError> {
        Err(RegistrationError::NoView { registry: Self::KIND })
    }
}

#[test]
fn a_shared_store_passes_the_partitions_of_a_crashed_worker_to_its_successor() {
    let time = Time::default();
    let store = Arc::new(OneTable::on(&time));
    let [first, second] = [(); 2].map(|()| {
        let (mut peers, driver) = discover(Arc::clone(&store), time.clone(), partitioned(4));
        let mut driver = Driver::of(&time, driver);
        driver.run(5 * INTERVAL);
        let lease = change(&mut peers).lease().unwrap();
        assert_eq!(lease.partitions(), [0, 1, 2, 3]);
        lease
    });
    assert!(!first.may_finish() && first.token() < second.token());
}

#[test]
fn load_balancing_warns_that_it_shares_by_count_on_a_store_without_plans() {
    let (time, log) = (Time::default(), Log::default());
    let _logging = tracing::subscriber::set_default(log.clone());
    let config = partitioned(4).with_load_balancing();
    let (_peers, driver) = discover(OneTable::on(&time), time.clone(), config);
    Driver::of(&time, driver).run(5 * INTERVAL);
    let event = log.find("shares by count").unwrap();
    assert_eq!((event.level, &*event.fields["reason"]), (tracing::Level::WARN, "no_view"));
}

/// The fast path of a store would ignore the partitions, and grant others instead.
#[test]
fn a_renewal_that_asks_for_its_previous_partitions_is_not_plain() {
    let mut request = Request::new(WorkerId::from_u128(1), Says::Stays);
    request.revision = 1;
    assert!(wire::is_plain_renewal(&request));
    request.had = "3".parse().unwrap();
    assert!(!wire::is_plain_renewal(&request));
}
