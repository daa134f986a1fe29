//! Leases with a fault.

use futures_lite::future::yield_now;
use n_and_i::partitions::{Answer, Era, Request, Says, ViewReply, ViewRequest};
use n_and_i::{Config, Group, LeaseStore, RegistrationError, ServerTime};

use super::fault::Fault;
use super::registry::Broken;

impl LeaseStore for Broken {
    const KIND: &'static str = "broken";

    async fn execute(
        &self,
        group: &Group,
        mut request: Request,
    ) -> Result<Answer, RegistrationError> {
        let group = self.confused(group);
        let tag = group.tag().to_owned();
        self.mishear(&tag, &mut request);
        if self.fault == Fault::KeepsLock {
            self.lock(&tag).await;
        }
        let has_other_terms = request.terms.is_some_and(|terms| terms != group.terms().into());
        if self.fault == Fault::FailsOtherTerms && has_other_terms {
            return Err(RegistrationError::NotExecuted("other terms".into()));
        }
        let mut answer = self.inner.execute(&group, request.clone()).await?;
        let has_pairs = matches!(answer, Answer::Occupied { terms, .. } if terms.partitions == 0);
        if self.fault == Fault::TableIgnoresPairs && has_pairs {
            let beside = Config::new("beside", group.interval()).unwrap();
            let beside = beside.with_partitions(group.partitions().unwrap()).unwrap();
            answer = self.inner.execute(beside.group(), request).await?;
        }
        self.shared().locked.remove(&tag);
        if let (Fault::Racy, Answer::Renewed(renewed)) = (self.fault, &mut answer) {
            // Concurrent requests read the same value.
            let number = *self.shared().racing_leases.entry(tag.clone()).or_insert(renewed.number);
            yield_now().await;
            self.shared().racing_leases.remove(&tag);
            renewed.number = number;
        }
        self.misspeak(&tag, &mut answer);
        Ok(answer)
    }

    async fn execute_view(
        &self,
        group: &Group,
        request: ViewRequest,
    ) -> Result<ViewReply, RegistrationError> {
        if self.fault != Fault::HidesPairs {
            return Err(RegistrationError::NoView { registry: Self::KIND });
        }
        let reply = self.inner.execute_view(group, request).await?;
        Ok(if reply == ViewReply::Pairs { ViewReply::NoGroup } else { reply })
    }
}

impl Broken {
    /// Applies the fault to a request.
    fn mishear(&self, tag: &str, request: &mut Request) {
        let mut shared = self.shared();
        match self.fault {
            Fault::TakesOldRequests => {
                shared.requests += 1;
                request.number = shared.requests;
            }
            Fault::KeepsEra => {
                let known = shared.answers.get(tag).copied().unwrap_or_default();
                request.over = Some(request.over).filter(|over| *over <= known + 1).unwrap_or(0);
            }
            Fault::FreesEarly if request.over > 1 => request.over += 1,
            Fault::KeepsReturned => request.returns = "".parse().unwrap(),
            Fault::ForgetsClaims if request.says == Says::Claims => request.says = Says::Stays,
            Fault::ForgetsQueue if request.says == Says::StandsBy => request.says = Says::Stays,
            Fault::ForgetsReportedToken => {
                shared.tokens.insert(tag.to_owned(), request.token);
                request.token = 0;
            }
            Fault::DropsTerms => request.terms = None,
            Fault::WithholdsAfterLeave
                if request.says == Says::Leaves && tag.contains("-workers-") =>
            {
                shared.left.insert(tag.to_owned());
            }
            Fault::RefusesForEver => request.silent = None,
            _ => {}
        }
    }

    /// Applies the fault to a reply.
    fn misspeak(&self, tag: &str, answer: &mut Answer) {
        match answer {
            Answer::NewEra { era, .. } if self.fault == Fault::Milliseconds => {
                *era = Era { at: ServerTime::from_micros(era.at.as_micros() / 1_000), ..*era };
            }
            Answer::Renewed(renewed) => {
                let mut shared = self.shared();
                shared.answers.insert(tag.to_owned(), renewed.number);
                let Some(granted) = &mut renewed.has else { return };
                if self.fault == Fault::SameToken {
                    granted.token = *shared.tokens.entry(tag.to_owned()).or_insert(granted.token);
                }
                if self.fault == Fault::ForgetsReportedToken {
                    granted.token = granted.token.max(shared.tokens[tag] + 1);
                }
                if shared.left.contains(tag) && renewed.members > 2 {
                    granted.partitions =
                        granted.partitions.difference(&granted.partitions.highest(1));
                }
                if self.fault == Fault::GivesTwice && !granted.partitions.is_empty() {
                    granted.partitions = granted.partitions.union(&"0".parse().unwrap());
                }
            }
            _ => {}
        }
    }
}
