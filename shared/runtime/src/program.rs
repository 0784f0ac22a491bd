//! Runs external programs. Simulated code must not use this.

use std::io;
use std::process::Stdio;

use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

/// Runs a program with its arguments to completion, without a shell. Its output goes to this process's standard error.
/// If the future is dropped or this process dies first, the program's process group is killed. Processes that it leaves
/// running when it exits are not killed.
///
/// # Errors
/// If the program cannot be started or exits unsuccessfully.
pub async fn run_program(command: &[String]) -> io::Result<()> {
    let (program, arguments) = command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    // The watchdog leads the process group, and kills it unless it reads a line before its input closes.
    let mut watchdog = Command::new("sh")
        .args(["-c", "read -r done || kill -KILL 0"])
        .stdin(Stdio::piped())
        .process_group(0)
        .spawn()?;
    let (mut watchdog_stdin, group) =
        watchdog.stdin.take().zip(watchdog.id()).ok_or(io::ErrorKind::BrokenPipe)?;
    let status = Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(io::stderr())
        .process_group(group.cast_signed())
        .status()
        .await?;
    // The write fails if the program has killed its own process group.
    drop(watchdog_stdin.write_all(b"\n").await);
    watchdog.wait().await?;
    if status.success() { Ok(()) } else { Err(io::Error::other(status.to_string())) }
}
