//! Tests with bills generated from recorded usage and then altered.

mod exports;

use std::collections::BTreeMap;

use proptest::prelude::*;
use usage_store::ReceiptTotal;

use super::*;

type UsageByKey = BTreeMap<LineKey, RecordedUsage>;
type Counts = (u64, u64, u64, u64, u64);

fn read(text: &str) -> Result<Bill, Vec<String>> {
    Bill::parse("bill.csv", text, &ColumnMapping::default())
        .map_err(|faults| faults.iter().map(ToString::to_string).collect())
}

/// Usage for a few days, models and keys; every entry has calls.
fn recorded_usage() -> impl Strategy<Value = UsageByKey> {
    let subject = (20_000i64..20_010, 0usize..3, 0usize..2);
    let total = (1u64..50, 0u64..1 << 40, 0u64..1 << 20, 0u64..1 << 40, 0u64..1 << 50);
    proptest::collection::btree_map(subject, total, 1..20).prop_map(|all| {
        let counted = |(subject, counts): ((i64, usize, usize), Counts)| {
            let (period, model, key) = subject;
            let (calls, fresh, cached, output, cost) = counts;
            let model = ["gpt, large", "embed", "\"quoted\""][model].to_owned();
            let total = ReceiptTotal {
                calls,
                attempts: calls,
                estimated: 0,
                input: fresh + cached,
                cached_input: cached,
                output,
                cost,
                ..ReceiptTotal::default()
            };
            (LineKey { period, model, key: Some(["a", "b"][key].to_owned()) }, RecordedUsage(total))
        };
        all.into_iter().map(counted).collect()
    })
}

/// A bill that matches the recorded usage exactly.
fn matching_bill(recorded_usage: &UsageByKey) -> String {
    let mut text =
        "output_tokens,day,key,model,requests,input_tokens,cached_tokens,uncached_input_tokens,cost\r\n"
            .to_owned();
    for (subject, RecordedUsage(total)) in recorded_usage {
        let model = subject.model.replace('"', "\"\"");
        let cost = settings::decimal::text(base::NanoUsd(total.cost));
        text += &format!(
            "{},{},{},\"{model}\",{},{},{},{},{cost}\r\n",
            total.output,
            Granularity::Day.format(subject.period),
            subject.key.as_deref().unwrap_or_default(),
            total.calls,
            total.input,
            total.cached_input,
            total.input - total.cached_input,
        );
    }
    text
}

fn states(lines: &[ComparedLine]) -> Vec<MatchState> {
    lines.iter().map(|line| line.state).collect()
}

proptest! {
    #[test]
    fn a_bill_that_says_what_was_counted_agrees_in_every_line(books in recorded_usage()) {
        let bill = read(&matching_bill(&books)).unwrap();
        let lines = reconcile(&bill, &books, Tolerance::default());
        prop_assert_eq!(lines.len(), books.len());
        prop_assert!(lines.iter().all(|line| line.state == MatchState::Agrees));
        prop_assert!(lines.iter().all(|line| line.quantities.values().all(|figure| figure.excess() == 0)));
    }

    #[test]
    fn what_is_spoiled_is_found_where_it_is_and_by_how_much(
        books in recorded_usage(), chosen: prop::sample::Index, more in 1i64..1_000, what in 0usize..3
    ) {
        let at = chosen.index(books.len());
        let mut bill = read(&matching_bill(&books)).unwrap();
        let subject = books.keys().nth(at).unwrap().clone();
        let mut expected = vec![MatchState::Agrees; books.len()];
        let mut counted = books;
        expected[at] = match what {
            0 => {
                bill.lines.get_mut(&subject).unwrap().quantities.get_mut(&Quantity::Output).unwrap().amount += more;
                MatchState::Differs
            }
            1 => {
                bill.lines.remove(&subject);
                MatchState::NotBilled
            }
            _ => {
                counted.remove(&subject);
                MatchState::NotOurs
            }
        };
        let lines = reconcile(&bill, &counted, Tolerance::default());
        prop_assert_eq!(states(&lines), expected);
        if what == 0 {
            prop_assert_eq!(lines[at].quantities[&Quantity::Output].excess(), i128::from(more));
        }
        // Whatever their state, the lines add up to the full billed and recorded amounts.
        let sum = |of: fn(&AmountComparison) -> i128| -> i128 {
            lines.iter().map(|line| of(&line.quantities[&Quantity::Cost])).sum()
        };
        prop_assert_eq!(sum(|figure| figure.counted.into()), counted.values().map(|one| i128::from(one.0.cost)).sum::<i128>());
        let billed = bill.lines.values().map(|billed| billed.quantities[&Quantity::Cost].amount);
        prop_assert_eq!(sum(|figure| figure.billed.into()), i128::from(billed.sum::<i64>()));
    }

    #[test]
    fn a_tolerance_takes_what_lies_within_it_and_nothing_beyond(
        counted in 0u64..1 << 40, billed in 0u64..1 << 40, tolerance in 0u64..=1_000_000
    ) {
        let subject = LineKey { period: 1, model: "m".to_owned(), key: None };
        let total = ReceiptTotal { calls: 1, input: counted, ..ReceiptTotal::default() };
        let text = format!("day,model,input_tokens\n1970-01-02,m,{billed}\n");
        let recorded_usage = BTreeMap::from([(subject, RecordedUsage(total))]);
        let lines = reconcile(&read(&text).unwrap(), &recorded_usage, Tolerance(tolerance));
        let within = u128::from(counted.abs_diff(billed)) * 1_000_000 <= u128::from(tolerance) * u128::from(counted);
        prop_assert_eq!(lines[0].state == MatchState::Agrees, within);
    }

    #[test]
    fn no_text_brings_the_reader_down_and_each_mistake_has_a_place_in_it(text in "[\"0-9,.\n\rTZ:a-c-]{0,80}") {
        let text = format!("day,model,cost\n2026-01-01,{text}");
        if let Err(faults) = Bill::parse("f", &text, &ColumnMapping::default()) {
            let lines = u32::try_from(text.matches('\n').count()).unwrap() + 1;
            prop_assert!(!faults.is_empty());
            prop_assert!(faults.iter().all(|fault| (1..=lines).contains(&fault.line) && fault.column >= 1));
        }
    }
}

#[test]
fn mistakes_are_told_all_at_once_with_place_and_mend() {
    let told = read("day,model,Paid,requests,requests\n").unwrap_err();
    assert!(
        told[0].starts_with("bill.csv:1:11: Paid: unknown column; expected day or hour, model"),
        "{told:?}"
    );
    assert!(told[0].ends_with("map it with --column NAME=Paid, or skip it with --ignore Paid"), "{told:?}");
    assert!(told[1].starts_with("bill.csv:1:25: requests: duplicate column"), "{told:?}");
    let text = "day,model,requests,cost\n2026-01-01,m,7,0.1\n2026-13-01,m,-7,€1\n2026-01-01,,1,1\n2026-01-01,m,1,1\n2026-01-02,m,1\n";
    let told = read(text).unwrap_err();
    for expected in [
        "bill.csv:3:1: day: \"2026-13-01\" is not a valid time; use a day such as 2026-01-31",
        "bill.csv:3:14: requests: \"-7\" is not a whole number",
        "bill.csv:3:17: cost: \"€1\" is not an amount of dollars",
        "bill.csv:4:12: model: is empty",
        "bill.csv:5:1: has the same time, model and key as line 2; merge the lines",
        "bill.csv:6:1: has 3 cells, but the header has 4",
    ] {
        assert!(told.iter().any(|fault| fault.starts_with(expected)), "{expected}\n{told:#?}");
    }
    assert_eq!(told.len(), 6, "{told:#?}");
    assert!(
        read("hour,model,cost\n2026-01-01T00:30:00Z,m,1\n").unwrap_err()[0]
            .contains("is not the start of an hour")
    );
    assert_eq!(
        read("").unwrap_err(),
        ["bill.csv:1:1: the file is empty; the first line must name the columns"]
    );
    assert!(read("day,model\n").unwrap_err()[0].contains("no column to compare"));
    assert!(
        read("day,model,cost\n2026-01-01,\"m,1\n").unwrap_err()[0]
            .starts_with("bill.csv:2:12: this quotation")
    );
}

#[test]
fn columns_and_models_may_have_the_providers_names() {
    let columns = ColumnMapping {
        renamed: BTreeMap::from([
            ("Usage (in)".to_owned(), "input_tokens".to_owned()),
            ("Date".to_owned(), "day".to_owned()),
        ]),
        ignored: ["Project".to_owned()].into(),
        ..ColumnMapping::default()
    };
    let text = "Date,Project,model,Usage (in)\n2026-01-01,x,large-2026,3\n2026-01-01,y,fast,4\n2026-01-01,z,vendor/large,5\n";
    let bill = Bill::parse("f", text, &columns).unwrap();
    let theirs = [("fast", "vendor/fast"), ("large", "vendor/large")]
        .map(|(ours, theirs)| (ours.to_owned(), theirs.to_owned()));
    let given = BTreeMap::from([("large-2026".to_owned(), "large".to_owned())]);
    let names = ModelNameMap::new(theirs.into(), given);
    let bill = bill.with_provider_names(&names);
    let sums: Vec<_> = bill
        .lines
        .iter()
        .map(|(subject, billed)| {
            (subject.model.as_str(), billed.quantities[&Quantity::Input].amount, billed.lines.clone())
        })
        .collect();
    assert_eq!(sums, [("vendor/fast", 4, vec![3]), ("vendor/large", 8, vec![2, 4])]);
    assert_eq!([names.for_catalog_model("fast"), names.for_catalog_model("gone")], ["vendor/fast", "gone"]);
}

#[test]
fn a_cost_agrees_as_far_as_the_bill_has_digits_and_ours_are_rounded_up() {
    let subject = |model: &str| LineKey { period: 20_454, model: model.to_owned(), key: None };
    let total = |calls, cost| RecordedUsage(ReceiptTotal { calls, cost, ..ReceiptTotal::default() });
    let recorded_usage = BTreeMap::from([
        (subject("cents"), total(9, 1_234_999_999)),
        (subject("off"), total(9, 1_246_000_000)),
        (subject("silent"), total(9, 7)),
    ]);
    let bill = read(
        "day,model,cost,requests\n2026-01-01,cents,1.23,\n2026-01-01,off,1.24,9\n2026-01-01,silent,,9\n",
    )
    .unwrap();
    let lines = reconcile(&bill, &recorded_usage, Tolerance::default());
    assert_eq!(states(&lines), [MatchState::Agrees, MatchState::Differs, MatchState::Agrees]);
    assert_eq!(lines[1].quantities[&Quantity::Cost].percent().unwrap(), "-0.48");
    let exact = read("day,model,cost\n2026-01-01,off,1.245999989\n2026-01-01,cents,1.234999989\n2026-01-01,silent,0.00000000749\n").unwrap();
    assert_eq!(
        states(&reconcile(&exact, &recorded_usage, Tolerance::default())),
        [MatchState::Agrees, MatchState::Differs, MatchState::Agrees]
    );
    assert_eq!("0.5".parse(), Ok(Tolerance(5_000)));
    for bad in ["", "-1", "101", "1e1", "0.00001"] {
        assert!(bad.parse::<Tolerance>().is_err(), "{bad}");
    }
}
