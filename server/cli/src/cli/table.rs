//! Tables in the style of `etcdutl`.

/// The alignment of a cell's text in its column.
#[derive(Clone, Copy)]
pub enum Align {
    /// For text.
    Left,
    /// For numbers.
    Right,
}

/// Renders a table. Every row must have one cell for each heading.
pub fn table(heads: &[impl AsRef<str>], rows: &[Vec<String>], align: Align) -> String {
    let width = |column: usize| {
        let cells = rows.iter().map(|row| row[column].as_str()).chain([heads[column].as_ref()]);
        cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..heads.len()).map(width).collect();
    let line = |[left, between, right]: [&str; 3], cell: &dyn Fn(usize, usize) -> String| {
        let all: Vec<_> = widths.iter().enumerate().map(|(column, width)| cell(column, *width)).collect();
        format!("{left}{}{right}", all.join(between))
    };
    let rule = |corners| line(corners, &|_, width| "─".repeat(width + 2));
    let head = line(["│"; 3], &|column, width| format!(" {:^width$} ", heads[column].as_ref()));
    let mut lines = vec![rule(["┌", "┬", "┐"]), head, rule(["├", "┼", "┤"])];
    lines.extend(rows.iter().map(|row| {
        line(["│"; 3], &|column, width| match align {
            Align::Left => format!(" {:<width$} ", row[column]),
            Align::Right => format!(" {:>width$} ", row[column]),
        })
    }));
    lines.push(rule(["└", "┴", "┘"]));
    lines.join("\n")
}

/// A key or a name as one line of text. Control characters and bytes that are not UTF-8 are escaped, so that a stored string cannot
/// control the operator's terminal.
pub fn printable(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '"' | '\'' => text.push(character),
                _ => text.extend(character.escape_debug()),
            }
        }
        text.push_str(&chunk.invalid().escape_ascii().to_string());
    }
    text
}
