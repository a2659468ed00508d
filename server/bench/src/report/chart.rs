//! Draws ratios as a bar chart in SVG. The scale is logarithmic, so that half as good looks as large as twice as good.

use super::numbers::rounded;

const LABEL_WIDTH: f64 = 490.0;
const PLOT_WIDTH: f64 = 320.0;
/// The space on each side of the plot, for the numbers beside the bars.
const MARGIN: f64 = 50.0;
const TITLE_HEIGHT: usize = 56;
const ROW_HEIGHT: usize = 22;

fn text(x: f64, y: usize, anchor: &str, text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('<', "&lt;");
    format!("<text x='{x:.0}' y='{y}' text-anchor='{anchor}'>{text}</text>\n")
}

/// Draws one bar for each row, in order. A ratio that could not be measured is left out.
pub fn ratios(title: &str, mut rows: Vec<(&str, f64)>) -> String {
    rows.retain(|(_, ratio)| ratio.log2().is_finite());
    let exponents = || rows.iter().map(|(_, ratio)| ratio.log2());
    let least = exponents().fold(0.0, f64::min).floor();
    let most = exponents().fold(1.0, f64::max).ceil();
    let x = |ratio: f64| LABEL_WIDTH + MARGIN + PLOT_WIDTH * (ratio.log2() - least) / (most - least);
    let width = LABEL_WIDTH + PLOT_WIDTH + 2.0 * MARGIN;
    let bottom = TITLE_HEIGHT + rows.len() * ROW_HEIGHT;
    let mut svg = format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='{width}' height='{}' font-family='sans-serif' font-size='12'>\n\
         <rect width='100%' height='100%' fill='white'/>\n<g font-size='15'>{}</g>\n",
        bottom + ROW_HEIGHT / 2,
        text(width / 2.0, ROW_HEIGHT, "middle", title),
    );
    for tick in (least as i32..=most as i32).map(|exponent| 2_f64.powi(exponent)) {
        let color = if tick == 1.0 { "#333" } else { "#ddd" };
        svg += &format!("<path d='M{:.0} {TITLE_HEIGHT}V{bottom}' stroke='{color}'/>\n", x(tick));
        svg += &text(x(tick), TITLE_HEIGHT - 6, "middle", &format!("{tick}x"));
    }
    for (&(label, ratio), middle) in rows.iter().zip((TITLE_HEIGHT + ROW_HEIGHT / 2..).step_by(ROW_HEIGHT)) {
        let (color, gap, anchor) = if ratio < 1.0 { ("#d55e00", -4.0, "end") } else { ("#0072b2", 4.0, "start") };
        svg += &text(LABEL_WIDTH, middle + 4, "end", label);
        svg += &format!("<path d='M{:.0} {middle}H{:.0}' stroke='{color}' stroke-width='14'/>\n", x(1.0), x(ratio));
        svg += &text(x(ratio) + gap, middle + 4, anchor, &format!("{}x", rounded(ratio)));
    }
    svg + "</svg>\n"
}

#[cfg(test)]
mod tests {
    #[test]
    fn reciprocal_ratios_have_opposite_bars_and_labels_stay_text() {
        let svg = super::ratios("title", vec![("<a&", 4.0), ("unknown", f64::NAN), ("b", 0.25)]);
        assert!(svg.contains("M700 67H860") && svg.contains("M700 89H540"), "{svg}");
        assert!(svg.contains(">&lt;a&amp;<") && !svg.contains("unknown"), "{svg}");
    }
}
