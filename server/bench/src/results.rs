//! Collects the results of several programs over several rounds, formats them as a Markdown table, and finds that
//! table's position in a documentation page.

use std::path::Path;

use super::Failure;

/// The markers around the generated part of a page.
const MARKS: [&str; 2] = ["<!-- scripts/bench --table -->\n", "<!-- end of the table -->\n"];

/// The target for a result. Lower is better for all results that have a target.
#[derive(Clone, Copy)]
pub enum Goal {
    None,
    AtMost(f64),
    /// etcd's result must be at least this many times Evenkeel's.
    Times(f64),
}

struct Row {
    label: String,
    goal: Goal,
    /// The sorted samples of each program.
    samples: Vec<Vec<f64>>,
}

pub struct Figures {
    names: Vec<&'static str>,
    rows: Vec<Row>,
    /// The index of the program whose results are being recorded.
    pub program: usize,
}

impl Figures {
    pub fn new(names: &[&'static str]) -> Figures {
        Figures { names: names.to_vec(), rows: Vec::new(), program: 0 }
    }

    /// Records a sample. Rows appear in the order in which they were first recorded.
    pub fn note(&mut self, label: &str, goal: Goal, figure: f64) {
        eprintln!("  {label}: {}", rounded(figure));
        let at = self.rows.iter().position(|row| row.label == label).unwrap_or(self.rows.len());
        if at == self.rows.len() {
            self.rows.push(Row { label: label.to_owned(), goal, samples: vec![Vec::new(); self.names.len()] });
        }
        let samples = &mut self.rows[at].samples[self.program];
        samples.insert(samples.partition_point(|less| *less < figure), figure);
    }

    pub fn table(&self) -> String {
        let has_etcd = self.names.get(1) == Some(&"etcd");
        let names = self.names.join(" | ").replace("evenkeel", "Evenkeel");
        let ratio = if has_etcd { " etcd's to ours |" } else { "" };
        let columns = "--:|".repeat(self.names.len() + usize::from(has_etcd));
        let mut table = format!("| | {names} |{ratio} Goal |\n|---|{columns}---|\n");
        for Row { label, goal, samples } in &self.rows {
            let times = has_etcd.then(|| median(&samples[1]) / median(&samples[0]));
            let verdict = |is_met: bool| if is_met { "met" } else { "**missed**" };
            let goal = match (*goal, times) {
                (Goal::AtMost(most), _) => format!("≤ {most}, {}", verdict(median(&samples[0]) <= most)),
                (Goal::Times(least), Some(times)) => format!("{least}x, {}", verdict(least <= times)),
                _ => String::new(),
            };
            let figures = samples.iter().map(|samples| spread(samples)).chain(times.map(|times| format!("{times:.1}")));
            table += &format!("| {label} | {} | {goal} |\n", Vec::from_iter(figures).join(" | "));
        }
        table
    }
}

fn median(sorted: &[f64]) -> f64 {
    sorted[sorted.len() / 2]
}

fn spread(sorted: &[f64]) -> String {
    match sorted {
        [least, .., most] => format!("{} ({}–{})", rounded(median(sorted)), rounded(*least), rounded(*most)),
        _ => rounded(median(sorted)),
    }
}

/// Formats a number with at most three digits, unless its integer part is longer.
fn rounded(figure: f64) -> String {
    let decimals = [99.95, 9.995].into_iter().filter(|step| figure < *step).count();
    format!("{figure:.decimals$}")
}

/// The text of a page before and after its table.
pub fn around_table(page: &Path) -> Result<[String; 2], Failure> {
    let text = std::fs::read_to_string(page).map_err(|error| format!("{}: {error}", page.display()))?;
    let parts = text.split_once(MARKS[0]).and_then(|(before, rest)| Some((before, rest.split_once(MARKS[1])?.1)));
    let (before, after) = parts.ok_or_else(|| format!("{} lacks the lines {MARKS:?}", page.display()))?;
    Ok([[before, MARKS[0]].concat(), [MARKS[1], after].concat()])
}
