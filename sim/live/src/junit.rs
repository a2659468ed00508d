//! Writes the runs as a JUnit XML report.

use evenkeel_check::program::inert;

use crate::outcome::Status;

pub struct Case {
    pub name: String,
    pub status: Status,
    pub seconds: f64,
    /// Why it has not passed.
    pub message: String,
    pub lines: Vec<String>,
}

fn escaped(text: &str) -> String {
    let text = inert(text).replace(['\u{fffe}', '\u{ffff}'], "\u{fffd}");
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

pub fn render(cases: &[Case]) -> String {
    let count = |status| cases.iter().filter(|case| case.status == status).count();
    let tests = cases.len();
    let failures = count(Status::Failed);
    let errors = count(Status::Incomplete);
    let mut lines = vec![
        r#"<?xml version="1.0" encoding="UTF-8"?>"#.to_owned(),
        format!(r#"<testsuite name="evenkeel-live" tests="{tests}" failures="{failures}" errors="{errors}">"#),
    ];
    for case in cases {
        let name = escaped(&case.name);
        let message = escaped(&case.message);
        let text = Vec::from_iter(case.lines.iter().map(|line| escaped(line))).join("\n");
        let body = match case.status {
            Status::Passed => format!("<system-out>{text}</system-out>"),
            Status::Incomplete => format!(r#"<error message="{message}">{text}</error>"#),
            Status::Failed => format!(r#"<failure message="{message}">{text}</failure>"#),
        };
        lines.push(format!(
            r#"<testcase classname="evenkeel-live" name="{name}" time="{:.1}">{body}</testcase>"#,
            case.seconds
        ));
    }
    lines.join("\n") + "\n</testsuite>\n"
}
