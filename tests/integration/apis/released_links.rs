//! Tests the state that cluster version 16 stores (see `tests/golden/make --links`).

use ottla_admin_client::links::{LinkStatus, MirrorState};
use ottla_protocol::error_code::ErrorCode;
use ottla_state::metadata::record::{decode_entry, encode_entry};
use ottla_state::partition::Command;
use serde_json::Value;

use crate::apis::released::{WITH_LINKS, golden};
use crate::support::cli::{ottla, output_text};
use crate::support::process::Process;

const GAP: i64 = 1 << 30;

#[test]
fn links_and_mirrors_are_read_from_a_checkpoint_and_from_the_log() {
    for released in WITH_LINKS {
        let server = Process::start_on_copy(&golden(released), &[]);
        let mut client = server.connect();
        let run = |line: &str| output_text(server.address(), &Vec::from_iter(line.split(' ')), b"");

        // The command exits with code 1, because the source is gone.
        let describe = ["link", "describe", "old", "--format", "json"];
        let described = ottla(server.address(), &describe, b"").stdout;
        let link: LinkStatus = serde_json::from_slice(&described).unwrap();
        assert_eq!(
            link.settings.topics.as_deref().unwrap(),
            ["checkpoint-.*", "log-.*"]
        );

        for stage in ["checkpoint", "log"] {
            let mirror = |kind: &str| link.mirror(&format!("{stage}-{kind}")).unwrap();
            assert_eq!(mirror("promoted").promoted_at, [2]);
            assert_eq!(mirror("rolled-back").unmirrored[0].end, 2);
            let plan = &mirror("failed-over").failover[0];
            assert_eq!((plan.mirrored_end, plan.gap_end), (3, 3 + GAP));
            assert_eq!(plan.aborted[0].first_offset, 2);

            for (kind, write) in [
                ("mirror", Err(ErrorCode::POLICY_VIOLATION)),
                ("rolled-back", Err(ErrorCode::POLICY_VIOLATION)),
                ("promoted", Ok(2)),
                ("failed-over", Ok(plan.gap_end + 1)),
            ] {
                let (topic, state) = (&mirror(kind).topic, mirror(kind).progress.state);
                assert_eq!(state == MirrorState::Promoted, write.is_ok(), "{topic}");
                assert_eq!(
                    run(&format!("consume {topic} --read-committed --exit")),
                    "a\nb\n"
                );
                assert_eq!(client.try_produce(topic, 0, 1, 1), write, "{topic}");
            }

            let group = run(&format!("group describe {stage}-synced --format json"));
            let group: Value = serde_json::from_str(&group).unwrap();
            assert_eq!(group["groups"][0]["offsets"][0]["committed"], 1);
        }
    }
}

/// Returns the variant's name and the bytes of each entry in a file of `tests/golden/entries`.
fn golden_entries(file: &str) -> Vec<(String, Vec<u8>)> {
    let text = std::fs::read_to_string(golden("entries").join(file)).unwrap();
    let parse = |line: &str| -> (String, Vec<u8>) {
        let (variant, hex) = line.split_once(' ').unwrap();
        let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        let bytes = (0..hex.len()).step_by(2).map(byte).collect();
        (variant.to_owned(), bytes)
    };
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    lines.map(parse).collect()
}

/// The golden directories lack rare states, such as a diverged mirror or a revoked token.
#[test]
fn entries_with_every_field_set_keep_their_variant_and_their_bytes() {
    for (variant, bytes) in golden_entries("controller.hex") {
        let records = decode_entry(&bytes).unwrap();
        let decoded = format!("{records:?}");
        assert_eq!(decoded.split('(').nth(1), Some(variant.as_str()));
        assert_eq!(encode_entry(&records), bytes, "{decoded}");
    }
    for (variant, bytes) in golden_entries("partition.hex") {
        let command = Command::decode(&bytes).unwrap();
        let decoded = format!("{command:?}");
        assert_eq!(decoded.split('(').nth(1), Some(variant.as_str()));
        assert_eq!(command.encode(), bytes, "{decoded}");
    }
}
