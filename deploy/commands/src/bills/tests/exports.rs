//! Bills in the shapes that providers export and spreadsheets save. The figures are made up.

use super::*;

const MODELS: [(&str, &str); 7] = [
    ("large", "gpt-4.1"),
    ("gpt-4.1-mini", "my-deployment"),
    ("omni", "gpt-4o-2024-08-06"),
    ("small", "gpt-4o-mini"),
    ("o4-mini", "o4-mini"),
    ("sonnet", "us.anthropic.claude-sonnet-4-5-20250929-v1:0"),
    ("nova", "amazon.nova-lite-v1:0"),
];

/// Each line as `day model amounts`, with costs in micro-dollars.
fn sums_with(text: &str, given: &ColumnMapping) -> Vec<String> {
    let upstream_names = MODELS.map(|(ours, theirs)| (ours.to_owned(), theirs.to_owned()));
    let names =
        ModelNameMap::new(upstream_names.into(), [("USE1-Odd-input-tokens".into(), "large".into())].into());
    let bill = Bill::parse("f", text, given).unwrap().with_provider_names(&names);
    let line = |(key, billed): (&LineKey, &bill::BilledLine)| {
        let amounts = billed.quantities.iter().map(|(quantity, billed)| match quantity {
            Quantity::Cost => format!(" ${}", billed.amount / 1_000),
            _count => format!(" {}", billed.amount),
        });
        format!("{} {}{}", bill.granularity.format(key.period), key.model, amounts.collect::<String>())
    };
    bill.lines.iter().map(line).collect()
}

fn sums(text: &str) -> Vec<String> {
    sums_with(text, &ColumnMapping::default())
}

#[test]
fn the_exports_of_openai_and_anthropic_need_no_options() {
    let usage = "start_time,start_time_iso,project_id,num_model_requests,model,input_tokens,output_tokens,input_cached_tokens
1767225600,2026-01-01T00:00:00+00:00,,,,,,
1767312000,2026-01-02T00:00:00+00:00,a,2.0,gpt-4.1-2025-04-14,2000.0,1000.0,0.0
1767315600,2026-01-02T01:00:00+00:00,b,1.0,gpt-4.1-2025-04-14,10.0,5.0,4.0
";
    assert_eq!(sums(usage), ["2026-01-02 gpt-4.1 3 2010 4 1005"]);
    let cost = r#"start_time_iso,amount_value,amount_currency,line_item
2026-01-02T00:00:00,0E-6176,usd,"gpt-4.1-2025-04-14, cached input"
2026-01-02T00:00:00,0.004000000000000000000000,usd,"gpt-4.1-2025-04-14, input"
2026-01-02T00:00:00,8E-3,usd,"gpt-4.1-2025-04-14, output"
2026-01-02T00:00:00,1,usd,"gpt-4o-2024-05-13, output"
"#;
    assert_eq!(sums(cost), ["2026-01-02 gpt-4.1 $12000", "2026-01-02 gpt-4o-2024-05-13 $1000000"]);
    let sonnet = MODELS[5].1;
    let usage = "usage_date_utc,model_version,context_window,usage_input_tokens_no_cache,usage_input_tokens_cache_write_5m,\
usage_input_tokens_cache_write_1h,usage_input_tokens_cache_read,usage_output_tokens
2026-01-02,claude-sonnet-4-5-20250929,≤ 200k,100,20,3,50,7
2026-01-02,claude-sonnet-4-5-20250929,> 200k,1000,0,0,0,1
";
    assert_eq!(sums(usage), [format!("2026-01-02 {sonnet} 1123 50 8")]);
    let cost = "usage_date_utc,model,token_type,cost_usd,list_price_usd
2026-01-02,--,--,0.00,0.00
2026-01-02,Claude Sonnet 4.5,input_no_cache,0.17,0.18
2026-01-02,Claude Sonnet 4.5,output,0.20,0.21
";
    assert_eq!(sums(cost), [format!("2026-01-02 {sonnet} $370000")]);
    // Each of the two cells may be off by half a cent.
    let bill = read(cost).unwrap();
    assert_eq!(bill.lines.values().next().unwrap().quantities[&Quantity::Cost].rounding_error, 10_000_000);
}

#[test]
fn the_reports_of_azure_and_aws_need_no_options_and_other_services_are_skipped() {
    let azure = "Date,MeterCategory,MeterName,Quantity,CostInBillingCurrency,BillingCurrency
01/02/2026,Cognitive Services,gpt 4.1 Inp glbl Tokens,2,0.004,USD
01/02/2026,Cognitive Services,gpt 4.1 Outp glbl Tokens,1,0.008,USD
01/02/2026,Foundry Models,gpt 4.1 mini cached Inp regnl Tokens,1,0.5,USD
01/02/2026,Cognitive Services,gpt-4o-0806-Inp-glbl Tokens,1,1,USD
01/02/2026,Cognitive Services,o4-mini 0416 Inp Data Zone Tokens,1,2,USD
01/02/2026,Storage,P30 LRS Disk,1,90,USD
";
    let expected =
        ["gpt-4.1 $12000", "gpt-4o-2024-08-06 $1000000", "my-deployment $500000", "o4-mini $2000000"];
    assert_eq!(sums(azure), expected.map(|line| format!("2026-01-02 {line}")));
    assert_eq!(read(azure).unwrap().skipped.into_values().collect::<Vec<_>>(), [[7]]);
    assert!(read(&azure.replace("USD", "EUR")).unwrap_err()[0].contains("costs are in \"EUR\""));
    let aws = "lineItem/UsageStartDate,lineItem/ProductCode,lineItem/UsageType,lineItem/UnblendedCost,product/ProductName
2026-01-02T13:00:00Z,AmazonBedrock,USE1-NovaLite-input-tokens,1.5E-3,Amazon Bedrock
2026-01-02T14:00:00Z,AmazonBedrock,USE1-NovaLite-output-tokens,0.001,Amazon Bedrock
2026-01-02T14:00:00Z,AmazonBedrock,USE1-Odd-input-tokens,3,Amazon Bedrock
2026-01-02T14:00:00Z,AmazonBedrock,EUW1-Claude4.5Sonnet-cache-read-input-token-count,1,Amazon Bedrock
2026-01-02T14:00:00Z,4x7k,USE1-MP:USE1_InputTokenCount-Units,1,Claude Sonnet 4.5 (Amazon Bedrock Edition)
2026-01-02T14:00:00Z,AmazonEC2,USE1-BoxUsage:m5.large,80,Amazon Elastic Compute Cloud
";
    let expected = ["amazon.nova-lite-v1:0 $2500", "gpt-4.1 $3000000", &format!("{} $2000000", MODELS[5].1)]
        .map(|line| format!("2026-01-02 {line}"));
    assert_eq!(sums(aws), expected);
    assert_eq!(sums(&aws.replace("lineItem/Usage", "line_item_usage_")), expected);
}

#[test]
fn a_bill_that_went_through_a_spreadsheet_reads_like_the_clean_one() {
    for text in [
        "day,model,input_tokens,cost\n2026-01-02,large,2000,1234.5\n",
        "day,model,input_tokens,requests,cost,Remarks\n2026-01-02,large,2000,N/A,1234.5,checked\n",
        "sep=;\nDay;Model;Input Tokens;Cost;\n2026-01-02;large;2.000;1.234,50 $;\n;;;;\nTotal;;2.000;1.234,50;\n",
        "Bill for \"January\n\nDATE\tMODEL\tinput-tokens\tCost (USD)\n2 Jan 2026\tlarge\t2,000\t$1,234.50\n\t\t2,000\t1234.5\n",
        ",day,model,input_tokens,cost\n0,2026-01-02 00:00:00,large,2000.0,1.2345e3\nExported on Monday\n",
    ] {
        assert_eq!(sums(text), ["2026-01-02 gpt-4.1 2000 $1234500000"], "{text}");
    }
    assert!(read("day,model,cost,\n2026-01-02,m,1,234.5\n").unwrap_err()[0].contains("without a heading"));
    assert!(read("day,model,cost\n2026-01-02,m,NaN\n").unwrap_err()[0].contains("nothing to compare"));
    assert!(read("day,model,cost (€)\n").unwrap_err()[0].contains("unknown column"));
}

#[test]
fn lines_that_differ_in_an_ignored_column_and_columns_of_one_quantity_are_summed() {
    let given = ColumnMapping {
        renamed: ["Usage", "Fees"].map(|theirs| (theirs.to_owned(), "cost".to_owned())).into(),
        ignored: ["kind".to_owned()].into(),
        date_order: Some(DateOrder::Dmy),
        ..ColumnMapping::default()
    };
    let text = "day,model,Kind,usage,fees\n02.01.2026,large,use,0.5,0.25\n02.01.2026,large,credit,-1,\n";
    assert_eq!(sums_with(text, &given), ["2026-01-02 gpt-4.1 $-250000"]);
    assert!(
        Bill::parse("f", &text.replace("credit", "use"), &given).unwrap_err()[0].what.contains("as line 2")
    );
}
