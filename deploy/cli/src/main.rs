//! Entry point of the `portolan` executable.

fn main() -> std::process::ExitCode {
    portolan::main()
}
