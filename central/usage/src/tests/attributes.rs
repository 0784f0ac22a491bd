//! Totals, listings and searches by labels and tags.

use wire::attributes::TextSet;

use super::*;

#[test]
fn a_request_counts_in_the_row_of_each_tag_and_once_in_the_total() {
    assert_eq!(costs("tag", &[]), "15: =8 it's 100%=3 job:a=1 job:b=6 jobs:c=4");
}

#[test]
fn labels_and_named_tags_divide_the_total() {
    assert_eq!(costs("label:team", &[]), "15: =12 ads=2 search=1");
    assert_eq!(costs("tag:job", &[]), "15: =8 a=1 b=6");
}

#[test]
fn filters_match_whole_items_and_all_must_hold() {
    assert_eq!(costs("app", &[("tag", "job:b"), ("tag", "it's 100%")]), "2: app=2");
    assert_eq!(costs("app", &[("tag", "job")]), "0: ");
    assert_eq!(costs("app", &[("tag", "")]), "8: app=8");
    assert_eq!(costs("app", &[("label:team", ""), ("tag:job", "b"), ("app", "app")]), "4: app=4");
}

#[test]
fn tags_that_totals_merge_are_found_in_receipts_while_these_are_kept() {
    let mut store = store_with(&[
        (1, "job:a\nteam:x", ""),
        (2, "job:_more\nteam:x", "job:b\nteam:x"),
        (4, "job:_more\nteam:x", "job:a\nteam:x"),
    ]);
    assert_eq!(report(&store, "tag:job", &[]), ("7: a=5 b=2".to_owned(), false));
    assert_eq!(report(&store, "tag", &[("tag", "job:b")]), ("2: job:b=2 team:x=2".to_owned(), false));
    let filter = UsageFilter { equal: vec![(Dimension::Tag, word("job:a"))], ..UsageFilter::default() };
    assert_eq!(store.view().list(&ReceiptQuery { filter, after: None, limit: 9 }).unwrap().receipts.len(), 2);
    for (is_negated, expected) in [(false, 2), (true, 1)] {
        let any_of = vec![SearchCondition::Equal(Dimension::Tag, word("job:a"))];
        let search = ReceiptSearch {
            terms: vec![SearchTerm { is_negated, any_of }],
            tenants: None,
            from: WallMs::from_millis(START),
            to: WallMs::from_millis(START + HOUR_MS),
            before: None,
            limit: 9,
            bucket_ms: HOUR_MS,
            skips_counts: false,
        };
        let found = store.view().search(&search).unwrap();
        let counted: u64 = found.counts.values().map(|counts| counts.complete).sum();
        assert_eq!((found.receipts.len() as u64, counted), (expected, expected));
    }

    let far = WallMs::from_millis(START + 1_000 * HOUR_MS);
    while store
        .prune(&PrunePolicy { receipts_from: far, hours_from: WallMs::default(), unexported: None })
        .unwrap()
    {}
    assert_eq!(report(&store, "tag:job", &[]), ("7: _more=6 a=1".to_owned(), true));
    assert_eq!(report(&store, "tag:team", &[]), ("7: x=7".to_owned(), false));
}

#[test]
fn a_set_that_is_merged_whole_may_hide_any_tag() {
    let store = store_with(&[(1, "_more", "beta\nteam:x"), (2, "_more\nteam:y", "gamma\nteam:y")]);
    assert_eq!(report(&store, "tag:team", &[]).0, "3: x=1 y=2");
    assert_eq!(report(&store, "app", &[("tag", "gamma")]).0, "2: app=2");
}

/// A store of receipts, each with its cost, its tags in totals, and its own tags if those differ.
fn store_with(rows: &[(u64, &str, &str)]) -> UsageStore {
    store_of(rows.iter().map(|(cost, tags, all_tags)| {
        let mut one = Receipt { cost: NanoUsd(*cost), ..receipt(1) };
        one.routing.attributes.tags = TextSet::from_lines(tags);
        one.routing.all_tags = TextSet::from_lines(all_tags);
        one
    }))
}

fn store_of(receipts: impl IntoIterator<Item = Receipt>) -> UsageStore {
    let receipts = Arc::new(receipts.into_iter().map(|one| (word("edge"), one)).collect());
    let mut store = UsageStore::open(&StoreLocation::Memory).unwrap();
    store.append(span(0, 1), &[EntryReceipts { receipts, ..batch(1) }]).unwrap();
    store
}

fn costs(by: &str, equal: &[(&str, &str)]) -> String {
    let rows = [
        (1, "team=search", "job:a\nit's 100%"),
        (2, "team=ads\nteams=x", "job:b\nit's 100%"),
        (4, "teams=x", "job:b\njobs:c"),
        (8, "", ""),
    ];
    let receipts = rows.map(|(cost, labels, tags)| {
        let mut one = Receipt { cost: NanoUsd(cost), ..receipt(1) };
        one.routing.attributes.labels = TextSet::from_lines(labels);
        one.routing.attributes.tags = TextSet::from_lines(tags);
        one
    });
    report(&store_of(receipts), by, equal).0
}

/// The total and the cost of each value, and whether these are marked as incomplete.
fn report(store: &UsageStore, by: &str, equal: &[(&str, &str)]) -> (String, bool) {
    let equal = equal.iter().map(|(name, value)| (word(name), (*value).to_owned())).collect();
    let whole =
        UsageQuery { filter: UsageFilter { equal, ..UsageFilter::default() }, ..UsageQuery::default() };
    let total = sum(&store.view().totals(&whole).unwrap().groups).cost;
    let totals = store.view().totals(&UsageQuery { by: vec![word(by)], ..whole }).unwrap();
    let rows: Vec<_> =
        totals.groups.iter().map(|one| format!("{}={}", one.values[0], one.total.cost)).collect();
    (format!("{total}: {}", rows.join(" ")), totals.kept_from.is_some())
}
