//! Confirmation of destructive commands. Only a person at a terminal is asked, so scripts never block.

use std::io::{self, BufRead, IsTerminal as _, Write as _};

use crate::failure::{CliError, CliResult};

/// Longest answer that is read, in bytes.
const MAX_ANSWER_BYTES: u64 = 1024;

/// Whether [`confirm`] would ask: `--yes` is absent, and standard input and standard error are terminals.
pub(crate) fn will_ask(yes: bool) -> bool {
    !yes && io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Asks `question`, which ends in a question mark, and fails unless the answer is yes.
pub fn confirm(question: &str, yes: bool) -> CliResult {
    if !will_ask(yes) {
        return Ok(());
    }
    write!(io::stderr().lock(), "{} [y/N] ", crate::out::sanitize(question)).map_err(CliError::local)?;
    read_answer(io::stdin().lock())
}

fn read_answer(input: impl BufRead) -> CliResult {
    let mut answer = Vec::new();
    input
        .take(MAX_ANSWER_BYTES)
        .read_until(b'\n', &mut answer)
        .map_err(|error| CliError::local(format!("cannot read the answer: {error}")))?;
    match answer.trim_ascii().to_ascii_lowercase().as_slice() {
        b"y" | b"yes" => Ok(()),
        _other => Err(CliError::local("cancelled; nothing was changed")
            .hint("answer y to proceed, or add --yes to skip the question")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_yes_confirms() {
        for answer in ["y\n", "Y\r\n", " yes \n", "YES"] {
            assert!(read_answer(answer.as_bytes()).is_ok(), "{answer:?}");
        }
        for answer in ["", "\n", "n\n", "yes please\n", "\ny\n"] {
            assert!(read_answer(answer.as_bytes()).is_err(), "{answer:?}");
        }
    }
}
