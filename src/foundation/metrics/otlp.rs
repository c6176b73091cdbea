//! Builds an OTLP export request from the text output of `/metrics`.
//!
//! The registry exposes its metrics only as text. Parsing that text also guarantees that pushed and
//! scraped metrics are identical. Names keep their unit and `_total` suffixes, so the same queries
//! work for both.

mod messages;
mod relabel;

use messages::{
    CUMULATIVE, Gauge, Histogram, HistogramDataPoint, KeyValue, Metric, NumberDataPoint, Sum,
};
use ottla_base::ids::Timestamp;
use prost::Message as _;
pub use relabel::relabel;

use crate::resources::MetricsOrigin;

/// The start time and sample time of each data point, in nanoseconds since the Unix epoch.
#[derive(Clone, Copy)]
struct TimeRange {
    start: u64,
    now: u64,
}

/// Returns a protobuf-encoded `ExportMetricsServiceRequest` that contains all metrics in `text`.
///
/// # Errors
/// Fails on the first line that is not in the format written by `Metrics::encode`.
pub fn request(text: &str, origin: &MetricsOrigin, now: Timestamp) -> Result<Vec<u8>, String> {
    let nanos = |time: Timestamp| u64::try_from(time.0).unwrap_or(0).saturating_mul(1_000_000);
    // Clamp the start time to `now`, in case the clock was set back.
    let span = TimeRange {
        start: nanos(origin.started.min(now)),
        now: nanos(now),
    };
    let mut metrics = Vec::new();
    for line in text.split('\n') {
        read_line(&mut metrics, line, span)
            .ok_or_else(|| format!("cannot parse the metric line: {line}"))?;
    }
    metrics.retain(has_points);

    let attributes = vec![
        KeyValue::new("service.name", "ottla"),
        KeyValue::new("service.namespace", &origin.cluster_name),
        KeyValue::new("service.instance.id", origin.broker.0.to_string()),
        KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
        KeyValue::new("ottla.cluster.id", &origin.cluster_id),
    ];
    let resource = Some(messages::Resource { attributes });
    let all = messages::ResourceMetrics {
        resource,
        scope_metrics: vec![messages::ScopeMetrics { metrics }],
    };
    Ok(messages::Request {
        resource_metrics: vec![all],
    }
    .encode_to_vec())
}

/// Returns the number of data points that the collector rejected. Returns 0 if the response is not
/// valid OTLP, as is the case with some collectors.
#[must_use]
pub fn rejected(answer: &[u8]) -> i64 {
    let partial = messages::Response::decode(answer)
        .ok()
        .and_then(|response| response.partial_success);
    partial.map_or(0, |partial| partial.rejected_data_points)
}

fn has_points(metric: &Metric) -> bool {
    metric
        .gauge
        .as_ref()
        .is_some_and(|gauge| !gauge.data_points.is_empty())
        || metric
            .sum
            .as_ref()
            .is_some_and(|sum| !sum.data_points.is_empty())
        || metric
            .histogram
            .as_ref()
            .is_some_and(|histogram| !histogram.data_points.is_empty())
}

fn read_line(metrics: &mut Vec<Metric>, line: &str, span: TimeRange) -> Option<()> {
    if matches!(line, "" | "# EOF") {
        return Some(());
    }
    let Some(comment) = line.strip_prefix("# ") else {
        return add_sample(metrics.last_mut()?, line, span);
    };
    let (keyword, rest) = comment.split_once(' ')?;
    let (name, said) = rest.split_once(' ')?;
    if keyword == "HELP" {
        metrics.push(Metric {
            name: name.to_owned(),
            description: said.to_owned(),
            ..Metric::default()
        });
        return Some(());
    }

    let metric = metrics.last_mut()?;
    match (keyword, said) {
        ("TYPE", "gauge" | "info") => metric.gauge = Some(Gauge::default()),
        ("TYPE", "counter") => {
            metric.sum = Some(Sum {
                data_points: Vec::new(),
                aggregation_temporality: CUMULATIVE,
                is_monotonic: true,
            });
        }
        ("TYPE", "histogram") => {
            metric.histogram = Some(Histogram {
                data_points: Vec::new(),
                aggregation_temporality: CUMULATIVE,
            });
        }
        ("UNIT", "seconds") => metric.unit = "s".to_owned(),
        ("UNIT", "bytes") => metric.unit = "By".to_owned(),
        ("UNIT", counted) => metric.unit = format!("{{{counted}}}"),
        _ => return None,
    }
    Some(())
}

fn add_sample(metric: &mut Metric, line: &str, span: TimeRange) -> Option<()> {
    let (name, rest) = line.split_at(line.find(['{', ' '])?);
    let (attributes, value) = labels(rest)?;
    if let Some(histogram) = &mut metric.histogram {
        return add_to_histogram(
            histogram,
            name.strip_prefix(&metric.name)?,
            attributes,
            value,
            span,
        );
    }
    name.clone_into(&mut metric.name);
    let as_double = Some(value.parse().ok()?);
    let point = NumberDataPoint {
        start_time_unix_nano: 0,
        time_unix_nano: span.now,
        as_double,
        attributes,
    };
    match &mut metric.sum {
        Some(sum) => sum.data_points.push(NumberDataPoint {
            start_time_unix_nano: span.start,
            ..point
        }),
        None => metric.gauge.as_mut()?.data_points.push(point),
    }
    Some(())
}

/// Adds one sample line to a histogram. The lines of a data point are consecutive: the sum, the
/// count, and then the buckets in ascending order.
fn add_to_histogram(
    to: &mut Histogram,
    part: &str,
    attributes: Vec<KeyValue>,
    value: &str,
    span: TimeRange,
) -> Option<()> {
    if part == "_sum" {
        let (start_time_unix_nano, time_unix_nano, sum) =
            (span.start, span.now, Some(value.parse().ok()?));
        to.data_points.push(HistogramDataPoint {
            start_time_unix_nano,
            time_unix_nano,
            sum,
            attributes,
            ..Default::default()
        });
        return Some(());
    }
    let (point, count) = (to.data_points.last_mut()?, value.parse::<u64>().ok()?);
    if part == "_count" {
        point.count = count;
        return Some(());
    }
    let bound: f64 = attributes
        .into_iter()
        .find(|label| label.key == "le")?
        .value?
        .string_value?
        .parse()
        .ok()?;
    // OpenMetrics buckets are cumulative, but OTLP buckets are not.
    point
        .bucket_counts
        .push(count.checked_sub(point.bucket_counts.iter().sum())?);
    point
        .explicit_bounds
        .extend(bound.is_finite().then_some(bound));
    Some(())
}

/// Splits the text after a sample's name into its labels and its value.
fn labels(mut rest: &str) -> Option<(Vec<KeyValue>, &str)> {
    let mut labels = Vec::new();
    while let Some(inside) = rest
        .strip_prefix(['{', ','])
        .filter(|inside| !inside.starts_with('}'))
    {
        let (key, quoted) = inside.split_once("=\"")?;
        let (mut value, mut characters) = (String::new(), quoted.chars());
        loop {
            match characters.next()? {
                '"' => break,
                '\\' => value.push(
                    characters
                        .next()
                        .map(|escaped| if escaped == 'n' { '\n' } else { escaped })?,
                ),
                other => value.push(other),
            }
        }
        labels.push(KeyValue::new(key, value));
        rest = characters.as_str();
    }
    Some((labels, rest.trim_start_matches(['{', '}', ' '])))
}
