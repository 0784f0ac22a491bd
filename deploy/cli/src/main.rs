//! Entry point of the `portolan` executable.

#[cfg(target_os = "linux")]
mod allocator;

fn main() -> std::process::ExitCode {
    portolan::main()
}
