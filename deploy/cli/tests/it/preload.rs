//! The executable starts with a preloaded library.

#![cfg(target_os = "linux")]
#![expect(clippy::disallowed_methods, reason = "the test writes a real file")]

use std::process::Command;

/// Like libfaketime, it allocates when the clock is read.
const LIBRARY: &str = "
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
static __thread int depth;
int clock_gettime(clockid_t clock, struct timespec *time) {
    if (depth++ == 0) {
        void *volatile block = malloc(1);
        free(block);
    }
    depth--;
    return syscall(SYS_clock_gettime, clock, time);
}
";

#[test]
fn a_library_that_allocates_when_the_clock_is_read_causes_no_deadlock() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("clock.c"), LIBRARY).unwrap();
    let compiled =
        Command::new("cc").args(["-shared", "-fPIC", "-o", "clock.so", "clock.c"]).current_dir(&dir).status();
    assert!(compiled.unwrap().success());
    let output = Command::new("timeout")
        .args(["60", "env", "LD_PRELOAD=./clock.so", env!("CARGO_BIN_EXE_portolan"), "--version"])
        .current_dir(&dir)
        .output()
        .unwrap();
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
}
