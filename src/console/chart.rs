//! Renders a time series as an SVG chart, with its latest and maximum values as text.

use std::fmt::Write;

use maud::{Markup, html};
use ottla_metrics::report::KEPT_MS;

use crate::show::span;

const WIDTH: f64 = 600.0;
const HEIGHT: f64 = 100.0;
/// The minimum length of the time axis, so that the first few samples do not fill the whole chart.
const SPAN_MIN_MS: i64 = 120_000;

/// Draws a chart. Each point is an age in milliseconds and a value, ordered oldest first.
pub(super) fn chart(name: &str, points: &[(i64, f64)], show: fn(f64) -> String) -> Markup {
    let (Some((oldest, _)), Some((_, latest))) = (points.first(), points.last()) else {
        return html! { figure { figcaption { (name) } p.quiet { "No samples yet." } } };
    };

    let whole = ((oldest + 59_999) / 60_000 * 60_000).clamp(SPAN_MIN_MS, KEPT_MS);
    let highest = points.iter().map(|(_, value)| *value).fold(0.0, f64::max);
    let x_of = |ago: i64| WIDTH * (1.0 - ago.clamp(0, whole) as f64 / whole as f64);
    let mut line = String::new();
    for (ago, value) in points {
        let x = x_of(*ago);
        let y = HEIGHT - 2.0 - (HEIGHT - 4.0) * if highest > 0.0 { value / highest } else { 0.0 };
        let _ = write!(
            line,
            "{}{x:.1} {y:.1}h0",
            if line.is_empty() { "M" } else { "L" }
        );
    }

    let words = format!(
        "{name} over the last {}: latest {}, maximum {}",
        span(whole),
        show(*latest),
        show(highest)
    );
    html! {
        figure {
            figcaption { (name) " " strong { (show(*latest)) } span.quiet { " highest " (show(highest)) } }
            svg role="img" aria-label=(words) viewBox=(format!("0 0 {WIDTH} {HEIGHT}")) preserveAspectRatio="none" {
                path.below d=(format!("{line}V{HEIGHT}H{:.1}Z", x_of(*oldest))) {}
                path d=(line) {}
            }
            div.axis { span { (span(whole)) " ago" } span { "now" } }
        }
    }
}
