//! Benchmarks the way from a JWT to its principal. The targets are 2 µs for a token that was seen before, and 200 µs for a
//! new one.

#![expect(clippy::unwrap_used, reason = "a benchmark panics if its setup fails")]

use std::collections::BTreeSet;
use std::hint::black_box;

use base::{KeyHash, Mono, Stamp, WallMs};
use central_core::yaml::{self, SourceFile};
use criterion::{Criterion, criterion_group, criterion_main};
use edge::snapshot::{SnapshotStore, TokenCache};
use serde_json::Value;
use wire::catalog::{Catalog, Change};

/// Public keys, and a token for each algorithm.
const SIGNED: &str = include_str!("../../shared/jwt/src/signed.json");
const NOW: WallMs = WallMs::from_millis(1_500_000);

fn snapshots() -> SnapshotStore {
    let jwks = jwt::write_key_set(&jwt::read_key_set(SIGNED.as_bytes()).unwrap());
    let text = format!(
        "tenants: [{{name: acme}}]\napps: [{{tenant: acme, name: search}}]\n\
         issuers: [{{name: corp, url: 'https://login.example.com', jwks: '{jwks}', \
         algorithms: [RS256, PS256, ES256, ES384, EdDSA], audiences: ['https://llm.example.com'], \
         clients: [{{name: staff, claims: {{groups: staff}}, tenant: acme, app_claim: client_id, user_claim: sub}}]}}]"
    );
    let sources = [SourceFile { name: "bench".into(), text }];
    let mut catalog = Catalog::default();
    let parsed =
        yaml::read(&sources, &catalog, &BTreeSet::<KeyHash>::new(), &|_secret| KeyHash([0; 32])).unwrap();
    parsed.objects.into_iter().for_each(|object| catalog.apply(Change::Put(object)));
    let snapshots = SnapshotStore::new("here".parse().unwrap());
    snapshots.install(Stamp::default(), catalog, Mono::ZERO);
    snapshots
}

fn authentication(criterion: &mut Criterion) {
    let snapshots = snapshots();
    let cache = TokenCache::new(&[7; 32]);
    let signed: Value = serde_json::from_str(SIGNED).unwrap();
    for algorithm in ["RS256", "PS256", "ES256", "ES384", "EdDSA"] {
        let token =
            signed.pointer(&format!("/tokens/{algorithm}")).and_then(Value::as_str).unwrap().as_bytes();
        cache.verify(token, &snapshots.load(), NOW).unwrap();
        criterion.bench_function(&format!("new/{algorithm}"), |bencher| {
            bencher.iter(|| cache.verify(black_box(token), &snapshots.load(), NOW).unwrap());
        });
        criterion.bench_function(&format!("seen/{algorithm}"), |bencher| {
            bencher.iter(|| {
                let snapshot = snapshots.load();
                let caller = cache.find(black_box(token), &snapshot, NOW).unwrap();
                snapshot.principal(&caller).unwrap().weight
            });
        });
    }
}

criterion_group!(benches, authentication);
criterion_main!(benches);
