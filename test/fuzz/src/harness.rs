//! The definition of a fuzz target, and the harness that runs one under libFuzzer.

/// A decoder under test.
pub struct Target {
    pub name: &'static str,
    /// Accepts any bytes, and panics when an invariant is violated.
    pub run: fn(&[u8]),
    /// Returns the initial inputs, as the encoders write them.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

/// Splits an input that `joined` built: each part follows a two-byte length. The last part may be truncated.
pub fn parts(mut data: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = data.split_first_chunk::<2>()?;
        let (part, rest) = rest.split_at(rest.len().min(usize::from(u16::from_le_bytes(*length))));
        data = rest;
        Some(part)
    })
}

pub fn joined<T: AsRef<[u8]>>(parts: impl IntoIterator<Item = T>) -> Vec<u8> {
    let mut out = Vec::new();
    for part in parts {
        let part = part.as_ref();
        let length = u16::try_from(part.len()).expect("seeds are short");
        out.extend(length.to_le_bytes());
        out.extend(part);
    }
    out
}

#[cfg(feature = "libfuzzer")]
pub use live::{LimitedAllocator, run, start};

#[cfg(feature = "libfuzzer")]
mod live {
    use super::Target;
    use std::alloc::{GlobalAlloc, Layout, System};
    use std::collections::BTreeSet;
    use std::env;
    use std::path::PathBuf;
    use std::sync::OnceLock;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    /// The number of inputs after which memory use must stop growing.
    const WARM_UP_RUNS: usize = 1000;
    /// The growth that is still allowed for caches.
    const GROWTH_BYTES_MAX: usize = 4 << 20;

    static TARGET: OnceLock<&'static Target> = OnceLock::new();
    static HELD: AtomicUsize = AtomicUsize::new(0);
    static RUNS: AtomicUsize = AtomicUsize::new(0);
    static HELD_WARM: AtomicUsize = AtomicUsize::new(0);

    /// An allocator that counts the memory of the code under test and limits it to `bytes_max`. libFuzzer's own memory
    /// is not counted.
    pub struct LimitedAllocator {
        pub bytes_max: usize,
    }

    // SAFETY: the system's allocator does all the work; a null pointer says that there is no memory.
    unsafe impl GlobalAlloc for LimitedAllocator {
        unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
            if HELD.fetch_add(layout.size(), Relaxed) + layout.size() > self.bytes_max {
                HELD.fetch_sub(layout.size(), Relaxed);
                return std::ptr::null_mut();
            }
            // SAFETY: the caller upholds the same contract for this function.
            unsafe { System.alloc(layout) }
        }

        unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
            HELD.fetch_sub(layout.size(), Relaxed);
            // SAFETY: the caller upholds the same contract for this function.
            unsafe { System.dealloc(pointer, layout) }
        }
    }

    /// Extracts the words of the seeds, for libFuzzer's dictionary.
    fn words(seeds: &[Vec<u8>]) -> BTreeSet<String> {
        let is_part = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
        let of_seed = |seed: &Vec<u8>| -> Vec<String> {
            let words = seed.split(|byte| !is_part(byte)).filter(|word| (2..=32).contains(&word.len()));
            words.map(|word| String::from_utf8_lossy(word).into_owned()).collect()
        };
        seeds.iter().flat_map(of_seed).collect()
    }

    /// Makes panics in dependencies fatal only when uncaught. Our own panics always reach libFuzzer's hook, which
    /// aborts.
    fn ignore_caught_dependency_panics() {
        // The first backtrace loads the symbols permanently, which would look like a leak later.
        is_in_datafusion();
        let end = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            if panic.location().is_none_or(|place| !place.file().contains("/registry/")) && !is_in_datafusion() {
                end(panic);
            }
        }));
    }

    /// Whether DataFusion or Arrow called the standard library function that panicked.
    fn is_in_datafusion() -> bool {
        let trace = std::backtrace::Backtrace::force_capture().to_string();
        let frames = trace.lines().filter_map(|line| Some(line.split_once(": ")?.1.trim_start_matches('<')));
        let mut callers = frames.skip_while(|name| !name.starts_with("core::panicking"));
        let caller = callers.find(|name| !["core::", "alloc::", "std::"].iter().any(|root| name.starts_with(root)));
        caller.is_some_and(|name| name.starts_with("arrow") || name.starts_with("datafusion"))
    }

    /// Selects the target that `FUZZ_TARGET` names, or lists all targets and exits. With `FUZZ_SEEDS`, writes the
    /// target's seeds and dictionary into that folder and exits.
    pub fn start(targets: &'static [Target]) {
        let name = env::var("FUZZ_TARGET").unwrap_or_default();
        let Some(target) = targets.iter().find(|target| target.name == name) else {
            targets.iter().for_each(|target| println!("{}", target.name));
            std::process::exit(if name.is_empty() { 0 } else { 2 });
        };
        if let Ok(folder) = env::var("FUZZ_SEEDS") {
            let (folder, seeds) = (PathBuf::from(folder), (target.seeds)());
            let write =
                |name: String, bytes: &[u8]| std::fs::write(folder.join(name), bytes).expect("a folder for seeds");
            seeds.iter().enumerate().for_each(|(at, seed)| write(format!("seed-{at}"), seed));
            let words: String = words(&seeds).iter().map(|word| format!("\"{word}\"\n")).collect();
            write("words".into(), words.as_bytes());
            std::process::exit(0);
        }
        ignore_caught_dependency_panics();
        TARGET.get_or_init(|| target);
    }

    /// Runs one input, and checks that it leaks no memory.
    pub fn run(data: &[u8]) {
        let target = TARGET.get().expect("libFuzzer starts before it runs");
        (target.run)(data);
        let held = HELD.load(Relaxed);
        match RUNS.fetch_add(1, Relaxed) {
            ..WARM_UP_RUNS => HELD_WARM.store(held, Relaxed),
            _ => assert!(held <= HELD_WARM.load(Relaxed) + GROWTH_BYTES_MAX, "memory grows: {held} bytes are held"),
        }
    }
}
