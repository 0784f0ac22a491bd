//! Other programs on this machine. Only a real host has any, so nothing that is simulated may ask for one.

use std::io;
use std::process::Stdio;

use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

/// Runs a program with its arguments, without a shell, to its end. What it writes goes to this process's standard error. When this is
/// dropped before that, or this process dies, the program is killed with its process group. What it leaves running at its end lives on.
///
/// # Errors
/// It cannot be started, or its status is no success.
pub async fn run_program(command: &[String]) -> io::Result<()> {
    let (program, arguments) = command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    // It leads the group, and ends it unless it is told a line before its input closes.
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
    // A program may have ended its whole group itself.
    drop(watchdog_stdin.write_all(b"\n").await);
    watchdog.wait().await?;
    if status.success() { Ok(()) } else { Err(io::Error::other(status.to_string())) }
}
