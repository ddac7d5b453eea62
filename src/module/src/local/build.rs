//! Describes how this library was compiled.

/// The warning that a quick build gives at its start and in `status()`; None in an optimized build.
pub const UNOPTIMIZED_BUILD_WARNING: Option<&str> = match cfg!(quick_build) {
    true => Some("this is a quick build with little optimization; use `make build` for production and benchmarks"),
    false => None,
};
