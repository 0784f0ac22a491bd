//! Entry point of the `portolan` executable.

/// Nodes make many small allocations and often free them on another thread, which is slow in the C library's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    portolan::main()
}
