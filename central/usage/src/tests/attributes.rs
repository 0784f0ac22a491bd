//! Totals and spend by labels and tags.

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

/// The total and the cost of each value, on which both kinds of query must agree.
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
        (word::<Name>("edge"), one)
    });
    let mut store = UsageStore::open(&StoreLocation::Memory).unwrap();
    store.append(span(0, 1), &[EntryReceipts { receipts: Arc::new(receipts.to_vec()), ..batch(1) }]).unwrap();
    let equal = equal.iter().map(|(name, value)| (word(name), (*value).to_owned())).collect();
    let by: Dimension = word(by);
    let filter = UsageFilter { equal, ..UsageFilter::default() };

    let totals =
        store.view().totals(&UsageQuery { by: vec![by], filter: filter.clone(), ..everything() }).unwrap();
    let hours = START / HOUR_MS..START / HOUR_MS + 1;
    let query = SpendQuery { by, hours, step: Dimension::Hour, zone: None, filter, ranks: 0..9, charted: 9 };
    let spend = store.view().spend(&query).unwrap();

    assert!(spend.groups.iter().all(|group| group.costs == [group.totals.current.cost]));
    let mut of_spend: Vec<_> =
        spend.groups.iter().map(|one| format!("{}={}", one.value, one.totals.current.cost)).collect();
    of_spend.sort();
    let of_totals: Vec<_> =
        totals.groups.iter().map(|one| format!("{}={}", one.values[0], one.total.cost)).collect();
    assert_eq!(of_spend, of_totals);
    format!("{}: {}", spend.totals.current.cost, of_totals.join(" "))
}
