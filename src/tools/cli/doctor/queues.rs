//! Checks whether queues can lose jobs, or hold back retention.

use ottla_admin_client::queues::risks::find_risks;
use ottla_admin_client::queues::survey::survey_queues;
use ottla_admin_client::queues::{quoted, topics_of};
use ottla_client::Client;
use tokio::time::Instant;

use super::cluster::Cluster;
use super::finding::{Check, Finding, Observation};

pub(super) async fn examine(
    client: Option<&mut Client>,
    cluster: &Observation<Cluster>,
) -> Vec<Finding> {
    let health = cluster.as_ref().ok().and_then(|it| it.health.as_ref().ok());
    let Some((client, health)) = client.zip(health) else {
        return vec![Check::Queues.skipped("no broker could be queried")];
    };
    let survey = survey_queues(client, &health.responsive_brokers()).await;
    let mut is_complete = survey.omitted == 0 && !survey.has_failures;

    let (mut found, deadline) = (Vec::new(), Instant::now() + client.timeout());
    for (group, partitions) in &survey.queues {
        if Instant::now() >= deadline {
            is_complete = false;
            break;
        }
        let risks = find_risks(client, group, &topics_of(partitions)).await;
        is_complete &= risks.unchecked.is_none();
        let group = quoted(group);
        for risk in risks.found {
            found.push(Check::Queues.warning(format!("queue {group}: {}", risk.message), risk.fix));
        }
        if partitions.iter().any(|it| it.holds_retention) {
            found.push(Check::Queues.warning(
                format!("queue {group} holds back retention"),
                format!(
                    "finish its oldest jobs, or run `ottla group delete {group}` if it is unused"
                ),
            ));
        }
    }
    if !is_complete {
        let why = "not all queues could be checked; `ottla queue describe` checks one";
        found.push(Check::Queues.skipped(why));
    }
    Check::Queues.or_ok(found, "no queue has a config that loses jobs")
}
