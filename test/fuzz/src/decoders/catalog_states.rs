//! Fuzzes the decoder of catalog snapshots.

use catalog::State;
use model::Format;

pub fn run(data: &[u8]) {
    let Ok(state) = State::from_bytes(data, Format::NEWEST) else { return };
    let bytes = state.to_bytes().expect("a state can be written");
    let back = State::from_bytes(&bytes, Format::NEWEST).expect("what was written can be read");
    assert_eq!((back.to_bytes(), back.digest()), (Ok(bytes), state.digest()));
}

pub fn seeds() -> Vec<Vec<u8>> {
    let later = super::op_sequences::all().into_iter().map(|sequence| super::op_sequences::state_after(&sequence));
    let states = [State::default(), super::catalog_entries::state()].into_iter().chain(later);
    states.filter_map(|state| state.to_bytes().ok()).collect()
}
