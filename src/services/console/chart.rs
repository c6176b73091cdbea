//! Renders time series as an SVG line chart with a time axis and a value axis.
//!
//! The content security policy forbids inline styles, so everything is positioned by SVG attributes.
//! Only the lines are stretched to the available width; text keeps its size.

use std::fmt::Write;

use maud::{Markup, html};

use crate::show::{span, time};

/// The width and height of the lines' coordinate system.
const SIZE: f64 = 1000.0;
/// The minimum length of the time axis, so that the first two samples do not fill the whole chart.
const SPAN_MIN_MS: i64 = 60_000;
/// The maximum number of intervals on an axis. More labels do not fit on a phone.
const INTERVALS_MAX: u8 = 4;
const TIME_STEPS_SECONDS: [i64; 7] = [30, 60, 120, 300, 600, 900, 1800];
/// The number of line styles in the stylesheet.
const STYLES: usize = 3;

/// Draws one line per named series. A point is a time in milliseconds since the Unix epoch and a
/// value, ordered oldest first. `format` formats values for the axis and the legend.
pub(super) fn line(
    label: &str,
    series: &[(&str, Vec<(i64, f64)>)],
    format: fn(f64) -> String,
) -> Markup {
    let points = || series.iter().flat_map(|(_, points)| points);
    let times = || points().map(|(time_ms, _)| *time_ms);
    let (Some(first), Some(end)) = (times().min(), times().max()) else {
        return html! { figure.chart { figcaption { span.title { (label) } } p.quiet { "No samples yet." } } };
    };

    let length = end.saturating_sub(first).max(SPAN_MIN_MS);
    let highest = points().map(|(_, value)| *value).fold(0.0, f64::max);
    let values = value_ticks(highest);
    let top = values[values.len() - 1];
    let x = |time_ms: i64| 1.0 - end.saturating_sub(time_ms) as f64 / length as f64;
    let y = |value: f64| 1.0 - value.max(0.0) / top;
    let percent = |share: f64| format!("{:.1}%", share * 100.0);
    let path = |points: &[(i64, f64)]| {
        let mut path = String::new();
        for (time_ms, value) in points {
            let command = if path.is_empty() { 'M' } else { 'L' };
            let (x, y) = (x(*time_ms) * SIZE, y(*value) * SIZE);
            let _ = write!(path, "{command}{x:.0} {y:.0}");
        }
        path
    };

    let style = |at: usize| format!("series-{}", at % STYLES);
    let description = format!(
        "{label} over {}, with a maximum of {}",
        span(length),
        format(highest)
    );
    html! {
        figure.chart {
            figcaption {
                span.title { (label) }
                @for (at, (name, points)) in series.iter().enumerate() {
                    @if let Some((_, latest)) = points.last() {
                        span class={ "legend " (style(at)) } { @if series.len() > 1 { i {} (name) " " } strong { (format(*latest)) } }
                    }
                }
            }
            div.plot role="img" aria-label=(description) {
                div.value-axis { @for value in values.iter().rev() { span { (format(*value).replace(".0 ", " ")) } } }
                svg {
                    @for value in &values { line x2="100%" y1=(percent(y(*value))) y2=(percent(y(*value))) {} }
                    @for (time_ms, text) in time_ticks(end, length) {
                        svg.time-tick x=(percent(x(time_ms))) y="100%" { line y2="4" {} text y="18" { (text) } }
                    }
                    svg viewBox={ "0 0 " (SIZE) " " (SIZE) } preserveAspectRatio="none" {
                        @for (at, (_, points)) in series.iter().enumerate() {
                            @if let Some((oldest, _)) = points.first() {
                                @let outline = path(points);
                                g class=(style(at)) {
                                    path.area d={ (outline) "V" (SIZE) "H" ((x(*oldest) * SIZE).round()) "Z" } {}
                                    // The empty segment makes a single sample visible as a dot.
                                    path d={ (outline) "h0" } {}
                                }
                            }
                        }
                    }
                }
            }
        }
    }
}

/// Returns evenly spaced round values from zero to at least `highest`. The step is at least 1,
/// because counts are formatted without fractions.
fn value_ticks(highest: f64) -> Vec<f64> {
    let least = (highest / f64::from(INTERVALS_MAX)).max(1.0);
    let magnitude = 10_f64.powf(least.log10().floor());
    let step = [1.0, 2.0, 5.0]
        .map(|factor| factor * magnitude)
        .into_iter()
        .find(|step| *step >= least)
        .unwrap_or(10.0 * magnitude);
    (0..=INTERVALS_MAX)
        .take_while(|at| *at < 2 || f64::from(at - 1) * step < highest)
        .map(|at| f64::from(at) * step)
        .collect()
}

/// Returns the round times in the `length` milliseconds up to `end`, with their labels in UTC.
fn time_ticks(end: i64, length: i64) -> Vec<(i64, String)> {
    let least = length / i64::from(INTERVALS_MAX);
    let step = TIME_STEPS_SECONDS
        .map(|seconds| seconds * 1000)
        .into_iter()
        .find(|step| *step >= least)
        .unwrap_or(least);
    let label = |time_ms: i64| {
        let of_day = if step < 60_000 { 11..19 } else { 11..16 };
        time(time_ms).get(of_day).unwrap_or_default().to_owned()
    };
    (0..=i64::from(INTERVALS_MAX))
        .rev()
        .map(|back| (end / step - back).saturating_mul(step))
        .filter(|time_ms| end.saturating_sub(*time_ms) <= length)
        .map(|time_ms| (time_ms, label(time_ms)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_value_axis_has_round_steps_and_covers_the_maximum() {
        assert_eq!(value_ticks(0.0), [0.0, 1.0]);
        assert_eq!(value_ticks(4.0), [0.0, 1.0, 2.0, 3.0, 4.0]);
        assert_eq!(value_ticks(41.0), [0.0, 20.0, 40.0, 60.0]);
        assert_eq!(value_ticks(2_100.0), [0.0, 1_000.0, 2_000.0, 3_000.0]);
    }

    #[test]
    fn the_time_axis_has_round_times_within_its_range() {
        // 2023-11-14 22:13:20 UTC.
        let labels = |length| -> Vec<String> {
            let ticks = time_ticks(1_700_000_000_000, length);
            ticks.into_iter().map(|(_, label)| label).collect()
        };
        assert_eq!(labels(60_000), ["22:12:30", "22:13:00"]);
        assert_eq!(labels(3_600_000), ["21:15", "21:30", "21:45", "22:00"]);
    }

    #[test]
    fn empty_series_and_extreme_times_are_drawn() {
        let draw = |points| line("Lag", &[("Lag", points)], |it| it.to_string()).into_string();
        assert!(draw(Vec::new()).contains("No samples yet."));
        assert!(draw(vec![(i64::MIN, 0.0), (i64::MAX, 1.0)]).contains("M0 1000L1000 0"));
    }
}
