//! Holds no code. It is a default member and every package's dev-dependency, so that `cargo run` and `cargo test -p X`
//! turn on the same features of third-party crates as `cargo test --workspace`, and share their builds.
