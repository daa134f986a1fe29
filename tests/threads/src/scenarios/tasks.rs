//! Requests reload the keys of `run_tasks`.

use std::rc::Rc;

use n_and_i::{BoxError, Owner, Task, TaskSource};
use shuttle::future::spawn_local as spawn;

use crate::clock::{TICK, ticks, up_to};
use crate::group::{churn, facts, if_retained, job, partitions, record_task, with_requests};
use crate::search::{expect, search};

#[test]
fn an_owner_loads_every_key_that_it_is_asked_for() {
    search(100, tasks);
}

async fn tasks() {
    churn(partitions, async |worker, peers| {
        let source = TaskSource::new(async |keys: Vec<i32>| {
            for &key in &keys {
                facts(key, |facts| facts.loads += 1);
            }
            up_to(1).await;
            Ok::<_, BoxError>(keys.into_iter().map(|key| (key, ())))
        });
        let handle = peers.handle();
        let reloader = source.reloader();
        let work = spawn(peers.run_tasks(source, async move |task: Task<i32>| {
            let task = Rc::new(task);
            let weak = Rc::downgrade(&task);
            record_task(worker, *task.key(), move || {
                weak.upgrade().is_some_and(|task| task.is_live())
            });
            while task.is_live() {
                job(worker, *task.key()).await;
                task.pause(TICK * 3).await;
            }
            Ok::<_, BoxError>(())
        }));
        let request = async move |key: i32| {
            let Ok(Owner::Local(_permit)) = handle.owner_of(&key).await else { return };
            let loads = facts(key, |facts| facts.loads);
            let reload = async { reloader.reload_key(&key).await.is_ok() };
            if_retained(worker, key, "`reload_key` finds a running task", reload).await;
            // Just after a grant, `reload_key` may fail because the partition's runner has not
            // started. Its first load must then make up for that.
            ticks(2).await;
            if handle.status().partitions.contains(&key) {
                expect(facts(key, |facts| facts.loads > loads), "a load follows `reload_key`");
            }
        };
        with_requests(work, request).await;
    })
    .await;
}
