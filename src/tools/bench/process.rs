//! Reads the CPU time and the memory of a process from `/proc`.

use std::time::Duration;
use std::{fs, io};

/// Returns the total user and system CPU time of a process, across all its threads.
///
/// # Errors
/// Fails if the process does not exist or `/proc` is unavailable.
pub(super) fn cpu(pid: u32) -> io::Result<Duration> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let ticks = stat_ticks(&stat).ok_or(io::ErrorKind::InvalidData)?;
    let per_second = rustix::param::clock_ticks_per_second().max(1);
    Ok(Duration::from_millis(ticks * 1000 / per_second))
}

/// Returns the sum of `utime` and `stime`, fields 14 and 15 of a `stat` file. Field 2, the program
/// name, may contain spaces and parentheses.
fn stat_ticks(stat: &str) -> Option<u64> {
    let (_, rest) = stat.rsplit_once(')')?;
    let mut fields = rest.split_ascii_whitespace().skip(11);
    let mut next = || fields.next()?.parse::<u64>().ok();
    next()?.checked_add(next()?)
}

/// Returns the anonymous resident memory of a process, in bytes.
///
/// # Errors
/// Fails if the process does not exist or `/proc` is unavailable.
pub(super) fn rss_anon(pid: u32) -> io::Result<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let kib = status.lines().find_map(|line| {
        line.strip_prefix("RssAnon:")?
            .trim()
            .strip_suffix("kB")?
            .trim()
            .parse::<u64>()
            .ok()
    });
    kib.map(|kib| kib << 10)
        .ok_or_else(|| io::ErrorKind::InvalidData.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_ticks_are_parsed_when_the_process_name_contains_parentheses() {
        let stat = "42 (a) b) (c) S 1 2 3 4 5 6 7 8 9 10 150 50 0 0 20 0";
        assert_eq!(stat_ticks(stat), Some(200));
        assert_eq!(stat_ticks(""), None);
    }

    #[test]
    fn memory_and_cpu_usage_of_the_current_process_can_be_read() {
        assert!(rss_anon(std::process::id()).unwrap() > 0);
        cpu(std::process::id()).unwrap();
    }
}
