//! Entry point of the `portolan` executable.

/// glibc's allocator is several times slower, and maps the memory of a large body anew for many requests.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    portolan::main()
}
