//! Ends a broker that cannot recover by itself. A restart is safe: the logs hold all that was acknowledged.
//!
//! A panic that breaks state of the whole broker ends the process at once. If the broker hangs, for instance because
//! its threads wait for each other, a thread outside of the runtime ends the process.

use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

use tokio::runtime::Handle;

use super::exit::Exit;
use crate::server::Context;
use crate::sync;

/// The name of the runtime's threads.
pub const RUNTIME: &str = "ottla";

/// How often the watching thread asks the runtime for an answer.
const ASK_EVERY: Duration = Duration::from_secs(1);
/// How many such intervals may pass without an answer. A count, since the process may itself have been stopped.
const SILENT_MAX: u32 = 10;

/// How long the process may take to log why it ends.
const LAST_WORDS: Duration = Duration::from_secs(2);

/// Makes the process end when a panic breaks state that the whole broker needs.
pub fn end_when_broken() {
    sync::on_broken(Box::new(|what| {
        end_soon(Exit::Broken);
        tracing::error!(
            what,
            "a bug has broken the broker (see the panic above): it ends, and nothing acknowledged is lost; start it again"
        );
        std::process::exit(Exit::Broken as i32);
    }));
}

/// Ends the process after `LAST_WORDS`, even if the log blocks because no program reads it.
pub fn end_soon(code: Exit) {
    let end = move || {
        thread::sleep(LAST_WORDS);
        std::process::exit(code as i32);
    };
    // If no thread can be started, the caller still ends the process after it has logged why.
    let _ = thread::Builder::new().name("end".to_owned()).spawn(end);
}

/// Ends the process when the runtime hangs, or when a lock that all requests need is never released.
///
/// # Errors
/// If the thread cannot be started.
pub fn start_watchdog(runtime: Handle, context: Arc<Context>) -> std::io::Result<()> {
    let watch = move || {
        let ask = move || drop((context.controller.leader(), context.brokers(), context.replicas.counts()));
        if !wait_until_stuck(&runtime, ASK_EVERY, ask, waits_for_disk) {
            return;
        }
        end_soon(Exit::Broken);
        let threads: String = threads().iter().map(|(name, state, at)| format!("\n  {name} {state} {at}")).collect();
        tracing::error!(
            "the broker has stood still for {SILENT_MAX} s: it ends; start it again. Locks:{}\nThreads of the process:{threads}",
            sync::threads::report()
        );
        std::process::exit(Exit::Broken as i32);
    };
    thread::Builder::new().name("watch".to_owned()).spawn(watch).map(drop)
}

/// Returns `true` when the runtime has left `ask` unanswered for `SILENT_MAX` intervals, `false` when it has ended.
///
/// Late answers are fine. Intervals do not count while the broker `waits` for what a restart would wait for, too.
fn wait_until_stuck(
    runtime: &Handle,
    every: Duration,
    ask: impl Fn() + Send + Sync + 'static,
    waits: impl Fn() -> bool,
) -> bool {
    let ask = Arc::new(ask);
    loop {
        let (tell, told) = channel();
        let ask = Arc::clone(&ask);
        runtime.spawn(async move {
            ask();
            // The receiver has gone only if the process ends.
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

/// Whether the broker waits for a disk. One that was frozen for a snapshot, for instance, goes on by itself.
fn waits_for_disk() -> bool {
    is_held_up(&threads(), &sync::threads::holders())
}

/// Whether a thread of the runtime waits for a disk, or one of the `holders` of locks that the runtime may need.
fn is_held_up(threads: &[Thread], holders: &[String]) -> bool {
    let is_needed = |name: &String| name == RUNTIME || holders.contains(name);
    threads.iter().any(|(name, state, _)| *state == 'D' && is_needed(name))
}

/// A thread as `/proc` shows it: its name, its state, and where in the kernel it waits.
type Thread = (String, char, String);

fn threads() -> Vec<Thread> {
    let Ok(tasks) = std::fs::read_dir("/proc/self/task") else { return Vec::new() };
    let read = |path: std::path::PathBuf| std::fs::read_to_string(path).unwrap_or_default();
    let thread = |task: std::path::PathBuf| {
        let (name, stat, waits) = (read(task.join("comm")), read(task.join("stat")), read(task.join("wchan")));
        // The name stands in brackets and may hold any character.
        let state = stat.rsplit(") ").next().and_then(|rest| rest.chars().next()).unwrap_or('?');
        (name.trim().to_owned(), state, waits.trim().to_owned())
    };
    tasks.flatten().map(|task| thread(task.path())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_holds_the_broker_up_through_any_thread_that_has_a_lock() {
        let others = |name: &str, state| {
            [(RUNTIME, 'S'), (name, state)].map(|(name, state)| (name.to_owned(), state, String::new()))
        };
        let holders = ["write-1".to_owned()];
        assert!(is_held_up(&others(RUNTIME, 'D'), &[]));
        assert!(is_held_up(&others("write-1", 'D'), &holders), "a log's writer, whom its core waits for");
        assert!(!is_held_up(&others("write-1", 'S'), &holders), "it waits for another thread");
        assert!(!is_held_up(&others("flush-1", 'D'), &holders), "no thread waits for what it has");
    }

    #[test]
    fn a_runtime_whose_threads_wait_for_a_lock_is_stuck_and_one_that_ends_is_not() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().expect("a runtime");
        let lock = Arc::new(sync::Mutex::<u8>::new(0));
        let held = lock.lock();
        let asked = Arc::clone(&lock);
        assert!(wait_until_stuck(runtime.handle(), Duration::from_millis(1), move || drop(asked.lock()), || false));
        assert!(sync::threads::report().contains("waits for the lock at src/cli/watchdog.rs"));
        drop(held);
        let handle = runtime.handle().clone();
        runtime.shutdown_background();
        assert!(!wait_until_stuck(&handle, Duration::from_secs(60), || (), || false));
    }
}
