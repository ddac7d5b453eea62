//! Tests of when the sizes of a tier count as steady.

mod world;

use governor::survey::{Census, Occasion, Survey};
use sharding::sizes::Size;
use world::World;

/// Whether the tier is steady after each survey, given the bytes that each one finds.
fn steadiness(surveys: &[(Occasion, u64)]) -> Vec<bool> {
    let state = World::founded("0", 1, 12).unwrap().state;
    let replicaset = state.topology.replicasets.values().next().unwrap();
    let mut survey = Survey::default();
    let take = |&(occasion, memory)| {
        let census = Census { readings: vec![(0, Size { memory, disk: 0 }, None)], ..Census::default() };
        survey.take(&state, occasion, [(replicaset.name.clone(), census)]);
        survey.tiers[&replicaset.tier].is_steady
    };
    surveys.iter().map(take).collect()
}

#[test]
fn frequent_on_demand_surveys_do_not_hide_a_bulk_load() {
    use Occasion::{Question, Round};
    let surveys = [(Round, 1000), (Question, 1010), (Question, 1020), (Question, 1030), (Round, 1040), (Round, 1045)];
    assert_eq!(steadiness(&surveys), [false, false, false, false, false, true]);
}

#[test]
fn an_on_demand_survey_detects_a_bulk_load_before_the_next_round() {
    use Occasion::{Question, Round};
    let surveys = [(Round, 1000), (Round, 1000), (Question, 1010), (Question, 2000)];
    assert_eq!(steadiness(&surveys), [false, true, true, false]);
}
