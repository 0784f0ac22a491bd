//! The settings of placed models: their errors and exports, and their effect on running replicas.

use central_core::plan::{PlanContext, resolve};
use wire::catalog::ReplicaTemplate;
use wire::codec::required_level;

use super::*;
use crate::files::{applied, faults, read, resolved, source};

#[test]
fn impossible_settings_are_refused_at_their_place() {
    for (settings, field, message) in [
        ("min_replicas: 3, max_replicas: 2", "min_replicas", "which is 2"),
        ("min_replicas: 70000", "min_replicas", "from 0 to 1000"),
        ("max_replicas: 0", "max_replicas", "from 1 to 1000"),
        ("per_region: {us: {min_replicas: 3, max_replicas: 2}}", "per_region.us.min_replicas", "which is 2"),
        (
            "max_replicas: 2, per_region: {us: {min_replicas: 2}, eu: {min_replicas: 1}}",
            "per_region",
            "up to 3",
        ),
        ("regions: [eu], per_region: {us: {min_replicas: 1}}", "per_region", "not in `regions`"),
        ("regions: [eu], min_replicas: 2, per_region: {eu: {max_replicas: 1}}", "per_region", "needs 2"),
        ("gpus: 0", "gpus", "from 1 to 128"),
        ("gpu_types: []", "gpu_types", "allows nothing"),
        ("concurrency: 0", "concurrency", "at least 1"),
        ("discover: ip", "discover", "leave it out"),
        ("authenticated: true", "credential", "is not stored"),
        ("credential: canary, authenticated: false", "credential", "is not used"),
    ] {
        let refused = faults(&Catalog::default(), &model(settings)).join("\n");
        assert!(refused.contains(&format!("serving.placement.{field}:")), "{settings}: {refused}");
        assert!(refused.contains(message) && !refused.contains("canary"), "{settings}: {refused}");
    }
}

#[test]
fn the_controls_survive_an_export_and_only_they_need_level_4() {
    for (settings, level) in [
        ("regions: [eu]", 3),
        ("min_replicas: 0", 4),
        ("max_replicas: 4, per_region: {us: {min_replicas: 2}, eu: {max_replicas: 0}}", 4),
        ("gpus: 3, gpu_types: [h100], concurrency: 8, tokens_per_min: 9, tags: {a: b}", 4),
    ] {
        let catalog = applied(&Catalog::default(), &model(settings));
        assert_eq!(required_level(&catalog).unwrap(), level, "{settings}");
        crate::files::assert_survives_export(&catalog);
    }
}

#[test]
fn a_region_without_an_edge_gets_a_warning() {
    let empty = Catalog::default();
    let context = PlanContext { regions: ["us".parse().unwrap()].into(), ..PlanContext::default() };
    for settings in ["regions: [us, usa]", "per_region: {usa: {min_replicas: 2}}"] {
        let parsed = read(&empty, &[source(&model(settings))]).unwrap();
        let plan = format!("{:?}", resolve(&empty, parsed, false, &context).plan);
        assert!(plan.contains("names usa, where no edge runs") && !plan.contains("names us,"), "{plan}");
    }
}

#[test]
fn changed_settings_and_a_credential_reach_running_replicas() {
    let mut log = Log::new();
    log.apply(Command::RaiseLevel { to: 4 });
    log.change(resolved(log.state.catalog(), &model("concurrency: 2"), true).changes);
    let region = "eu".parse().unwrap();
    let outdated =
        ReplicaTemplate::default().instantiate(&"placed-1".parse().unwrap(), &region, "http://h:1");
    log.apply(Command::SetPlacedReplicas(region, vec![("m".parse().unwrap(), outdated)]));
    assert_eq!(log.state.catalog().models["m"].replicas[0].concurrency, Some(2));

    let planned = resolved(log.state.catalog(), &model("concurrency: 5, credential: canary"), true);
    assert_eq!(planned.faults, []);
    let sealed = SealedSecret { key: 1, nonce: [0; 12], ciphertext: vec![1], vault: None };
    log.apply(Command::ChangeCatalog(CatalogChange {
        base: log.state.epoch(),
        changes: planned.changes,
        credentials: vec![(planned.credentials[0].of.clone(), sealed)],
        by: "ops".into(),
        note: String::new(),
    }));
    // A file that leaves out the credential keeps it.
    log.change(resolved(log.state.catalog(), &model("concurrency: 6"), true).changes);
    let replica = &log.state.catalog().models["m"].replicas[0];
    assert_eq!((replica.concurrency, replica.authenticated), (Some(6), true));
    assert!(log.state.credentials().contains_key(&CredentialId::of_placement(&"m".parse().unwrap())));
}

fn model(settings: &str) -> String {
    format!("models: [{{name: m, serving: {{placement: {{weights_gb: 5, {settings}}}}}}}]")
}
