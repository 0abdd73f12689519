//! The command line program. Its code is in the library of this package.

fn main() -> std::process::ExitCode {
    harness::cli::main()
}
