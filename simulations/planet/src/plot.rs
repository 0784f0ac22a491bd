//! Plots a table as SVG: one line per row over evenly spaced columns, with confidence intervals, on a logarithmic
//! scale.

use crate::table::{Estimate, Table};

/// Okabe and Ito's, which colour-blind readers tell apart.
const COLOURS: [&str; 7] = ["#E69F00", "#56B4E9", "#009E73", "#CC79A7", "#D55E00", "#0072B2", "#000000"];

/// The plotted area, in pixels.
const LEFT: f64 = 60.0;
const RIGHT: f64 = 600.0;
const TOP: f64 = 40.0;
const BOTTOM: f64 = 320.0;

/// `marks` are the scale's, rising. What is beyond them is drawn hollow, on the border.
pub(crate) fn lines(table: &Table, marks: [f64; 5]) -> String {
    let [least, .., most] = marks;
    let x =
        |column: usize| (LEFT + (RIGHT - LEFT) * (column as f64 + 0.5) / table.columns.len() as f64).round();
    let y = |value: f64| {
        (BOTTOM - (BOTTOM - TOP) * (value.min(most).max(least) / least).log(most / least)).round()
    };
    let mut parts = vec![
        r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 740 355" font-family="sans-serif" font-size="13">"#.to_owned(),
        r#"<rect width="740" height="355" fill="white"/>"#.to_owned(),
        text((LEFT, 22.0), "start", &table.title),
    ];
    for mark in marks {
        parts.push(format!(r#"<path d="M{LEFT} {}H{RIGHT}" stroke="gainsboro"/>"#, y(mark)));
        parts.push(text((LEFT - 8.0, y(mark) + 4.0), "end", &mark.to_string()));
    }
    parts.extend(
        table
            .columns
            .iter()
            .enumerate()
            .map(|(column, name)| text((x(column), BOTTOM + 22.0), "middle", name)),
    );
    for (row, (name, cells)) in table.rows.iter().enumerate() {
        let colour = COLOURS[row % COLOURS.len()];
        let legend = TOP + 20.0 * row as f64;
        let points: Vec<_> = cells
            .iter()
            .enumerate()
            .map(|(column, cell)| format!("{} {}", x(column), y(cell.mean)))
            .collect();
        parts.push(format!(
            r#"<path d="M{}M612 {legend}h18" fill="none" stroke="{colour}" stroke-width="2"/>"#,
            points.join("L")
        ));
        parts.push(text((636.0, legend + 4.0), "start", name));
        for (column, Estimate { mean, margin }) in cells.iter().enumerate() {
            let x = x(column);
            let fill = if (least..=most).contains(mean) { colour } else { "white" };
            parts.push(format!(
                r#"<path d="M{x} {}V{}" stroke="{colour}"/>"#,
                y(mean - margin),
                y(mean + margin)
            ));
            parts.push(format!(
                r#"<circle cx="{x}" cy="{}" r="3" fill="{fill}" stroke="{colour}"/>"#,
                y(*mean)
            ));
        }
    }
    parts.join("\n") + "\n</svg>\n"
}

fn text((x, y): (f64, f64), anchor: &str, words: &str) -> String {
    format!(r#"<text x="{x}" y="{y}" text-anchor="{anchor}">{words}</text>"#)
}
