//! Replaces the generated sections of a Markdown page, and leaves all other text unchanged.

use std::path::Path;

use crate::error::Error;

/// Returns the text of the page at `path`, with new contents for the named sections.
pub fn updated(path: &Path, sections: &[(&str, String)]) -> Result<String, Error> {
    let text = std::fs::read_to_string(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    let text = sections.iter().try_fold(text, |text, (name, contents)| replace_section(&text, name, contents));
    Ok(text.map_err(|problem| format!("{}: {problem}", path.display()))?)
}

fn replace_section(text: &str, name: &str, contents: &str) -> Result<String, String> {
    let begin = format!("<!-- begin generated: {name} -->");
    let end = format!("<!-- end generated: {name} -->");
    let parts = text.split_once(&begin).and_then(|(before, rest)| Some((before, rest.split_once(&end)?.1)));
    let (before, after) = parts.ok_or_else(|| format!("expected the line {begin}, followed by {end}"))?;
    Ok(format!("{before}{begin}\n\n{}\n\n{end}{after}", contents.trim_end()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_text_between_the_markers_is_replaced() {
        let page = |contents| format!("a\n<!-- begin generated: x -->\n{contents}<!-- end generated: x -->\nb\n");
        assert_eq!(replace_section(&page("old\n"), "x", "new\n").unwrap(), page("\nnew\n\n"));
        assert!(replace_section(&page(""), "y", "new").unwrap_err().contains("begin generated: y"));
    }

    #[test]
    fn the_manual_has_all_generated_sections() {
        let path = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/benchmarks.md"));
        updated(path, &[("objects", String::new()), ("nodes", String::new())]).unwrap();
        updated(path, &crate::report::results::Results::new(Vec::new()).sections("")).unwrap();
        updated(&path.with_file_name("../README.md"), &[("summary", String::new())]).unwrap();
    }
}
