//! The search with clients and proxies that resend requests.

use super::case::{Case, Family, NEVER, Plan, Resend, START, ServerFault, Shape, turn};
use super::genes::Genes;
use super::rollbacks::{BOUNDARY, MOMENT, Rollback, up_to};
use super::rules::Rules;
use super::{assert_caught, assert_no_overlap};

/// Lets about half of the workers' clients resend every request for a while, near a fault.
pub(super) fn with_resends(mut case: Case, genes: &mut Genes) -> Case {
    let times: Vec<f64> = case.faults.iter().map(|&(at, _)| at).filter(|&at| at > START).collect();
    for plan in &mut case.workers {
        let from = genes.pick(&times) - up_to(&[0.1, 1.0, 2.0], genes);
        let resend = Resend {
            during: (from, from + up_to(&[1.0, 4.0], genes)),
            delay: up_to(&[plan.gap, 1.0, 3.0], genes),
            answers_second: genes.pick(&[true, true, false]),
        };
        plan.resend = genes.pick(&[Some(resend), None]);
    }
    case
}

/// Returns a case in which the request that has opened an interval arrives again after data loss.
///
/// The other members get their indices between the two copies, and newcomers get the same indices
/// after the second. The members renew once more, and are then cut off.
fn resent_after_loss(gap: f64, genes: &mut Genes) -> Case {
    use ServerFault::{Failover, Flush, LoseOpenCounter, StopReplication, ToggleId};

    let members = 2 + genes.below(3);
    let opens = BOUNDARY + turn(0, members, gap);
    let last_turn = turn(members - 1, members, gap);
    let lost_at = genes.between(opens + MOMENT, BOUNDARY + last_turn + gap / 2.0);
    let resent_at = lost_at + MOMENT + up_to(&[gap / 8.0], genes);
    let replicated = opens - up_to(&[gap, 1.0], genes);
    let loss = genes.pick(&[Flush, LoseOpenCounter, Failover(replicated)]);
    let mut faults = vec![(replicated, StopReplication), (lost_at, loss)];
    if genes.below(4) == 0 {
        faults.push((0.0, ToggleId));
    }

    let mut workers = Vec::new();
    for index in 0..members {
        let mut member = Plan::starting_at(START + turn(index, members, gap), gap);
        let cut_off = BOUNDARY + 1.0 + last_turn + up_to(&[gap, 1.0], genes);
        let joins = resent_at + MOMENT + up_to(&[gap / 4.0], genes);
        if index == 0 {
            member.resend = Some(Resend {
                during: (BOUNDARY, opens + MOMENT),
                delay: resent_at - opens,
                answers_second: true,
            });
        } else {
            member.outage = (cut_off, NEVER);
            workers.push(Plan::starting_at(joins, gap));
        }
        workers.push(member);
    }
    Case { workers, faults, jitter: 0, ends: BOUNDARY + 6.0 }
}

#[test]
fn no_task_has_two_owners_if_a_request_is_resent_after_data_loss() {
    assert_no_overlap(resent_after_loss);
}

#[test]
fn the_stamp_of_a_resent_request_gives_two_owners() {
    assert_caught(Rules::WithoutTimeInStamps, resent_after_loss);
}

#[test]
fn no_task_has_two_owners_if_resent_requests_meet_a_step_hand_offs_and_data_loss() {
    let family = Family::new(Shape::Any).with_hand_offs().with_data_loss();
    assert_no_overlap(|gap, genes| with_resends(Case::new(family, gap, genes), genes));
}

#[test]
fn no_task_has_two_owners_if_resent_requests_meet_hidden_rollbacks() {
    for rollback in Rollback::ALL {
        assert_no_overlap(|gap, genes| with_resends(rollback.case(gap, genes), genes));
    }
}
