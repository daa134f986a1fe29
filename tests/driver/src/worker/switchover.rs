//! How soon work resumes when an empty server replaces one that was away for long.

use n_and_i_test_support::Server;
use n_and_i_test_support::paused::{join, partitions, pass};

#[tokio::test(start_paused = true)]
async fn a_lone_worker_resumes_within_three_intervals_after_failover_to_an_empty_server() {
    for phase in 0..20 {
        let link = Server::new().link();
        let mut peers = join(link.clone(), partitions(12));
        let worker = peers.handle();
        tokio::spawn(async move { while peers.next().await.is_some() {} });
        pass(15.0).await;
        assert_eq!(worker.status().partitions.len(), 12);

        link.cut_for(15.0 + f64::from(phase) / 4.0).await;
        assert_eq!(worker.status().partitions.len(), 0);
        link.server().restart();
        pass(15.0).await;
        assert_eq!(worker.status().partitions.len(), 12, "phase {phase}");
        worker.stop();
    }
}
