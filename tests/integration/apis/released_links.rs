//! Tests the state that cluster version 16 stores (see `tests/golden/make --links`).

use ottla_admin_client::links::{LinkStatus, MirrorState};
use ottla_protocol::error_code::ErrorCode;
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
