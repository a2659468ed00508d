//! Checks that the alert drill and the manual cover every alert, because the drill takes too long for CI.

use crate::root;

fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap()
}

#[test]
fn every_alert_has_a_cause_in_the_drill_and_a_row_in_the_manual() {
    let rules = read("server/monitoring/alerts.yaml");
    let causes = read("scripts/drills/causes.py");
    let manual = read("docs/monitoring.md");
    let alerts = Vec::from_iter(rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")));
    assert!(!alerts.is_empty(), "found no alerts; check the layout of alerts.yaml");

    for alert in alerts {
        assert!(causes.contains(&format!("\"{alert}\"")), "add a cause of {alert} to scripts/drills/causes.py");
        assert!(manual.contains(&format!("`{alert}`")), "describe {alert} in docs/monitoring.md");
    }
}
