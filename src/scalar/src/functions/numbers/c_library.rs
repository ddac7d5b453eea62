//! Functions that PostgreSQL takes from the C library, and whose counterparts in Rust can differ in the last digit.

// SAFETY: these are the signatures in `math.h`, and each function accepts any double.
unsafe extern "C" {
    pub safe fn asinh(x: f64) -> f64;
    pub safe fn acosh(x: f64) -> f64;
    pub safe fn atanh(x: f64) -> f64;
    // Rust's runtime defines `cbrt` too, and the linker prefers that, so this uses glibc's other name for it.
    #[cfg_attr(all(target_os = "linux", target_env = "gnu"), link_name = "cbrtf64")]
    pub safe fn cbrt(x: f64) -> f64;
}
