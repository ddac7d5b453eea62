//! Runs every target on its seeds (intact, truncated and corrupted), so that ordinary tests keep the fuzzers working.

mod decoders;
mod harness;
mod sql;

use harness::Target;

fn run(target: &Target) {
    let seeds = (target.seeds)();
    assert!(!seeds.is_empty(), "{} has no seeds", target.name);
    let mut random: u64 = 1;
    let mut below = |end: usize| {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (random >> 33) as usize % end.max(1)
    };
    for seed in &seeds {
        (target.run)(seed);
        (target.run)(&seed[..below(seed.len())]);
        let mut damaged = seed.clone();
        if let Some(byte) = damaged.get_mut(below(seed.len())) {
            *byte = below(256) as u8;
        }
        (target.run)(&damaged);
    }
}

#[test]
fn decoder_targets_pass_on_their_seeds() {
    decoders::TARGETS.iter().for_each(run);
}

#[test]
fn sql_targets_pass_on_their_seeds() {
    sql::TARGETS.iter().for_each(run);
}

/// Each file is named after its decoder.
#[test]
fn inputs_found_by_fuzzers_no_longer_panic() {
    let panics = std::sync::Arc::new(std::sync::Mutex::new(Vec::new()));
    let (seen, report) = (panics.clone(), std::panic::take_hook());
    // Panics in tokio tasks do not reach this thread, so collect them in a hook.
    std::panic::set_hook(Box::new(move |panic| {
        if panic.location().is_none_or(|place| !place.file().contains("/registry/")) {
            seen.lock().unwrap().push(panic.to_string());
        }
        report(panic);
    }));
    for file in std::fs::read_dir(std::env::var("CARGO_MANIFEST_DIR").unwrap() + "/found").unwrap().map(Result::unwrap)
    {
        let matches_file = |target: &&Target| file.file_name().to_string_lossy().starts_with(target.name);
        (decoders::TARGETS.iter().chain(sql::TARGETS).find(matches_file).unwrap().run)(
            &std::fs::read(file.path()).unwrap(),
        );
    }
    let panics = panics.lock().unwrap().clone();
    assert_eq!(panics, [""; 0]);
}
