//! The `ottla` binary. It only selects the allocator and calls the CLI.

use std::process::ExitCode;

/// With jemalloc, the broker uses about 25% less CPU time than with glibc's allocator, and returns
/// freed memory to the system.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    ottla_cli::run_with_version(env!("OTTLA_VERSION"), std::env::args_os())
}
