//! The pseudo-configs through which 0.1.0 clients read a broker's recent history. Newer clients use
//! the admin API.

use std::collections::BTreeSet;

use ottla_metrics::report::{LAG_KEY, REPORT_KEY};
use ottla_protocol::messages::describe_configs::DescribeConfigsResourceResult;
use ottla_protocol::value::Text;
use ottla_state::topic_config::{ConfigType, Source};

use crate::context::Context;

/// The maximum size of one config value. Values are protocol strings, which must be shorter than 32
/// KiB.
const PIECE_BYTES: usize = 16 << 10;

/// Returns the JSON for the report key and for at most one group lag key in `keys`. A long JSON
/// document is split across several entries.
pub(super) fn describe(
    context: &Context,
    keys: &BTreeSet<Text>,
) -> Vec<DescribeConfigsResourceResult> {
    let (history, mut entries) = (context.metrics.history(), Vec::new());
    if keys.contains(&Text::from(REPORT_KEY)) {
        let report = history.report(context.clock.now().0);
        entries.extend(pieces(
            &REPORT_KEY.into(),
            &serde_json::to_string(&report).unwrap_or_default(),
        ));
    }
    if let Some((key, group)) = keys
        .iter()
        .find_map(|key| Some((key, key.strip_prefix(LAG_KEY)?)))
    {
        entries.extend(pieces(
            key,
            &serde_json::to_string(&history.lag(group)).unwrap_or_default(),
        ));
    }
    entries
}

fn pieces(key: &Text, mut json: &str) -> Vec<DescribeConfigsResourceResult> {
    let mut entries = Vec::new();
    while !json.is_empty() {
        let (piece, rest) = json.split_at(json.floor_char_boundary(PIECE_BYTES));
        entries.push(DescribeConfigsResourceResult {
            name: key.clone(),
            value: Some(piece.into()),
            read_only: true,
            config_source: Source::Default.code(),
            config_type: ConfigType::String.code(),
            ..Default::default()
        });
        json = rest;
    }
    entries
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_text_is_split_at_character_boundaries() {
        let text = "€".repeat(20_000);
        let pieces: Vec<Text> = pieces(&"key".into(), &text)
            .into_iter()
            .filter_map(|entry| entry.value)
            .collect();
        assert!(pieces.len() == 4 && pieces.iter().all(|piece| piece.len() <= PIECE_BYTES));
        assert_eq!(
            pieces
                .iter()
                .map(|piece| piece.as_str())
                .collect::<String>(),
            text
        );
    }
}
