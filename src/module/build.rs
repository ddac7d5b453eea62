//! Tells the module whether it is optimized, so that a quick build can say so.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-check-cfg=cfg(quick_build)");
    // Cargo reports "debug" for every profile that inherits from `dev`.
    if std::env::var("PROFILE").is_ok_and(|profile| profile != "release") {
        println!("cargo::rustc-cfg=quick_build");
    }
}
