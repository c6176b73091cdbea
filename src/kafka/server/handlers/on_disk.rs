//! Runs blocking work on the disk I/O threads.

use ottla_flush::blocking;
use ottla_log::disk::Lane;
use ottla_protocol::error_code::ErrorCode;

use crate::call::Call;

/// Runs blocking work for a client request on the disk I/O threads.
///
/// # Errors
/// Returns `NOT_LEADER_OR_FOLLOWER` if the threads have exited because the broker is shutting down,
/// so that the client retries on another broker.
pub(super) async fn on_disk<T: Send + 'static>(
    call: &Call,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ErrorCode> {
    let done = blocking::on_disk(&call.context.disk, Lane::Read, work);
    done.await.map_err(|_| ErrorCode::NOT_LEADER_OR_FOLLOWER)
}
