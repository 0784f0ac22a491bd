//! Entry point of the `portolan` executable.

#[cfg(target_os = "linux")]
mod allocator;

fn main() -> std::process::ExitCode {
    #[cfg(target_os = "linux")]
    allocator::configure_sqlite();
    portolan::main()
}
