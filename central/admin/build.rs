//! Rebuilds the package when a file of the embedded console is added, changed or removed.

fn main() {
    println!("cargo::rerun-if-changed=../console/app");
}
