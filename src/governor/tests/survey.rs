//! Tests of when the sizes of a tier count as steady.

mod world;

use governor::survey::{SizeReport, SizeSurvey, SurveyReason};
use sharding::sizes::StorageSize;
use world::World;

/// Whether the tier is steady after each survey, given the bytes that each one finds.
fn steadiness(surveys: &[(SurveyReason, u64)]) -> Vec<bool> {
    let state = World::with_table("0", 1, 12).unwrap().state;
    let replicaset = state.topology.replicasets.values().next().unwrap();
    let mut survey = SizeSurvey::default();
    let take = |&(occasion, memory)| {
        let report = SizeReport { readings: vec![(0, StorageSize { memory, disk: 0 }, None)], ..SizeReport::default() };
        survey.record(&state, occasion, [(replicaset.name.clone(), report)]);
        survey.tiers[&replicaset.tier].is_steady
    };
    surveys.iter().map(take).collect()
}

#[test]
fn frequent_on_demand_size_reports_do_not_hide_a_bulk_load() {
    use SurveyReason::{OnDemand, Periodic};
    let surveys =
        [(Periodic, 1000), (OnDemand, 1010), (OnDemand, 1020), (OnDemand, 1030), (Periodic, 1040), (Periodic, 1045)];
    assert_eq!(steadiness(&surveys), [false, false, false, false, false, true]);
}

#[test]
fn an_on_demand_size_report_detects_a_bulk_load_before_the_periodic_one() {
    use SurveyReason::{OnDemand, Periodic};
    let surveys = [(Periodic, 1000), (Periodic, 1000), (OnDemand, 1010), (OnDemand, 2000)];
    assert_eq!(steadiness(&surveys), [false, true, true, false]);
}
