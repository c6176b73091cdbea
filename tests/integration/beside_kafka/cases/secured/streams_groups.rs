//! Tests permissions on streams groups and their topics.

use ottla_security::ADMIN;

use super::rights::*;
use crate::beside_kafka::cases::alter::{DELETE, change};
use crate::beside_kafka::cases::streams_groups::{WITHOUT_DELAYS, await_tasks, prepare};
use crate::beside_kafka::run::Run;
use crate::beside_kafka::site::Site;
use crate::support::share::GROUP;
use crate::support::streams::{describe, join, subtopology, update_description};

const OUR_APP: &str = "ours-app";
const CREATING: &str = "ours-creating-app";

pub fn cases(run: &mut Run, site: &Site) {
    let reading = |group, topic| join(group, "m", &[subtopology(&[topic], &[])]);
    let groups = [
        ("theirs-app", OURS),
        (OUR_APP, OURS),
        ("ours-app-on-theirs", THEIRS),
    ];
    for (group, topic) in groups {
        prepare(run, group, &[]);
        await_tasks(run, &reading(group, topic));
    }
    prepare(run, CREATING, &[]);

    tried(run, site, &[(Describe, Group), (Describe, Topic)], |_| {
        describe(&[groups[0].0, OUR_APP, groups[2].0, NAMES[2], NAMES[3]])
    });
    tried(run, site, &[(Read, Group)], |_| {
        update_description(OUR_APP, "m")
    });
    tried(run, site, &[(Read, Group), (Describe, Topic)], |_| {
        reading(OUR_APP, OURS)
    });
    for (step, changelog) in [
        ("their changelog", NAMES[3]),
        ("a changelog without Create", "ours-changelog"),
    ] {
        run.step(step, |_| {
            join(CREATING, "m", &[subtopology(&[OURS], &[changelog])])
        });
    }

    // A later group of cases lists the groups that have configs.
    run.enter(site.user(ADMIN));
    for group in [groups[0].0, OUR_APP, groups[2].0, CREATING] {
        let changes = WITHOUT_DELAYS.map(|(name, _)| (name, DELETE, None));
        run.ask(&change(GROUP, group, &changes));
    }
}
