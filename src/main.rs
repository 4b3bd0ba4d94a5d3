//! The `farshore` program. The code is in the library, so that the fuzzer can call its parsers.

fn main() -> std::process::ExitCode {
    farshore::main()
}
