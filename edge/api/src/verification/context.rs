//! Checks that compare prompts of different lengths: the tokenizer and the context.
//!
//! The difference between two prompts cancels out the tokens of the server's chat template.

use base::{Code, NanoUsd, Tokens};
use serde_json::{Value, json};
use wire::catalog::Operation;

use super::caller::{Answer, ModelCaller};
use super::failure::CallProblem;
use super::requests::{PROMPT, merged, output_cap, with_text};
use super::{Checked, Verdict};

/// Text on which vocabularies differ: digits, code, accents and scripts other than Latin.
const MIXED_TEXT: &str = "Order 8472913056 was shipped on 2031-07-19. fn main() { let total_price = items.len() * 3; } \
                          Übermäßige Größenänderung, 東京の天気は晴れです。Привет, мир! ";
/// The unit of long prompts.
const FILLER: &str = "the ship left the port at first light and the wind was good all day long ";
/// A larger context is checked only up to this many tokens, because long prompts delay a server's other calls.
const MAX_PROMPT_TOKENS: u64 = 32_768;
/// The output cap of these calls.
const OUTPUT_CAP: u64 = 16;

/// The request whose prompt begins with `text`.
fn prompt(caller: &ModelCaller<'_>, text: &str) -> Value {
    let fields = with_text(caller.operation, &format!("{text}{PROMPT}"));
    if caller.operation.is_capped() {
        merged(fields, json!({"max_tokens": output_cap(caller.model, OUTPUT_CAP)}))
    } else {
        fields
    }
}

/// Sends two prompts that differ by `text`, and returns their responses.
async fn compare(caller: &mut ModelCaller<'_>, text: &str) -> Result<(Answer, Answer), Verdict> {
    let failed = |problem: CallProblem| problem.verdict("check the server's log");
    let short = prompt(caller, FILLER);
    let long = prompt(caller, &format!("{FILLER}{text}"));
    let short = caller.send(&short).await.map_err(failed)?;
    let long = caller.send(&long).await.map_err(failed)?;
    if short.receipt.estimated
        || long.receipt.estimated
        || long.receipt.usage.input <= short.receipt.usage.input
    {
        return Err(Verdict::skipped("the upstream reports no input tokens that grow with the prompt"));
    }
    Ok((short, long))
}

pub(super) async fn tokenizer(caller: &mut ModelCaller<'_>) -> Checked {
    let Some(name) = caller.model.tokenizer.clone() else {
        return Ok(Verdict::skipped("none is configured, so holds use the size in bytes"));
    };
    if caller.edge.node.token_counter.tokenizer(caller.model).is_none() {
        let fix = "put the file in every edge's `tokenizers` directory; `portolan status` shows the error";
        return Err(Verdict::fail(format!("{} has not loaded {name}", caller.edge.node.name), fix));
    }
    let (short, long) = compare(caller, MIXED_TEXT).await?;
    let reported = long.receipt.usage.input.0.saturating_sub(short.receipt.usage.input.0);
    let counted = long.bound.likely.0.saturating_sub(short.bound.likely.0);
    let detail =
        format!("{name} counts {counted} tokens in a text for which the upstream reports {reported}");
    // Tokens may merge at both ends of the text.
    let verdict = if counted.abs_diff(reported) <= 2 {
        Verdict::pass(detail)
    } else {
        Verdict::fail(
            detail,
            "set `tokenizer` to the model's own, or remove it so that holds use the size in bytes",
        )
    };
    Ok(verdict.of(long.receipt.request))
}

/// Checks that the upstream takes a prompt that nearly fills the context, and refuses one that exceeds it.
pub(super) async fn check(caller: &mut ModelCaller<'_>) -> Checked {
    let Some(Tokens(context)) = caller.model.context else {
        return Ok(Verdict::skipped("no `context` is configured"));
    };
    let Some(last) = caller.billed.last().filter(|call| call.bound.cost.is_some()) else {
        return Ok(Verdict::skipped("without a price, the cost of a long prompt cannot be capped"));
    };
    let is_free = last.bound.cost == Some(NanoUsd(0));
    let (short, long) = compare(caller, FILLER).await?;
    let base = short.receipt.usage.input.0;
    let per_filler = long.receipt.usage.input.0 - short.receipt.usage.input.0;
    let filled = |tokens: u64| {
        FILLER.repeat(usize::try_from(tokens.saturating_sub(base) / per_filler + 1).unwrap_or(0))
    };
    let wanted = (context.saturating_sub(OUTPUT_CAP) / 10 * 9).min(MAX_PROMPT_TOKENS);
    let fits = accepts(caller, &filled(wanted), wanted).await?;
    if context > MAX_PROMPT_TOKENS || caller.operation != Operation::Chat {
        return Ok(fits);
    }
    let too_long = prompt(caller, &filled(context + context / 10 + 2 * per_filler));
    // The hold stops at the context, and this prompt does not.
    let sent = caller.send_once(&too_long, NanoUsd(caller.spending.left().0 / 2)).await;
    let beyond = match sent {
        Err(problem) if problem.code == Code::ContextTooLong => "refused a longer one",
        Err(problem) if problem.is_over_allowance => {
            "a longer one was not sent, to stay within the spending cap"
        }
        Err(problem) => {
            let fix = "add a pattern to the model's `errors` that gives this response the meaning `context_too_long`";
            let verdict = problem.verdict(fix);
            return Err(Verdict {
                detail: format!("a prompt beyond the context got {}", verdict.detail),
                ..verdict
            });
        }
        Ok(answer) => {
            caller.billed.pop();
            match answer.receipt.usage.input.0 {
                input if input <= context => "truncated a longer one",
                _ if is_free => "also took a longer one",
                input => {
                    let detail = format!(
                        "the upstream billed {input} input tokens, but holds stop at the context of {context}"
                    );
                    let fix =
                        "set `context` to the upstream's, or set `tokenizer` so that the gateway enforces it";
                    return Err(Verdict::fail(detail, fix).of(answer.receipt.request));
                }
            }
        }
    };
    Ok(Verdict { detail: format!("{}; {beyond}", fits.detail), ..fits })
}

/// Sends a prompt of about `tokens`, and checks that the upstream read all of it.
async fn accepts(caller: &mut ModelCaller<'_>, text: &str, tokens: u64) -> Checked {
    const FIX: &str =
        "lower `context` to that of one request at the server, or start the server with a larger one";
    let fields = prompt(caller, text);
    let answer = caller.send(&fields).await.map_err(|problem| match problem.code {
        _ if problem.is_over_allowance => {
            Verdict::skipped(format!("{}; raise `--max-cost` to run it", problem.description))
        }
        Code::UpstreamTimeout | Code::DeadlineExceeded => {
            Verdict::skipped(format!("a prompt of {tokens} tokens got no response in time"))
        }
        _other => {
            let verdict = problem.verdict(FIX);
            Verdict { detail: format!("a prompt of about {tokens} tokens got {}", verdict.detail), ..verdict }
        }
    })?;
    let read = answer.receipt.usage.input.0;
    let request = answer.receipt.request;
    if read < tokens / 4 * 3 {
        return Err(Verdict::fail(
            format!("the upstream read only {read} tokens of a prompt of about {tokens}"),
            FIX,
        )
        .of(request));
    }
    Ok(Verdict::pass(format!("took a prompt of {read} tokens")).of(request))
}
