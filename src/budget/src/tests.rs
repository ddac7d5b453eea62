//! Tests of the budget, with allocations that are only counted.

use super::*;
use std::time::Duration;

fn ample() -> Budget {
    let deadline = Instant::now() + Duration::from_secs(3_600);
    Budget { stop: StopFlag::default(), deadline, memory_bytes_max: usize::MAX }
}

fn pass_checkpoints() {
    (0..CHECKPOINTS_PER_CLOCK_READ).for_each(|_| checkpoint());
}

#[test]
fn a_checkpoint_unwinds_only_where_it_is_caught() {
    let budget = ample();
    assert_eq!(budget.run(pass_checkpoints), Ok(()));
    budget.stop.set();
    assert_eq!(budget.run(|| catch_panic(checkpoint).is_ok()), Err(Exceeded::Cancelled));
    budget.enter(checkpoint);
    assert_eq!(budget.enter(check), Err(Exceeded::Cancelled));
    assert_eq!(check(), Ok(()));
}

#[test]
fn an_inner_budget_cannot_extend_the_outer_one() {
    let overdue = Budget { deadline: Instant::now(), ..ample() };
    assert_eq!(overdue.run(|| ample().enter(pass_checkpoints)), Err(Exceeded::Timeout));
    assert_eq!(overdue.enter(|| Meter::default().add(STEPS_PER_CHECK)), Err(Exceeded::Timeout));
}

#[test]
fn memory_counts_from_the_start_of_the_step_until_it_is_freed() {
    count_allocation(1 << 40);
    Budget { memory_bytes_max: 1 << 30, ..ample() }.enter(|| {
        count_allocation(1 << 30);
        assert_eq!(check(), Ok(()));
        assert_eq!(ample().enter(|| check_room(1 << 29)), Err(Exceeded::Memory));
        count_allocation(-(1 << 29));
        assert_eq!(check_room(1 << 29), Ok(()));
    });
}

#[test]
fn a_work_limit_counts_steps_and_bytes_until_its_step_ends() {
    with_work_limit(4 << 20, || {
        assert_eq!(Meter::default().add(1 << 19), Ok(()));
        assert_eq!(check_room(1 << 19), Ok(()));
        assert_eq!(charge(1), Err(Exceeded::Work));
    });
    assert_eq!(charge(usize::MAX), Ok(()));
}
