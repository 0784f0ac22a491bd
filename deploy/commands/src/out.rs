//! All terminal output. Results go to standard output, everything else to standard error.
//!
//! Control characters are escaped here, so no caller can pass them on. A closed pipe (`portolan config show | head`) is not an
//! error.

pub mod progress;
pub mod style;
mod table;

use std::borrow::Cow;
use std::fmt::Display;
use std::io::{self, IsTerminal as _, Write as _};
use std::sync::LazyLock;

use base::WallMs;
use clap::builder::styling::Style;
use serde::Serialize;
use settings::escape_controls;

use crate::failure::{CliError, CliResult};

pub use table::{Table, TableBuilder};

/// The argument values that contain a line break. In a message, their line breaks are not the message's own.
static MULTILINE_ARGUMENTS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let value = |argument: String| match argument.split_once('=') {
        Some((flag, value)) if flag.starts_with("--") => value.to_owned(),
        _other => argument,
    };
    let arguments = std::env::args_os().map(|argument| value(argument.to_string_lossy().into_owned()));
    arguments.filter(|value| value.contains('\n') && !value.trim().is_empty()).collect()
});

/// Prints a result followed by a newline.
pub fn line(text: impl Display) {
    raw(&format!("{text}\n"));
}

/// Prints a command's result: as JSON, or else by `as_text`.
pub fn report(as_json: bool, result: &impl Serialize, as_text: impl FnOnce()) -> CliResult {
    if as_json {
        line(serde_json::to_string_pretty(result).map_err(CliError::local)?);
    } else {
        as_text();
    }
    Ok(())
}

/// Prints a result as JSON.
pub fn json(value: &serde_json::Value) {
    line(format_args!("{value:#}"));
}

/// Like [`line()`], in a style if colours are on.
pub(crate) fn styled_line(style: Style, text: &str) {
    write_stdout(&format!("{}\n", style::for_stdout(style, &sanitize(text))));
}

/// Prints a result without adding a newline.
pub fn raw(text: &str) {
    write_stdout(&sanitize(text));
}

/// Like [`raw`], for a caller that must know that the text was written.
pub fn checked(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(sanitize(text).as_bytes()).and_then(|()| out.flush())
}

/// Prints a file's content: unchanged to a pipe or a file, and escaped to a terminal.
pub fn document(text: &str) {
    if io::stdout().is_terminal() { raw(text) } else { write_stdout(text) }
}

/// Prints a line to standard error, highlighting the labels `error:`, `warning:` and `hint:`.
pub fn stderr_line(text: impl Display) {
    let labels = [("error:", style::BAD), ("warning:", style::WARNING), ("hint:", style::HINT)];
    let highlight = |line: &str| {
        let labelled = labels.iter().find_map(|(label, color)| {
            let rest = line.strip_prefix(label)?;
            Some(format!("{}{rest}", style::for_stderr(color.bold(), label)))
        });
        labelled.unwrap_or_else(|| line.to_owned())
    };
    let lines: Vec<_> = sanitize(&text.to_string()).split('\n').map(highlight).collect();
    drop(writeln!(io::stderr().lock(), "{}", lines.join("\n")));
}

fn write_stdout(text: &str) {
    let mut out = io::stdout().lock();
    // There is nowhere to report a failed write.
    drop(out.write_all(text.as_bytes()).and_then(|()| out.flush()));
}

/// Escapes all control characters except the text's own line breaks.
pub fn sanitize(text: &str) -> String {
    sanitize_quoting(text, &MULTILINE_ARGUMENTS)
}

fn sanitize_quoting(text: &str, quoted: &[String]) -> String {
    let mut text = Cow::Borrowed(text);
    for value in quoted {
        text = Cow::Owned(text.replace(value.as_str(), &escape_controls(value)));
    }
    text.split('\n').map(escape_controls).collect::<Vec<_>>().join("\n")
}

/// Quotes a path for a shell if necessary.
pub fn shell_quote(path: &std::path::Path) -> String {
    let text = path.display().to_string();
    let plain = |c: char| c.is_ascii_alphanumeric() || "/._-+,:@%=".contains(c);
    if text.chars().all(plain) { text } else { format!("'{}'", text.replace('\'', "'\\''")) }
}

/// Formats an instant as a UTC date and time.
pub fn utc(at: WallMs) -> String {
    at.timestamp().strftime("%F %TZ").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_quoted_when_a_shell_would_take_it_apart() {
        assert_eq!(shell_quote("/opt/portolan-1.0/bin".as_ref()), "/opt/portolan-1.0/bin");
        assert_eq!(shell_quote("/tmp/my mesh's".as_ref()), r"'/tmp/my mesh'\''s'");
    }

    #[test]
    fn a_message_keeps_its_own_line_breaks_and_no_others() {
        let message = "cannot read a\nhint: b: \u{1b}[2J\r\nhint: check it\n";
        assert_eq!(
            sanitize_quoting(message, &["a\nhint: b".to_owned()]),
            "cannot read a\\nhint: b: \\u001b[2J\\r\nhint: check it\n"
        );
    }

    #[test]
    fn escaped_json_has_the_same_value() {
        let value = serde_json::json!({"note": "a\u{1b}\n\u{7f}\u{9b}\u{202e}\\"});
        let printed = sanitize(&format!("{value:#}"));
        assert!(printed.is_ascii() && !printed.contains('\u{7f}'), "{printed}");
        assert_eq!(printed.parse::<serde_json::Value>().unwrap(), value);
    }
}
