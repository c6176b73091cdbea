//! Runs each test in its own process, so that tests run in parallel. Within one process,
//! simulations must run one at a time (see `runner::alone`).

use std::process::Command;

/// The first statement of a test. Runs the test in a child process and then returns from it.
macro_rules! own_process {
    () => {
        if crate::own_process::run_in_child() {
            return;
        }
    };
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
