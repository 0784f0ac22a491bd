//! Asks a Presidio analyzer, which takes one text in a call and reads nothing else.

use bytes::Bytes;
use content::Listing;
use guardrails::external::presidio::{self, Analysis, AnalyzeRequest};
use wire::catalog::guardrail::GuardAction;

use super::verdicts::ItemVerdict;
use super::{GuardCheck, GuardError, Verdict, in_parallel};

impl GuardCheck<'_> {
    pub(super) async fn ask_presidio(
        &self,
        listing: &Listing,
        settings: AnalyzeRequest<'_>,
        action: GuardAction,
    ) -> Result<Verdict, GuardError> {
        let calls = listing.texts.iter().map(|one| AnalyzeRequest { text: &one.text, ..settings }).collect();
        let analyses = in_parallel(calls, |call| self.analyze(call)).await?;
        let source = self.masking.and_then(|masking| masking.source(self.guardrail));
        let mut verdict = Verdict {
            unread: listing.images.iter().map(|image| image.place).collect(),
            ..Verdict::default()
        };
        for (at, mut analysis) in analyses.into_iter().enumerate() {
            if let Some(masking) = self.masking {
                analysis.skip_placeholders(&masking.placeholders.lock());
            } else if let Some(placeholders) = self.policy.placeholders.get() {
                analysis.skip_placeholders(placeholders);
            }
            for span in analysis.spans() {
                *verdict.matches.entry(span.entity_type.clone()).or_default() += 1;
            }
            match action {
                _any if analysis.spans().is_empty() => {}
                GuardAction::Block => verdict.blocked.push(at),
                GuardAction::Mask => {
                    verdict.rewritten.insert(at, analysis.masked_with(source.clone()).into_owned());
                }
                GuardAction::Observe => {}
            }
        }
        Ok(verdict)
    }

    async fn analyze<'t>(&self, call: AnalyzeRequest<'t>) -> Result<Analysis<'t>, GuardError> {
        // An earlier guard may have emptied the text, which Presidio would refuse.
        if call.text.is_empty() {
            return Ok(call.parse_response(b"[]")?);
        }
        let key = self.key(&[call.text]);
        if let Some(ItemVerdict::Analyzed(response)) = self.recall(&key) {
            return Ok(call.parse_response(&response)?);
        }
        let response = self.post(presidio::PATH, call.body().into()).await?;
        let analysis = call.parse_response(&response)?;
        self.remember(key, ItemVerdict::Analyzed(Bytes::copy_from_slice(&response)));
        Ok(analysis)
    }
}
