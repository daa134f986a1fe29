//! Carries out the steps of a history, and holds each to its bound.

use super::Outcome;
use super::bounds::allowed_wait;
use super::deployment::Deployment;
use super::history::{FAST, History, Pace, Release, Step};

/// Plays the history on a runtime of its own, so that no worker outlives it.
pub(super) fn play(history: &History) -> Outcome {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let mut operator = Operator { deployment: Deployment::new(history.is_rename), replicas: 0 };
        operator.begin(history.first, history.replicas).await?;
        operator.deployment.settle().await?;
        operator.deployment.waits.take_longest();
        for (index, &step) in history.steps.iter().enumerate() {
            operator.check(step).await.map_err(|failure| format!("step {index}: {failure}"))?;
        }
        Ok(())
    })
}

struct Operator {
    deployment: Deployment,
    /// Each stalled rollout adds one worker beyond this number.
    replicas: usize,
}

impl Operator {
    /// Starts the first release. If it moves, it replaces a group in the other place, because a
    /// worker that finds no old group waits for ever.
    async fn begin(&mut self, first: Release, replicas: usize) -> Outcome {
        if !first.is_moving {
            return self.scale(first, replicas).await;
        }
        self.scale(Release { is_moving: false, ..first.moved() }, replicas).await?;
        self.deployment.settle().await?;
        self.deploy(first, FAST).await
    }

    async fn check(&mut self, step: Step) -> Outcome {
        let allowed = allowed_wait(&self.deployment, step);
        self.take(step).await?;
        self.deployment.settle().await?;
        let longest = self.deployment.waits.take_longest();
        println!("  waited {longest:.1} s of {allowed:.1} s");
        if longest > allowed {
            return Err(format!("a task waits {longest:.1} s instead of {allowed:.1} s"));
        }
        Ok(())
    }

    async fn take(&mut self, step: Step) -> Outcome {
        let deployment = &mut self.deployment;
        let oldest = deployment.running[0].release;
        match step {
            Step::Uptime => deployment.pass(900).await?,
            Step::Deploy(release, pace) => self.deploy(release, pace).await?,
            Step::Scale(replicas) => self.scale(oldest, replicas).await?,
            Step::Loss if self.replicas > 1 => {
                deployment.kill_oldest();
                self.replicas -= 1;
            }
            Step::Crash | Step::Loss => {
                deployment.kill_oldest();
                deployment.pass(1).await?;
                deployment.add(oldest).await?;
                // A restarted worker keeps its position in the next rollout.
                deployment.running.rotate_right(1);
            }
            Step::Drain => {
                deployment.add(oldest).await?;
                let worker = deployment.running.remove(0);
                worker.handle.force_drain().unwrap();
                deployment.drained.push(worker);
            }
        }
        Ok(())
    }

    async fn scale(&mut self, release: Release, replicas: usize) -> Outcome {
        self.deployment.shrink_to(replicas);
        for _ in self.replicas..replicas {
            self.deployment.add(release).await?;
        }
        self.replicas = replicas;
        Ok(())
    }

    async fn deploy(&mut self, release: Release, pace: Pace) -> Outcome {
        let deployment = &mut self.deployment;
        // reconfiguring.md: "Stop a drained worker first".
        if release.has_pairs() {
            let drained = std::mem::take(&mut deployment.drained);
            deployment.stop(drained);
        }
        let (batch, min_ready_seconds) = match pace {
            Pace::Stalled => return deployment.add(release).await,
            Pace::NewFirst(seconds) => (1, seconds),
            Pace::OldFirst => (1, 3),
            Pace::Together => (self.replicas, 3),
        };
        let stalled = deployment.running.split_off(self.replicas);
        deployment.stop(stalled);
        for _ in 0..self.replicas / batch {
            if pace == Pace::OldFirst {
                deployment.shrink_to(self.replicas - 1);
                deployment.await_exits().await?;
                deployment.pass(1).await?;
            }
            for _ in 0..batch {
                deployment.add(release).await?;
            }
            deployment.pass(min_ready_seconds).await?;
            deployment.shrink_to(self.replicas);
        }
        Ok(())
    }
}
