//! The `portolan` executable: runs a node, a demo mesh on this machine, or an operator command.
//!
//! Exit codes: 0 success; 1 local error; 2 invalid arguments; 3 invalid files or configuration (nothing was changed); 4
//! no central node is reachable; 5 the mesh rejected the request; 6 a check found a problem.

mod backup;
mod dispatch;
mod doctor;
mod node;
#[cfg(test)]
mod schema_tests;
mod serve;
mod up;

use std::process::ExitCode;

use commands::{help, out};

/// Runs the executable with this process's arguments.
pub fn main() -> ExitCode {
    let words: Vec<_> = std::env::args_os().collect();
    let arguments = help::parse(&words).unwrap_or_else(|error| error.exit());
    out::style::init(arguments.color);
    match dispatch::run(arguments.command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            let failure = failure.reword_api_message(|message| help::name_flags(&words, message));
            if !failure.is_reported() {
                out::stderr_line(&failure);
            }
            failure.exit_code()
        }
    }
}
