//! The bytes and error texts that release 0.2 gives for requests and their mutations.

use content::RuleScanner;
use dialect::ClientApi;
use fuzzing::frozen::FrozenOutputs;
use guardrails::Action::Mask;

use crate::prompts::with_prompt;
use crate::samples::builtins;
use crate::{MAIL, REQUEST, bodies, bytes};

#[test]
fn requests_have_their_frozen_outputs() {
    let set = builtins(Mask);
    let mut outputs = FrozenOutputs::default();
    for (nth, template) in bodies::REQUESTS.iter().enumerate() {
        let sample = template.replace('$', MAIL);
        outputs.record(&format!("mask/{nth}"), &sample, |body| {
            let masked = RuleScanner::new(vec![set.clone()]).scan_body(REQUEST, &bytes(body));
            masked.map_or_else(|error| error.to_string(), |masked| text(&masked.unwrap_or_default()))
        });
        outputs.record(&format!("prompt/{nth}"), &sample, |body| {
            let inserted = ClientApi::ALL.map(|api| with_prompt(api, &bytes(body), "\"Rules\""));
            inserted.map(|body| body.map_or_else(|error| error.to_string(), |body| text(&body))).concat()
        });
    }
    outputs.assert_matches(include_str!("../golden/requests.txt"));
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
