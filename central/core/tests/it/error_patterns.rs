//! The `errors` field of providers and models: merging, export and bounds.

use central_core::yaml;
use wire::catalog::Catalog;
use wire::catalog::errors::ErrorMeaning;

use crate::files::{applied, faults};

const TEXT: &str = "
providers: [{name: p, base_url: 'https://p.example', errors: [{code: Arrearage, means: upstream_auth}]}]
models: [{name: m, provider: p, errors: [{status: 500, message: [arena, full], means: model_gpu_oom}]}]";

#[test]
fn a_models_patterns_precede_its_providers_and_survive_an_export() {
    let none = Catalog::default();
    let catalog = applied(&none, TEXT);
    let profile = catalog.models["m"].profile_at(&catalog.providers["p"]);
    let meanings: Vec<_> = profile.errors.0.iter().map(|pattern| pattern.means).collect();
    assert_eq!(meanings, [ErrorMeaning::GpuOom, ErrorMeaning::KeyRejected]);
    assert_eq!(applied(&none, &yaml::export(&catalog).to_string()), catalog);
}

#[test]
fn a_wrong_or_unbounded_pattern_is_refused_with_the_fix() {
    let pattern = "{code: Arrearage, means: upstream_auth}";
    for (right, wrong, told) in [
        ("upstream_auth", "auth".to_owned(), "write one of invalid_request"),
        ("500", "200".to_owned(), "400 to 599"),
        ("code: Arrearage, ", String::new(), "would match every error"),
        ("arena", "a, b, c, d".to_owned(), "at most 4"),
        ("arena", "x".repeat(201), "longer than 200 bytes"),
        (pattern, [pattern; 33].join(", "), "at most 32"),
    ] {
        let faults = faults(&Catalog::default(), &TEXT.replace(right, &wrong)).concat();
        assert!(faults.contains(told), "{faults}");
    }
}

#[test]
fn a_message_that_is_not_a_list_has_one_error() {
    let faults =
        faults(&Catalog::default(), &TEXT.replace("status: 500, message: [arena, full]", "message: arena"));
    assert!(faults.len() == 1 && faults.concat().contains("must be a list"), "{faults:?}");
}
