//! Sets a broker's clock days ahead or behind, beyond the retention time.

use std::time::Duration;

use tokio::time::sleep;

use super::operator::{WRITE_TIME_MAX, write};
use crate::cluster::degraded::in_turn;
use crate::cluster::degraded::setup::{EVENTUALLY, Setup};
use crate::draw;

pub const JUMP_MS: i64 = 8 * 24 * 3_600_000;
/// Longer than the interval between checks of time-based retention.
const RETENTION_CHECK: Duration = Duration::from_secs(310);
const SHORT_LIVED: &[(&str, &str)] = &[("retention.ms", "1000")];

pub async fn jump(mut setup: Setup, seed: u64) -> Result<(), String> {
    let ([victim, other, _], data) = (setup.replicas, setup.data.clone());
    let short = setup
        .create_topic("short", &[setup.replicas], SHORT_LIVED)
        .await?;
    setup.fleet.forget(short.topic);
    write(&short, EVENTUALLY).await?;
    write(&data, EVENTUALLY).await?;

    let (first, second) = in_turn(seed, &[(1, 0), (-1, 0), (1, -1)]);
    if draw(&mut setup.turn, 3) == 0 {
        setup.take_down(victim).await;
    }
    setup.machine(victim).set_clock(first * JUMP_MS);
    setup.machine(other).set_clock(second * JUMP_MS);
    setup.fleet.start_brokers(3).await;
    sleep(RETENTION_CHECK).await;

    let starts = data.of_replicas(|it| it.log_start().0);
    if starts.iter().any(|it| *it > 0) {
        return Err(format!(
            "clock-deletes: new records were deleted, up to {starts:?}"
        ));
    }
    if short.of_replicas(|it| it.log_start().0).contains(&0) {
        return Err("deletion-blocked: expired records were kept".to_owned());
    }
    setup.await_status(Some("the clock of broker")).await?;
    write(&data, WRITE_TIME_MAX).await?;

    for broker in [victim, other] {
        setup.machine(broker).set_clock(0);
    }
    write(&data, WRITE_TIME_MAX).await?;
    setup.await_status(None).await
}
