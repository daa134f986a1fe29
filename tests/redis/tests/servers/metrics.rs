//! Metrics as Prometheus would scrape them, while the server goes away and comes back.

use std::collections::BTreeMap;
use std::time::Duration;

use metrics::with_local_recorder;
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use n_and_i::Config;
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{Fault, Group, RedisServer, Server, eventually_async, paused};

const INTERVAL: Duration = Duration::from_millis(300);

/// Returns an exporter with buckets, so that it renders histograms as such. `recommended_naming`
/// selects between its two naming conventions.
fn exporter(recommended_naming: bool) -> PrometheusBuilder {
    let seconds = Matcher::Suffix("_seconds".to_owned());
    PrometheusBuilder::new()
        .with_recommended_naming(recommended_naming)
        .set_buckets_for_metric(seconds, &[0.001, 0.01, 0.1, 1.0])
        .unwrap()
}

/// One scrape: of each series its name, its labels and its value.
struct Page(Vec<(String, BTreeMap<String, String>, f64)>);

impl Page {
    fn of(handle: &PrometheusHandle) -> Self {
        let text = handle.render();
        let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        let series = lines.map(|line| {
            let (series, value) = line.rsplit_once(' ').expect("a value");
            let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
            let labels =
                labels.strip_suffix('}').expect("the end of the labels").split_terminator(',');
            let labels = labels.map(|label| {
                let (name, value) = label.split_once('=').expect("a label with a value");
                (name.to_owned(), value.trim_matches('"').to_owned())
            });
            (name.to_owned(), labels.collect(), value.parse().expect("a number"))
        });
        Self(series.collect())
    }

    /// Returns the values of this metric, keyed by its one label other than `group`. The key is
    /// empty if there is no such label.
    fn values(&self, name: &str) -> BTreeMap<String, f64> {
        let mut values = BTreeMap::new();
        for series @ (_, labels, value) in self.0.iter().filter(|series| series.0 == name) {
            assert_eq!(labels["group"], "metrics", "{series:?}");
            let mut other = labels.iter().filter(|(label, _)| *label != "group");
            let label = other.next().map_or(String::new(), |(_, value)| value.clone());
            assert_eq!(other.next(), None, "{series:?}");
            values.insert(label, *value);
        }
        values
    }

    fn value(&self, name: &str) -> f64 {
        self.labelled(name, "")
    }

    fn labelled(&self, name: &str, label: &str) -> f64 {
        let values = self.values(name);
        *values.get(label).unwrap_or_else(|| panic!("no {name} of {label:?}: {values:?}"))
    }

    /// Returns a histogram's sample count, and asserts that its buckets are consistent with it.
    fn samples(&self, name: &str) -> f64 {
        let buckets = self.values(&format!("{name}_bucket")).into_iter();
        let mut buckets: Vec<(f64, f64)> = buckets
            .map(|(less_than, count)| (less_than.parse().expect("a bound"), count))
            .collect();
        buckets.sort_by(|a, b| a.0.total_cmp(&b.0));
        assert!(buckets.is_sorted_by(|a, b| a.0 < b.0 && a.1 <= b.1), "{buckets:?}");
        let (bound, last) = *buckets.last().expect("a bucket");
        assert_eq!((buckets.len(), bound), (5, f64::INFINITY), "{buckets:?}");
        let count = self.value(&format!("{name}_count"));
        assert!(is(last, count), "{buckets:?}, {count} in all");
        count
    }
}

/// Compares two floats exactly, which is safe for the short numbers in these tests.
fn is(found: f64, expected: f64) -> bool {
    found.total_cmp(&expected).is_eq()
}

#[tokio::test]
async fn scraped_metrics_follow_an_outage_and_the_recovery() {
    let mut server = RedisServer::start();
    let recommended_naming = false;
    let recorder = exporter(recommended_naming).build_recorder();
    let handle = recorder.handle();
    let registry = RedisRegistry::from_client(server.client());
    let config = Config::new("metrics", INTERVAL).unwrap().with_gap(0.4).unwrap();
    let mut group = Group::new();
    for _ in 0..2 {
        with_local_recorder(&recorder, || group.join(registry.clone(), &config));
    }
    group.settled().await;
    let all_own = || {
        let page = Page::of(&handle);
        let all = is(page.value("n_and_i_owned_ratio"), 1.0);
        (all && is(page.value("n_and_i_owning"), 2.0)).then_some(page)
    };
    let page = eventually_async("both own, as scraped", all_own).await;
    assert!(is(page.value("n_and_i_workers"), 2.0));
    assert!(is(page.value("n_and_i_interval_seconds"), 0.3));
    assert!(is(page.value("n_and_i_gap_seconds"), 0.12));
    let renewed = || {
        let page = Page::of(&handle);
        let renewed = page.samples("n_and_i_lease_remaining_seconds") >= 4.0;
        let all_own = is(page.value("n_and_i_owning"), 2.0);
        (renewed && all_own && is(page.value("n_and_i_group_size"), 2.0)).then_some(page)
    };
    let page = eventually_async("leases are renewed", renewed).await;
    let counted = page.labelled("n_and_i_registrations_total", "counted");
    let round_trips = "n_and_i_registration_round_trip_seconds";
    assert!(page.samples(round_trips) >= 6.0 && counted >= 6.0);
    let seconds = page.value(&format!("{round_trips}_sum"));
    assert!(seconds > 0.0, "{seconds} s");
    let granted = page.labelled("n_and_i_changes_total", "granted");
    assert!(granted >= 2.0, "{granted}");

    server.kill();
    let failed = || {
        let page = Page::of(&handle);
        let refused = page.labelled("n_and_i_registrations_total", "not-executed") >= 4.0;
        let idle = is(page.value("n_and_i_owning"), 0.0);
        (refused && idle && is(page.value("n_and_i_group_size"), 0.0)).then_some(page)
    };
    let page = eventually_async("registrations fail and leases expire", failed).await;
    // After a stall, a lease may have ended for another reason just before the outage.
    let mut losses = page.values("n_and_i_changes_total");
    losses.retain(|reason, _| !["starting", "granted"].contains(&reason.as_str()));
    assert!(losses.values().sum::<f64>() >= 2.0, "{losses:?}");
    assert!(is(page.value("n_and_i_owned_ratio"), 0.0));
    assert!(is(page.value("n_and_i_workers"), 2.0), "they go on trying");
    for worker in group.workers() {
        group.idle(worker).await;
    }

    server.restart();
    let page = eventually_async("both own again, as scraped", all_own).await;
    assert!(page.labelled("n_and_i_changes_total", "granted") >= granted + 2.0);

    let workers = group.workers();
    group.leave(workers[0]).await;
    group.crash(workers[1]).await;
    let gone = || is(Page::of(&handle).value("n_and_i_workers"), 0.0).then_some(());
    eventually_async("none is left", gone).await;
    let page = Page::of(&handle);
    assert!(is(page.value("n_and_i_owning"), 0.0) && page.value("n_and_i_index").is_nan());
    let stops = page.values("n_and_i_stops_total");
    assert!(is(stops["stopped"], 1.0) && is(stops["dropped"], 1.0), "{stops:?}");
    group.check();
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_expires_while_requests_hang_is_counted_once_in_the_metrics() {
    let recommended_naming = false;
    let recorder = exporter(recommended_naming).build_recorder();
    let link = Server::new().link();
    let _peers =
        with_local_recorder(&recorder, || paused::join(link.clone(), paused::pairs("metrics")));
    paused::pass(30.0).await;
    link.plan([Fault::Hang, Fault::Hang]);
    paused::pass(30.0).await;
    assert!(is(Page::of(&recorder.handle()).labelled("n_and_i_changes_total", "expired"), 1.0));
}

#[tokio::test]
async fn metric_names_follow_the_prometheus_conventions() {
    let pages = [false, true].map(|recommended_naming| {
        let recorder = exporter(recommended_naming).build_recorder();
        let config = Config::new("metrics", INTERVAL).unwrap();
        let registry = n_and_i::MemoryRegistry::new();
        let _peers = with_local_recorder(&recorder, || n_and_i_tokio::discover(registry, config));
        recorder.handle().render()
    });
    let mut types = BTreeMap::new();
    for line in pages[0].lines() {
        if let Some((name, kind)) =
            line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' '))
        {
            assert!(types.insert(name.to_owned(), kind.to_owned()).is_none(), "{name} twice");
            assert!(pages[0].contains(&format!("# HELP {name} ")), "no help for {name}");
        }
    }
    for (name, kind) in &types {
        let plain = name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
        assert!(plain && name.starts_with("n_and_i_"), "{name}");
        assert_eq!(name.ends_with("_total"), kind == "counter", "{name} is a {kind}");
        // Suffixes that belong to the parts of a histogram.
        let reserved = ["_count", "_sum", "_bucket", "_created", "_info"];
        assert!(!reserved.iter().any(|suffix| name.ends_with(suffix)), "{name}");
    }
    assert_eq!(types.values().filter(|kind| *kind == "histogram").count(), 2, "{types:?}");
    // Recommended naming adds missing units and `_total`. Equal pages show that none is missing.
    let sorted = |page: &str| {
        let mut lines: Vec<_> = page.lines().map(ToOwned::to_owned).collect();
        lines.sort();
        lines
    };
    assert_eq!(sorted(&pages[0]), sorted(&pages[1]));
}
