//! Holds no code. Every package has it as a dev-dependency, so that `cargo test -p X` turns on the same features of
//! third-party crates as `cargo test --workspace` and reuses their builds.
