//! Checks that the alert rules, their tests, the runbook and the dashboards agree with each other and with the metrics.
//! `tests/real/monitoring.sh` runs them in Prometheus.

const ALERTS: &str = include_str!("../../../../deploy/monitoring/alerts.rules.yml");
const RECORDS: &str = include_str!("../../../../deploy/monitoring/recording.rules.yml");
const RULE_TESTS: &str = include_str!("../../../../deploy/monitoring/rules.test.yml");
const RUNBOOK: &str = include_str!("../../../../docs/operate/monitoring.md");
const DASHBOARDS: [&str; 5] = [
    include_str!("../../../../deploy/monitoring/dashboards/overview.json"),
    include_str!("../../../../deploy/monitoring/dashboards/models.json"),
    include_str!("../../../../deploy/monitoring/dashboards/providers.json"),
    include_str!("../../../../deploy/monitoring/dashboards/tenants.json"),
    include_str!("../../../../deploy/monitoring/dashboards/mesh.json"),
];

#[test]
fn every_alert_has_a_test_and_a_runbook_entry() {
    let alerts: Vec<_> = ALERTS.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).collect();
    let (_, runbook) = RUNBOOK.split_once("\n## Runbook\n").unwrap();
    let entries: Vec<_> = runbook.lines().filter_map(|line| line.strip_prefix("### ")).collect();
    assert!(!alerts.is_empty());
    assert_eq!(alerts, entries);
    for alert in alerts {
        assert!(RULE_TESTS.contains(&format!("alertname=\"{alert}\"")), "no test fires {alert}");
        assert!(ALERTS.contains(&format!("monitoring.md#{}\n", alert.to_lowercase())), "{alert} has no link");
    }
}

#[test]
fn rules_and_dashboards_use_only_metrics_that_exist() {
    let metrics = telemetry::metrics::descriptors();
    let exists = |word: &str| {
        let is_series = |name: &str| {
            matches!(word.strip_prefix(name), Some("" | "_total" | "_bucket" | "_count" | "_sum"))
        };
        RECORDS.contains(&format!("- record: {word}\n"))
            || metrics.iter().any(|metric| is_series(metric.name))
    };
    for text in [ALERTS, RECORDS].into_iter().chain(DASHBOARDS) {
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_' && c != ':');
        let used: Vec<_> =
            words.filter(|word| word.contains("portolan_") || word.contains("portolan:")).collect();
        let unknown: Vec<_> = used.iter().filter(|word| !exists(word)).collect();
        assert!(!used.is_empty() && unknown.is_empty(), "{unknown:?}");
    }
}
