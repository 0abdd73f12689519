//! Stops the build on other operating systems, before the compiler reports each missing system call.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if std::env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system != "linux") {
        println!(
            "cargo::error=harness needs Linux: build it in a container, such as the one in .devcontainer/"
        );
    }
}
