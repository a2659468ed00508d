//! Checks that the manual's relative links, and the pages that the code names, exist.

use std::path::Path;

use super::{check, collect, root};

/// Returns the lines outside code blocks.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    page.split("```").step_by(2).flat_map(str::lines)
}

/// Returns the anchor that GitHub gives a heading.
fn anchor(heading: &str) -> String {
    let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    title.chars().filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_')).collect()
}

fn resolves(page: &Path, link: &str) -> bool {
    let (file, fragment) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
    let has_heading = |text: String| prose(&text).any(|line| line.starts_with('#') && anchor(line) == fragment);
    if fragment.is_empty() { target.exists() } else { std::fs::read_to_string(target).is_ok_and(has_heading) }
}

#[test]
fn every_relative_link_resolves() {
    let root = root();
    let mut pages = Vec::new();
    let mut links = Vec::new();
    collect(&root, &root, ".md", &mut pages);
    for page in &pages {
        let targets = prose(&page.text).flat_map(|line| line.split("](").skip(1)).filter_map(|it| it.split(')').next());
        links.extend(targets.filter(|link| !link.contains("://")).map(|link| (&page.path, link)));
    }
    assert!(100 < links.len(), "found only {} links", links.len());
    links.retain(|(page, link)| !resolves(&root.join(page), link));
    assert!(links.is_empty(), "these links lead nowhere: {links:#?}");
}

#[test]
fn every_page_that_the_code_names_exists() {
    check(|source, report| {
        for (offset, _) in source.text.match_indices("docs/") {
            let word = source.text[offset..].split(|c: char| !c.is_alphanumeric() && !"/.#-_".contains(c)).next();
            let link = word.unwrap().trim_end_matches('.');
            if link.contains(".md") && !resolves(&root().join("README.md"), link) {
                report(source.line_of(offset), &format!("{link} does not exist"));
            }
        }
    });
}

#[test]
fn a_missing_page_or_heading_is_found() {
    let found =
        ["docs", "#evenkeel", "missing.md", "README.md#missing"].map(|link| resolves(&root().join("README.md"), link));
    assert_eq!(found, [true, true, false, false]);
}
