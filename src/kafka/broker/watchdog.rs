//! Terminates a broker that cannot recover by itself. A restart is safe, because the logs hold all
//! acknowledged writes.
//!
//! A panic that corrupts broker-wide state terminates the process immediately. If the broker hangs,
//! for example in a deadlock, a watchdog thread outside the runtime terminates the process.

use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

use ottla_base::sync;
use ottla_server::Context;
use tokio::runtime::Handle;

/// The exit code after a fatal panic or a hang (`EX_SOFTWARE`).
pub const EXIT_BROKEN: i32 = 70;

/// The name of the runtime's threads.
pub const RUNTIME: &str = "ottla";

/// The interval at which the watchdog probes the runtime.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The number of probe intervals that may pass without a response. Intervals are counted instead of
/// measuring elapsed time, because the whole process may have been suspended.
const SILENT_MAX: u32 = 10;

/// The time that the process has to log its reason for exiting.
const EXIT_GRACE_PERIOD: Duration = Duration::from_secs(2);

/// Installs a hook that exits the process when a panic corrupts broker-wide state.
pub fn exit_on_fatal_panic() {
    sync::on_broken(Box::new(|what| {
        exit_after_grace_period(EXIT_BROKEN);
        tracing::error!(
            what,
            "a bug has corrupted the broker's in-memory state (see the panic above): exiting; no \
             acknowledged data is lost, restart the broker"
        );
        std::process::exit(EXIT_BROKEN);
    }));
}

/// Exits the process after a short grace period, even if logging blocks because nothing reads the
/// log output.
pub fn exit_after_grace_period(code: i32) {
    let end = move || {
        thread::sleep(EXIT_GRACE_PERIOD);
        std::process::exit(code);
    };
    // If the thread cannot be started, the caller still exits the process after logging the reason.
    let _ = thread::Builder::new().name("end".to_owned()).spawn(end);
}

/// Starts a thread that exits the process if the runtime or a Raft shard hangs, or if a lock that
/// all requests need is never released.
///
/// # Errors
/// Fails if the thread cannot be started.
pub fn start_watchdog(runtime: Handle, context: Arc<Context>) -> std::io::Result<()> {
    let watch = move || {
        let ask = move || {
            let context = Arc::clone(&context);
            async move {
                drop((
                    context.controller.leader(),
                    context.brokers(),
                    context.replicas.counts(),
                ));
                context.node.peers().probe_shards().await;
            }
        };
        if !wait_until_stuck(&runtime, PROBE_INTERVAL, ask, waits_for_disk) {
            return;
        }

        exit_after_grace_period(EXIT_BROKEN);
        let threads: String = threads()
            .iter()
            .map(|(name, state, at)| format!("\n  {name} {state} {at}"))
            .collect();
        tracing::error!(
            "the broker has hung for {SILENT_MAX} s: exiting; restart the broker. \
             Locks:{}\nThreads of the process:{threads}",
            sync::threads::report()
        );
        std::process::exit(EXIT_BROKEN);
    };
    thread::Builder::new()
        .name("watch".to_owned())
        .spawn(watch)
        .map(drop)
}

/// Runs `ask` on the runtime periodically. Returns `true` if a run does not complete within
/// `SILENT_MAX` intervals, and `false` if the runtime has shut down.
///
/// Slow responses are tolerated. Intervals in which `waits` returns true do not count, because a
/// restarted broker would block on the same resource.
fn wait_until_stuck<F: Future<Output = ()> + Send>(
    runtime: &Handle,
    every: Duration,
    ask: impl Fn() -> F + Send + Sync + 'static,
    waits: impl Fn() -> bool,
) -> bool {
    let ask = Arc::new(ask);
    loop {
        let (tell, told) = channel();
        let ask = Arc::clone(&ask);
        runtime.spawn(async move {
            ask().await;
            // The receiver is dropped only when the process is exiting.
            let _ = tell.send(());
        });

        let mut silent = 0;
        loop {
            match told.recv_timeout(every) {
                Ok(()) => break,
                Err(RecvTimeoutError::Disconnected) => return false,
                Err(RecvTimeoutError::Timeout) if waits() => {}
                Err(RecvTimeoutError::Timeout) => silent += 1,
            }
            if silent == SILENT_MAX {
                return true;
            }
        }
        thread::sleep(every);
    }
}

/// Returns whether the broker is blocked on disk I/O. That is not a hang: a disk that was frozen
/// for a snapshot, for example, resumes by itself.
fn waits_for_disk() -> bool {
    is_blocked_on_disk(&threads(), &sync::threads::holders())
}

/// Returns whether a runtime thread, or one of the `holders` of locks that the runtime may need, is
/// blocked on disk I/O.
fn is_blocked_on_disk(threads: &[Thread], holders: &[String]) -> bool {
    let is_needed = |name: &String| name == RUNTIME || holders.contains(name);
    threads
        .iter()
        .any(|(name, state, _)| *state == 'D' && is_needed(name))
}

/// A thread as reported by `/proc`: its name, its state, and the kernel function in which it waits.
type Thread = (String, char, String);

fn threads() -> Vec<Thread> {
    let Ok(tasks) = std::fs::read_dir("/proc/self/task") else {
        return Vec::new();
    };
    let read = |path: std::path::PathBuf| std::fs::read_to_string(path).unwrap_or_default();
    let thread = |task: std::path::PathBuf| {
        let (name, stat, waits) = (
            read(task.join("comm")),
            read(task.join("stat")),
            read(task.join("wchan")),
        );
        // The thread name is in parentheses and may contain any character.
        let state = stat
            .rsplit(") ")
            .next()
            .and_then(|rest| rest.chars().next())
            .unwrap_or('?');
        (name.trim().to_owned(), state, waits.trim().to_owned())
    };
    tasks.flatten().map(|task| thread(task.path())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_broker_is_blocked_on_disk_if_a_runtime_thread_or_a_lock_holder_is() {
        let others = |name: &str, state| {
            [(RUNTIME, 'S'), (name, state)]
                .map(|(name, state)| (name.to_owned(), state, String::new()))
        };
        let holders = ["write-1".to_owned()];
        assert!(is_blocked_on_disk(&others(RUNTIME, 'D'), &[]));
        assert!(
            is_blocked_on_disk(&others("write-1", 'D'), &holders),
            "a lock holder is blocked on the disk"
        );
        assert!(
            !is_blocked_on_disk(&others("write-1", 'S'), &holders),
            "the lock holder waits for another thread"
        );
        assert!(
            !is_blocked_on_disk(&others("flush-1", 'D'), &holders),
            "the blocked thread holds no lock"
        );
    }

    #[test]
    fn a_runtime_blocked_on_a_lock_is_stuck_but_a_shut_down_runtime_is_not() {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .build()
            .expect("a runtime");
        let lock = Arc::new(sync::Mutex::<u8>::new(0));
        let held = lock.lock();
        let asked = Arc::clone(&lock);
        assert!(wait_until_stuck(
            runtime.handle(),
            Duration::from_millis(1),
            move || {
                drop(asked.lock());
                async {}
            },
            || false
        ));
        assert!(
            sync::threads::report().contains("waits for the lock at src/kafka/broker/watchdog.rs")
        );
        drop(held);
        let handle = runtime.handle().clone();
        runtime.shutdown_background();
        assert!(!wait_until_stuck(
            &handle,
            Duration::from_secs(60),
            || async {},
            || false
        ));
    }
}
