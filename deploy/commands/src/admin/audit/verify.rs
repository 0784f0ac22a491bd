//! `portolan audit verify`: feeds an export, from a file or from central, to the verifier.

use std::path::Path;

use central_api::routes;
use central_core::audit::{AuditCheckpoint, AuditVerdict, AuditVerifier, AuditVerifyError};
use runtime::{Host, OpenMode};

use crate::args::audit::VerifyAuditArgs;
use crate::failure::{CliError, CliResult, ExitReason};
use crate::{files, out, process};

/// Bytes read from a file at once.
const READ_BYTES: usize = 256 * 1024;
/// No record or checkpoint is longer, in bytes.
const MAX_LINE_BYTES: usize = 1024 * 1024;

pub(super) fn run(options: &VerifyAuditArgs) -> CliResult {
    let kept = options.checkpoint.as_deref().map(read_checkpoint).transpose()?;
    let key = options.public_key.as_deref().map(str::to_ascii_lowercase);
    let mut lines = LineSplitter::new(AuditVerifier::new(kept, key).map_err(|error| failure(&error))?);
    let as_json = options.report.json;
    match &options.file {
        Some(file) => process::block_on(async move {
            let unreadable =
                |error: std::io::Error| CliError::local(format!("cannot read {}: {error}", file.display()));
            let host = Host::real();
            let mut offset = 0;
            let opened = host.disk().open(file, OpenMode::Read).await.map_err(unreadable)?;
            loop {
                let bytes = opened.read_at(offset, READ_BYTES).await.map_err(unreadable)?;
                if bytes.is_empty() {
                    break show(&lines.finish()?, as_json);
                }
                offset += bytes.len() as u64;
                lines.push(&bytes)?;
            }
        }),
        None => options.report.run(async |admin| {
            let mut body = admin.download(routes::EXPORT_AUDIT_LOG).await?;
            while let Some(bytes) = body.chunk().await? {
                lines.push(&bytes)?;
            }
            show(&lines.finish()?, as_json)
        }),
    }
}

fn read_checkpoint(file: &Path) -> Result<AuditCheckpoint, CliError> {
    AuditCheckpoint::parse(&files::read_limited(file, MAX_LINE_BYTES as u64)?).ok_or_else(|| {
        CliError::new(ExitReason::Invalid, format!("{} is not a checkpoint", file.display()))
            .hint("give the output of `portolan audit checkpoint`, a logged checkpoint, or the last line of an export")
    })
}

/// Divides bytes into lines for the verifier.
#[derive(Debug)]
struct LineSplitter {
    verifier: AuditVerifier,
    /// The beginning of a line whose end has not arrived.
    partial: Vec<u8>,
}

impl LineSplitter {
    const fn new(verifier: AuditVerifier) -> Self {
        Self { verifier, partial: Vec::new() }
    }

    fn push(&mut self, bytes: &[u8]) -> CliResult {
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.partial.extend_from_slice(piece);
            // An overlong line is passed on unfinished, and found malformed.
            if self.partial.pop_if(|last| *last == b'\n').is_some() || self.partial.len() > MAX_LINE_BYTES {
                self.end_line()?;
            }
        }
        Ok(())
    }

    fn end_line(&mut self) -> CliResult {
        let line = std::mem::take(&mut self.partial);
        self.verifier.push(std::str::from_utf8(&line).unwrap_or_default()).map_err(|error| failure(&error))
    }

    fn finish(mut self) -> Result<AuditVerdict, CliError> {
        if !self.partial.is_empty() {
            self.end_line()?;
        }
        self.verifier.finish().map_err(|error| failure(&error))
    }
}

fn failure(error: &AuditVerifyError) -> CliError {
    let hint = match error {
        AuditVerifyError::Malformed(1) => "only an export of the format jsonl can be verified",
        AuditVerifyError::Restored { .. } => {
            "if you restored central, keep your older export and take a new checkpoint"
        }
        AuditVerifyError::Key { .. } => {
            "central draws a new key when it cannot open the old one; if you expect that, accept it with --public-key"
        }
        AuditVerifyError::Pruned { .. } => {
            "verify with a newer checkpoint, and check this one against an older export"
        }
        AuditVerifyError::Mesh { .. } => "use a checkpoint of this mesh",
        _altered => "keep this evidence, and compare it with the exports of the other central nodes",
    };
    CliError::new(ExitReason::CheckFailed, format!("the audit log does not verify: {error}")).hint(hint)
}

fn show(verdict: &AuditVerdict, as_json: bool) -> CliResult {
    if verdict.kept.is_none() {
        out::stderr_line(
            "warning: without --checkpoint, a log that was rewritten or restored as a whole goes unnoticed",
        );
    }
    out::report(as_json, verdict, || {
        let AuditCheckpoint { mesh, size, time, key, .. } = &verdict.checkpoint;
        out::line(format_args!(
            "verified {size} audit records of mesh {mesh}, up to {}",
            out::utc(base::WallMs::from_millis(*time))
        ));
        if let Some(kept) = verdict.kept {
            out::line(format_args!("  the first {kept} are those of the kept checkpoint"));
        }
        if verdict.pruned > 0 {
            out::line(format_args!(
                "  the oldest {} have expired, and their hashes were pruned",
                verdict.pruned
            ));
        }
        if verdict.expired > 0 {
            out::line(format_args!("  {} have expired, and are present as hashes", verdict.expired));
        }
        out::line(key.as_ref().map_or_else(|| "  not signed".to_owned(), |key| format!("  signed by {key}")));
    })
}

#[cfg(test)]
mod tests {
    use central_core::audit::{AuditHead, MerkleFrontier};

    use super::*;

    fn verify(bytes: &[u8], step: usize) -> Result<u64, CliError> {
        let mut lines = LineSplitter::new(AuditVerifier::default());
        bytes.chunks(step).try_for_each(|piece| lines.push(piece))?;
        lines.finish().map(|verdict| verdict.expired)
    }

    #[test]
    fn lines_may_arrive_in_any_pieces_and_an_endless_one_is_refused() {
        let mut tree = MerkleFrontier::default();
        tree.push([0; 32]);
        let head = AuditHead { era: 0, size: 1, root: tree.root(), expired: 1 };
        let closing = AuditCheckpoint::new("mesh", head, 0, None).closing_line();
        let export = format!("{{\"seq\":0,\"hash\":\"{}\"}}\n{closing}", "0".repeat(64));
        for step in [1, 7, 4_096] {
            assert_eq!(verify(export.as_bytes(), step).unwrap(), 1);
            assert_eq!(verify(format!("{export}\n").as_bytes(), step).unwrap(), 1);
        }
        let endless = verify(&vec![b'x'; 2 * MAX_LINE_BYTES], READ_BYTES).unwrap_err();
        assert!(endless.has_reason(ExitReason::CheckFailed) && endless.message().contains("line 1"));
    }
}
