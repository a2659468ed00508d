//! Aligns the cells of a report, and fits them into the width of a terminal.

use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

/// A longer name is shortened in the middle. JSON has the complete name.
const NAME_WIDTH_MAX: usize = 44;
/// Columns are omitted before names are shortened to less than this.
const NAME_WIDTH_MIN: usize = 24;
const GAP: usize = 2;

/// The space for a report, in columns and lines.
#[derive(Clone, Copy)]
pub struct Screen {
    pub width: usize,
    pub height: usize,
}

impl Screen {
    pub const UNLIMITED: Screen = Screen { width: usize::MAX, height: usize::MAX };

    /// Returns the size of the terminal, or no limit if the output goes elsewhere or the size is unknown.
    pub fn of_stdout() -> Screen {
        let size = rustix::termios::tcgetwinsize(std::io::stdout()).ok().filter(|it| 0 < it.ws_col && 0 < it.ws_row);
        size.map_or(Screen::UNLIMITED, |size| Screen { width: size.ws_col.into(), height: size.ws_row.into() })
    }

    /// Returns whether these lines and the cursor's line are visible together.
    pub fn holds(self, lines: &[String]) -> bool {
        lines.iter().map(|line| line.width().div_ceil(self.width).max(1)).sum::<usize>() < self.height
    }
}

/// Renders rows that consist of a name and numbers. As many of the `optional` columns as necessary are omitted.
pub fn align(grid: &[Vec<String>], optional: impl Iterator<Item = usize>, screen: Screen) -> Vec<String> {
    let width = |at: usize| grid.iter().filter_map(|cells| cells.get(at)).map(|cell| cell.width()).max();
    let mut columns = Vec::from_iter((1..).map_while(|at| Some((at, GAP + width(at)?))));
    let left = |columns: &[(usize, usize)]| screen.width.saturating_sub(columns.iter().map(|it| it.1).sum());
    let longest = width(0).unwrap_or(0);
    for omitted in optional {
        if left(&columns) < longest.min(NAME_WIDTH_MIN) {
            columns.retain(|(at, _)| *at != omitted);
        }
    }
    let name_width = longest.min(left(&columns).clamp(NAME_WIDTH_MIN / 2, NAME_WIDTH_MAX));
    let line = |cells: &[String]| {
        let mut line = shortened(cells.first()?, name_width);
        line += &" ".repeat(name_width.saturating_sub(line.width()));
        line.extend(columns.iter().map(|&(at, width)| format!("{:>width$}", cells[at])));
        Some(line.trim_end().to_owned())
    };
    grid.iter().map(|cells| line(cells).unwrap_or_default()).collect()
}

fn shortened(name: &str, width: usize) -> String {
    if name.width() <= width {
        return name.to_owned();
    }
    let bytes_if_it_fits = |left: &mut usize, character: char| {
        *left = left.checked_sub(character.width().unwrap_or(0))?;
        Some(character.len_utf8())
    };
    let start: usize = name.chars().scan(width / 2, bytes_if_it_fits).sum();
    let end: usize = name[start..].chars().rev().scan(width - width / 2 - 1, bytes_if_it_fits).sum();
    format!("{}…{}", &name[..start], &name[name.len() - end..])
}
