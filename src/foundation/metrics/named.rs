//! Encodes the metrics of things that operators create and delete, such as links.

use std::collections::BTreeMap;
use std::fmt;

use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;

/// A metric's name, help text, type and values.
pub(crate) type Family<T> = (&'static str, &'static str, MetricType, Series<T>);

pub(crate) enum Series<T> {
    Single(fn(&T) -> i64),
    Optional(fn(&T) -> Option<i64>),
    Labeled(&'static str, fn(&T) -> &BTreeMap<&'static str, i64>),
}

/// Encodes nothing if there are no things. The label `noun` has each one's name.
pub(crate) fn encode<T>(
    encoder: &mut DescriptorEncoder<'_>,
    families: &[Family<T>],
    noun: &str,
    all: &BTreeMap<String, T>,
) -> fmt::Result {
    for (name, help, kind, series) in families.iter().filter(|_| !all.is_empty()) {
        let mut family = encoder.encode_descriptor(name, help, None, *kind)?;
        let mut sample = |labels: &[(&str, &str)], value: i64| {
            let mut sample = family.encode_family(&labels)?;
            match kind {
                MetricType::Counter => {
                    sample.encode_counter::<NoLabelSet, _, u64>(&value.unsigned_abs(), None)
                }
                _ => sample.encode_gauge(&value),
            }
        };
        for (name, stats) in all {
            match series {
                Series::Single(value) => sample(&[(noun, name)], value(stats))?,
                Series::Optional(value) => {
                    value(stats).map_or(Ok(()), |it| sample(&[(noun, name)], it))?;
                }
                Series::Labeled(label, values) => {
                    for (key, value) in values(stats) {
                        sample(&[(noun, name), (label, key)], *value)?;
                    }
                }
            }
        }
    }
    Ok(())
}
