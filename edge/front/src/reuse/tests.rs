//! Tests of fingerprints and of the table of results.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use test_kit::fixtures;
use wire::catalog::Catalog;

use super::*;

const LIFETIME: Duration = Duration::from_secs(60);

#[tokio::test]
async fn a_key_depends_on_every_byte_and_on_the_length_the_tenant_and_the_process() {
    let secret = FingerprintSecret::default();
    let mut text = vec![0; 300];
    let own = begin(&secret, "a");
    let mut keys =
        BTreeSet::from([own.key(&[&text]), own.key(&[&text[1..]]), own.key(&[&text[..9], &text[9..]])]);
    assert!(keys.contains(&begin(&secret, "a").key(&[&text])));
    let others = [begin(&secret, "b"), begin(&secret, "a@1"), begin(&FingerprintSecret::default(), "a")];
    keys.extend(others.map(|other| other.key(&[&text])));
    for at in 0..text.len() {
        text[at] = 1;
        keys.insert(own.key(&[&text]));
    }
    assert_eq!(keys.len(), 6 + text.len());
}

#[tokio::test]
async fn a_text_of_the_body_is_hashed_once_for_all_stages() {
    let request = Fingerprints { body: vec![7; 300].into(), ..begin(&FingerprintSecret::default(), "a") };
    for stage in ["rules", "tokens"] {
        assert_eq!(
            request.key(&[stage.as_bytes(), &request.body]),
            request.key(&[stage.as_bytes(), &[7; 300]])
        );
        assert_eq!(request.known.lock().len(), 1);
    }
}

#[tokio::test]
async fn only_the_masked_text_of_a_copy_is_hashed_again() {
    let original = IndexedJson::from(format!(r#"["{}","{}"]"#, "a".repeat(300), "b".repeat(300)));
    let keys = |request: &Fingerprints, json: &IndexedJson| -> Vec<ResultKey> {
        json.root().unwrap().elements().map(|text| request.key(&[text.between_quotes().as_bytes()])).collect()
    };
    let secret = FingerprintSecret::default();
    let request = Fingerprints { body: original.body().clone(), ..begin(&secret, "a") };
    let before = keys(&request, &original);
    for mask in ["[A]", "[EMAIL]"] {
        let mut edits = json::Edits::default();
        edits.replace(5..8, mask);
        let masked = original.edited_in(&mut edits, |_len| Some(String::new())).unwrap();
        let inherited = request.after_edit(&original, &masked);
        assert_eq!(inherited.known.lock().len(), 1);
        let after = keys(&inherited, &masked);
        assert_eq!(inherited.known.lock().len(), 2);
        assert_eq!(after, keys(&begin(&secret, "a"), &masked));
        assert_eq!([after[0] == before[0], after[1] == before[1]], [false, true]);
    }
}

#[tokio::test]
async fn a_full_table_keeps_the_results_of_a_small_tenant() {
    let secret = FingerprintSecret::default();
    let table = ResultTable::new(100_000, LIFETIME);
    let small = begin(&secret, "small");
    let large = begin(&secret, "large");
    table.insert(&small, ResultKey(0), 's', 1_000);
    (0..500).for_each(|key| table.insert(&large, ResultKey(key), 'l', 1_000));
    assert_eq!(table.get(&small, ResultKey(0)), Some('s'));
    assert!((50..100).contains(&(0..500).filter_map(|key| table.get(&large, ResultKey(key))).count()));
}

#[tokio::test]
async fn a_result_goes_when_it_is_idle_or_its_tenant_is_deleted_or_turns_retention_off() {
    let request = begin(&FingerprintSecret::default(), "acme");
    let table = ResultTable::new(100_000, LIFETIME);
    let stays = |catalog: &Catalog, deleted: &[TenantId], idle: Duration| {
        table.insert(&request, ResultKey(0), (), 0);
        table.sweep(&Retention { catalog, deleted, now: request.created + idle });
        table.get(&request, ResultKey(0)).is_some()
    };
    let mut catalog = fixtures::catalog();
    assert!(!stays(&Catalog::default(), &[], Duration::ZERO));
    assert!(stays(&catalog, &[], LIFETIME / 2));
    assert!(!stays(&catalog, &[], LIFETIME));
    assert!(!stays(&catalog, &["acme".parse().unwrap()], Duration::ZERO));
    let mut tenant = catalog.tenants.get(&request.tenant).unwrap().clone();
    Arc::make_mut(&mut tenant.policy).retain_prompts = Some(false);
    catalog.tenants.insert(request.tenant.clone(), tenant);
    assert!(!stays(&catalog, &[], Duration::ZERO));
}

fn begin(secret: &FingerprintSecret, tenant: &str) -> Fingerprints {
    secret.begin(&Host::real(), &tenant.parse().unwrap(), Bytes::new())
}
