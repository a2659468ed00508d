//! Renders the cells of a scenario side by side, each with its figures and its charts. The HTML needs no script.

use super::chart::{Chart, Scale, color};
use super::{STYLE, escaped};

/// The results of one scenario.
pub struct Comparison {
    /// Its name.
    pub name: String,
    /// Its description.
    pub about: String,
    /// One card for each cell.
    pub cards: Vec<Card>,
}

/// The results of one cell.
pub struct Card {
    /// The values of the matrix parameters.
    pub title: String,
    /// Why the real server cannot run with them.
    pub refusal: Option<String>,
    /// The number of runs.
    pub seeds: u64,
    /// The number of those that have failed.
    pub failed: u64,
    /// The name, the median and the worst value of each figure.
    pub figures: Vec<[String; 3]>,
    /// The runs with a chart.
    pub runs: Vec<Run>,
}

/// One run with a chart.
pub struct Run {
    /// Why it was chosen.
    pub title: String,
    /// The command that repeats it.
    pub command: String,
    /// Its chart.
    pub chart: Chart,
}

impl Card {
    fn html(&self, scale: &Scale) -> String {
        let title = if self.title.is_empty() { "All runs".to_owned() } else { escaped(&self.title) };
        let row = |[name, median, worst]: &[String; 3]| format!("<tr><th>{name}<td>{median}<td>{worst}");
        let rows: String = self.figures.iter().map(row).collect();
        let refusal = self.refusal.iter().map(|why| format!("The real server cannot run with these settings: {why}."));
        let failed =
            (0 < self.failed).then(|| format!("{} runs fail a check, and count up to their failure.", self.failed));
        let warnings: String =
            refusal.chain(failed).map(|it| format!("<p class=warning>{}</p>", escaped(&it))).collect();
        let run = |Run { title, command, chart }: &Run| {
            let caption = format!("<details><summary>{title}</summary><code>{}</code></details>", escaped(command));
            format!("<figure>{caption}{}</figure>", chart.svg(scale))
        };
        let seeds = self.seeds;
        let runs = self.runs.iter().map(run).collect::<String>();
        let table = format!("<table><tr><th>seeds: {seeds}<th>median<th>worst{rows}</table>");
        format!("<article class=panel><h3>{title}</h3>{table}{runs}{warnings}</article>\n")
    }
}

impl Comparison {
    /// Returns a section for the page of one of the runs.
    pub fn section(&self) -> String {
        let charts = Vec::from_iter(self.cards.iter().flat_map(|card| &card.runs).map(|run| &run.chart));
        let scale = Scale::of(&charts);
        let groups = charts.first().map_or(&[][..], |chart| chart.groups());
        let key = |color: &str, text: &str| format!(r#"<span><i style="background: {color}"></i>{text}</span>"#);
        let latencies = groups.iter().enumerate().map(|(index, id)| key(&color(index), &format!("latency of {id}")));
        let others = [("var(--red)", "failed calls"), ("var(--fault-wash)", "fault"), ("var(--ink)", "election")];
        let legend: String = latencies.chain(others.map(|(color, text)| key(color, text))).collect();
        let cards: String = self.cards.iter().map(|card| card.html(&scale)).collect();
        format!(
            "<section id=comparison><h2>Latency and failed calls</h2><p class=soft>Each call counts at the time when it was sent. A line \
             shows the longest latency of the successful calls. Runs are ranked by their longest time without writes.</p>\
             <div class=keys>{legend}</div><div class=cards>\n{cards}</div></section>"
        )
    }

    /// Returns a page of its own.
    pub fn page(&self) -> String {
        let name = escaped(&self.name);
        let about = escaped(&self.about);
        let section = self.section();
        format!(
            "<!doctype html>\n<html lang=en><meta charset=utf-8><meta name=viewport content=\"width=device-width, initial-scale=1\">\n\
             <title>{name}</title><style>\n{STYLE}</style>\n<header id=verdict><h1>{name}</h1><p>{about}</p></header>\n{section}\n"
        )
    }
}
