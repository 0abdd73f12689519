//! Stops the build on unsupported targets, before the compiler reports each missing system call.
//! Also sets a flag in development builds, which contain the mutants.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-check-cfg=cfg(dev_profile)");
    // A feature would not do: `cargo test` could then not reuse the build of `cargo run`.
    if std::env::var("PROFILE").is_ok_and(|profile| profile == "debug") {
        println!("cargo::rustc-cfg=dev_profile");
    }
    if std::env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system != "linux") {
        println!(
            "cargo::error=harness needs Linux: build it in a container, such as the one in .devcontainer/"
        );
    }
    if std::env::var("CARGO_CFG_TARGET_ENV").is_ok_and(|library| library == "musl") {
        println!(
            "cargo::error=harness does not support musl: build it with glibc, where .ci/archive makes a static program"
        );
    }
    if std::env::var("CARGO_CFG_TARGET_ARCH").is_ok_and(|name| name != "x86_64" && name != "aarch64") {
        println!(
            "cargo::error=harness needs x86-64 or aarch64; a port begins in nemesis/sandbox/src/time/skew/arch/"
        );
    }
}
