//! The `farshore` program. All of it is in `lib.rs`, where the fuzzer can reach what it reads.

fn main() -> std::process::ExitCode {
    farshore::main()
}
