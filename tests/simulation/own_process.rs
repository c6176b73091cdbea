//! Runs each test in its own process, so that tests run in parallel. Within one process,
//! simulations must run one at a time (see `runner::alone`).

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

static IS_SEEDED: AtomicBool = AtomicBool::new(false);

/// The first statement of a test. Runs the test in a child process and then returns from it.
/// `own_process!(seeded)` marks a test that `tests/simulation/run` gives other seeds.
macro_rules! own_process {
    () => {
        if crate::own_process::is_listing() || crate::own_process::run_in_child() {
            return;
        }
    };
    (seeded) => {
        crate::own_process::mark_seeded();
        own_process!();
    };
}

/// Returns whether this process only prints the names of the seeded tests.
pub fn is_listing() -> bool {
    std::env::var_os("OTTLA_SIM_LIST").is_some()
}

pub fn mark_seeded() {
    IS_SEEDED.store(true, Ordering::Relaxed);
    if is_listing() {
        let thread = std::thread::current();
        println!("seeded: {}", thread.name().expect("it has the test's name"));
    }
}

pub fn is_seeded() -> bool {
    IS_SEEDED.load(Ordering::Relaxed)
}

/// Returns `true` if the current test has passed in a child process, and `false` if the caller must
/// run it.
pub fn run_in_child() -> bool {
    // The test harness names each thread after its test, unless it runs only one test at a time.
    let thread = std::thread::current();
    let Some(name) = thread.name().filter(|name| *name != "main") else {
        return false;
    };
    if std::env::args().any(|argument| argument == "--exact") {
        return false;
    }

    let binary = std::env::current_exe().expect("the test binary has a path");
    let child = Command::new(binary)
        .args(["--exact", "--include-ignored", "--nocapture", name])
        .output()
        .expect("the test binary can be run");
    let stdout = String::from_utf8_lossy(&child.stdout);
    print!("{stdout}");
    eprint!("{}", String::from_utf8_lossy(&child.stderr));
    assert!(
        child.status.success() && stdout.contains("test result: ok. 1 passed"),
        "the test failed in its child process: {}",
        child.status
    );
    true
}
