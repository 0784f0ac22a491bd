//! Other programs on this machine. Only a real host has any, so nothing that is simulated may ask for one.

use std::io;
use std::process::Stdio;

/// Runs a program with its arguments, without a shell, to its end. What it writes goes to this process's standard error. Dropped,
/// the program is killed. What it leaves running is in a process group of its own, and outlives this one.
///
/// # Errors
/// It cannot be started, or its status is no success.
pub async fn run_program(words: &[String]) -> io::Result<()> {
    let (program, arguments) = words.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let mut command = tokio::process::Command::new(program);
    let status = command
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(io::stderr())
        .process_group(0)
        .kill_on_drop(true)
        .status()
        .await?;
    if status.success() { Ok(()) } else { Err(io::Error::other(status.to_string())) }
}
