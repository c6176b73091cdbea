//! Exports renamed metrics under their deprecated names too.

/// The current and the deprecated name of each renamed metric family.
const RENAMED: &[(&str, &str)] = &[
    ("ottla_log_repaired_ranges", "ottla_log_mended_ranges"),
    ("ottla_log_unrepaired_ranges", "ottla_log_damaged_ranges"),
    ("ottla_log_start_offset_advances", "ottla_log_start_moves"),
    ("ottla_partitions_hibernating", "ottla_partitions_resting"),
    ("ottla_partitions_reconciled", "ottla_partitions_compared"),
    ("ottla_partitions_reassigning", "ottla_partitions_moving"),
    (
        "ottla_cluster_brokers_reachable",
        "ottla_cluster_brokers_heard",
    ),
    ("ottla_cluster_peer_reachable", "ottla_cluster_peer_heard"),
    (
        "ottla_replication_lagging_partitions",
        "ottla_replication_behind_partitions",
    ),
    ("ottla_group_topics_omitted", "ottla_group_topics_left_out"),
];

/// Appends a copy of each renamed family in `text`, an OpenMetrics exposition that has no `# EOF`
/// line yet.
pub(crate) fn append(text: &mut String) {
    let mut copies = String::new();
    let mut family = None;
    for line in text.lines() {
        if let Some(help) = line.strip_prefix("# HELP ") {
            let name = help.split(' ').next();
            family = RENAMED.iter().find(|(current, _)| name == Some(current));
            if let Some((current, deprecated)) = family {
                copies += &format!("# HELP {deprecated} Deprecated: use {current}.\n");
            }
        } else if let Some((current, deprecated)) = family {
            copies += &line.replacen(current, deprecated, 1);
            copies.push('\n');
        }
    }
    text.push_str(&copies);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_renamed_families_are_copied_with_their_labels_and_values() {
        let current = "# HELP ottla_cluster_peer_reachable Whether.\n# TYPE \
                       ottla_cluster_peer_reachable \
                       gauge\nottla_cluster_peer_reachable{peer=\"2\"} 1\n# HELP ottla_groups \
                       Groups.\nottla_groups 3\n";
        let mut text = current.to_owned();
        append(&mut text);
        let copy = "# HELP ottla_cluster_peer_heard Deprecated: use \
                    ottla_cluster_peer_reachable.\n# TYPE ottla_cluster_peer_heard \
                    gauge\nottla_cluster_peer_heard{peer=\"2\"} 1\n";
        assert_eq!(text, format!("{current}{copy}"));
    }
}
