//! The store's limits, its search and the query language.

use wire::ledger::Outcome;

use super::*;

fn hash_user(name: &str) -> Result<Vec<String>, String> {
    if name.is_empty() {
        Err("must have a name".to_owned())
    } else {
        Ok(vec!["hash-of-a-namesake".to_owned(), format!("hash-of-{name}")])
    }
}

fn region(name: &str) -> RegionName {
    name.parse().unwrap()
}

/// A success of `tenant` that ended at `number` seconds.
fn row(number: u64, tenant: &str) -> RequestRow {
    let at = WallMs::from_millis(number * 1_000);
    RequestRow {
        tenant: tenant.parse().ok(),
        outcome: Outcome::Complete,
        status: Some(200),
        ..RequestRow::new(RequestId(number.into()), at, "edge-eu".parse().unwrap(), region("eu"))
    }
}

fn store(bytes: usize) -> RecentRequests {
    RecentRequests::new(RecentLimits { bytes, per_second: 20 }, WallMs::default())
}

fn add(store: &RecentRequests, class: RecentClass, row: RequestRow) {
    store.record(class, row, RequestTimeline::default(), None, Residency::default());
}

fn query(text: &str) -> SearchQuery {
    let filter = RequestFilter::parse(text, &hash_user).unwrap();
    SearchQuery { filter, to: WallMs::from_millis(3_600_000), limit: 1_000, ..SearchQuery::default() }
}

fn ends(reply: &SearchReply) -> Vec<u64> {
    reply.rows.iter().map(|row| row.ended.as_millis() / 1_000).collect()
}

fn find(store: &RecentRequests, number: u128, tenants: TenantScope, reader: &str) -> FindReply {
    store.find(&FindQuery { request: RequestId(number), tenants, reads_failure_log: false }, &region(reader))
}

#[test]
fn terms_select_by_every_kind_of_field() {
    let store = store(1 << 20);
    let served = RequestRow {
        requested_model: "chat".parse().ok(),
        model: "llama:8b".parse().ok(),
        served_by: Some("peer:us".to_owned()),
        country: Some("DE".to_owned()),
        user: Some("hash-of-ann".to_owned()),
        total_us: Some(600_000),
        ..row(1, "acme")
    };
    let refused = RequestRow {
        outcome: Outcome::Failed,
        status: Some(429),
        code: Some("rate_limited".to_owned()),
        marks: vec![RequestMark::Refused],
        ..row(2, "acme")
    };
    add(&store, RecentClass::Success, served);
    add(&store, RecentClass::Refused, refused);
    add(
        &store,
        RecentClass::Trouble,
        RequestRow { outcome: Outcome::Failed, status: Some(502), ..row(3, "globex") },
    );
    let cases: [(&str, &[u64]); 15] = [
        ("", &[3, 2, 1]),
        ("tenant:acme", &[2, 1]),
        ("outcome:failed", &[3]),
        ("tenant:acme outcome:failed,refused", &[2]),
        ("tenant:acme,globex -outcome:refused", &[3, 1]),
        ("status:5xx,200", &[3, 1]),
        ("code:rate_limited is:refused", &[2]),
        ("model:chat model:llama:8b", &[1]),
        ("served_by:peer served_by:peer:us", &[1]),
        ("country:de user:ann", &[1]),
        ("slower:599ms", &[1]),
        ("slower:1s", &[]),
        ("-country:DE region:eu edge:edge-eu", &[3, 2]),
        ("req_00000000000000000000000000000003", &[3]),
        ("tenant:acm", &[]),
    ];
    for (text, expected) in cases {
        assert_eq!(ends(&store.search(&query(text), &region("eu"))), expected, "{text}");
    }
}

#[test]
fn a_mistake_is_named_by_its_position_and_not_quoted() {
    let many = "tenant:a ".repeat(33);
    for (text, expected) in [
        ("tenant:acme sk-secret", "term 2 must be a request id or FIELD:VALUE"),
        ("sk-secret:1", "term 1 has an unknown field; use request, tenant"),
        ("outcome:sk-secret", "term 1 needs complete, failed"),
        ("code:sk-secret", "term 1 needs an error code after `code:`"),
        ("served_by:remote", "term 1 needs local, direct, peer"),
        ("served_by:local:eu", "term 1 needs local, direct, peer"),
        ("operation:sk-secret", "term 1 needs one of chat, embeddings"),
        ("user_hash:ann", "term 1 needs 16 hexadecimal digits"),
        ("tenant:", "term 1 needs a value"),
        ("status:9xx", "term 1 needs a status"),
        ("slower:5", "term 1 needs a duration"),
        ("req_12", "term 1 needs req_ and 32"),
        (many.as_str(), "must have at most 32 values"),
    ] {
        let error = RequestFilter::parse(text, &hash_user).unwrap_err();
        assert!(error.starts_with(expected) && !error.contains("secret"), "{text}: {error}");
    }
}

#[test]
fn a_mutated_query_is_refused_or_reaches_the_edge_unchanged() {
    fuzzing::check_text(&["tenant:acme,b -status:4xx slower:20ms is:retry user:ann country:de"], |text| {
        if let Ok(filter) = RequestFilter::parse(text, &hash_user) {
            let sent = RecentQuery::Search(SearchQuery { filter, ..SearchQuery::default() });
            assert_eq!(
                serde_json::from_str::<RecentQuery>(&serde_json::to_string(&sent).unwrap()).unwrap(),
                sent
            );
        }
    });
}

#[test]
fn pages_continue_after_their_cursor_and_the_histogram_counts_all_of_them_by_weight() {
    let store = store(1 << 20);
    (1..=4).for_each(|number| add(&store, RecentClass::Success, row(number, "acme")));
    add(&store, RecentClass::Success, RequestRow { weight: 10, ..row(70, "acme") });
    let first = store.search(&SearchQuery { limit: 2, ..query("") }, &region("eu"));
    let cursor = SearchCursor { ended: first.rows[1].ended, request: RequestId(4) };
    let before = Some(cursor.to_string().parse().unwrap());
    let second = store.search(&SearchQuery { limit: 2, before, ..query("") }, &region("eu"));
    assert_eq!((ends(&first), ends(&second)), (vec![70, 4], vec![3, 2]));
    assert_eq!((second.histogram[0].complete, second.histogram[1].complete), (4, 10));
    assert!(second.sampled && first.histogram == second.histogram);
}

#[test]
fn a_histogram_of_any_range_has_at_most_120_intervals() {
    for (from, span) in [(0, 0), (999, 119_000), (1, 119_001), (59_999, 3_600_000), (7, u64::MAX - 7)] {
        let (from, to) = (WallMs::from_millis(from), WallMs::from_millis(from + span));
        let histogram = SearchQuery { from, to, ..SearchQuery::default() }.empty_histogram();
        assert!((1..=120).contains(&histogram.len()) && histogram[0].from <= from, "{span}");
    }
}

#[test]
fn a_flood_evicts_only_its_own_class_and_the_search_says_from_when_it_is_complete() {
    let store = store(64 * 1024);
    add(&store, RecentClass::Trouble, row(1, "acme"));
    (2..=1_000).for_each(|number| add(&store, RecentClass::Success, row(number, "acme")));
    let reply = store.search(&query(""), &region("eu"));
    let kept = ends(&reply);
    assert!((16..=32 * 1024 / ENTRY_BYTES).contains(&kept.len()), "{}", kept.len());
    assert_eq!((kept[0], kept[kept.len() - 1]), (1_000, 1));
    assert_eq!(reply.kept_from.as_millis() / 1_000 + 1, kept[kept.len() - 2]);
}

#[test]
fn a_record_reaches_only_its_tenant_and_the_regions_of_its_residency() {
    let store = store(1 << 20);
    let residency = std::iter::once(region("eu")).collect();
    store.record(RecentClass::Success, row(1, "acme"), RequestTimeline::default(), None, residency);
    add(&store, RecentClass::Anonymous, row(2, ""));
    let of = |tenant: &str| TenantScope(Some([tenant.parse().unwrap()].into()));

    let abroad = store.search(&query(""), &region("us"));
    assert_eq!((ends(&abroad), abroad.withheld, abroad.histogram[0].complete), (vec![2], 1, 1));
    assert_eq!(find(&store, 1, of("acme"), "us"), FindReply::withheld());
    assert!(find(&store, 1, of("acme"), "eu").recent.is_some());

    for reader in ["eu", "us"] {
        let foreign = store.search(&SearchQuery { tenants: of("globex"), ..query("") }, &region(reader));
        assert_eq!((foreign.rows.len(), foreign.withheld), (0, 0));
        assert_eq!(find(&store, 1, of("globex"), reader), FindReply::default());
    }
}

#[test]
fn a_store_without_memory_samples_nothing() {
    let store = store(0);
    assert_eq!(store.sample(RecentClass::Trouble, RequestId(0), Mono::ZERO), None);
    assert_eq!(store.search(&query(""), &region("eu")).kept_from, query("").to);
}
