//! `ottla bench disk`: measures disk performance for a broker's I/O patterns.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use ottla_cli_common::connect::{Failure, Format, seconds};
use ottla_cli_common::host::probe;
use ottla_cli_common::host::probe::{Bounds, Speed, SyncLatencies};
use ottla_cli_common::host::volume::Volume;
use ottla_cli_common::notice;
use ottla_cli_common::output::{print_json, print_text};
use ottla_notation::units::in_units;
use ottla_notation::value;
use serde_json::{Value, json};

/// The maximum disk space for the small-write tests. It also bounds the memory for their latency
/// samples.
const SYNCED_BYTES_MAX: u64 = 1 << 30;

/// Measure disk performance.
///
/// Measures large synced writes, uncached reads, and the latency of small synced writes.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla bench disk /var/lib/ottla\n  ottla bench disk /mnt/new \
                  --seconds 30 --mebibytes 16384 --format json\n\nThe test files are unnamed and \
                  disappear when the command exits. They use at most a quarter of the free space. \
                  The test slows down a broker on the same disk."
)]
pub struct Args {
    /// A directory on the disk to measure.
    #[arg(value_name = "DIR", default_value = ".")]
    dir: PathBuf,
    /// The approximate time limit for each of the four measurements.
    #[arg(long, value_name = "SECONDS", default_value = "5", value_parser = seconds)]
    seconds: Duration,
    /// The maximum number of MiB that each measurement writes.
    #[arg(long, value_name = "MIB", default_value_t = 2048, value_parser = value::number(1, 1u64 << 30))]
    mebibytes: u64,
    /// The number of threads in the parallel sync measurement, each with its own file. A broker
    /// uses 16.
    #[arg(long, value_name = "THREADS", default_value_t = 16, value_parser = value::number(1, 256_u16))]
    parallel: u16,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
}

pub(super) fn run(args: &Args) -> Result<(), Failure> {
    let failure = |problem: String| Failure::Data {
        what: args.dir.display().to_string(),
        problem,
    };
    let failed = |doing: &'static str| move |error: io::Error| failure(format!("{doing}: {error}"));
    if !args.dir.is_dir() {
        return Err(Failure::Usage(format!(
            "{} is not a directory: specify one on the disk",
            args.dir.display()
        )));
    }

    let volume = Volume::of(&args.dir).map_err(failed("inspecting the file system"))?;
    let large = Bounds {
        bytes: args.mebibytes << 20,
        time: args.seconds,
    }
    .within(&volume)
    .map_err(failure)?;
    let small = Bounds {
        bytes: large.bytes.min(SYNCED_BYTES_MAX),
        ..large
    };
    let (directory, kind) = (
        &volume.directory,
        volume.mount.as_ref().map(|mount| mount.kind.as_str()),
    );
    if volume.is_memory() {
        notice!(
            "ottla: {} is on an in-memory file system: the results do not reflect a disk",
            directory.display()
        );
    }

    // Print each result as soon as its measurement ends.
    let line = |name: &str, text: String| match args.format {
        Format::Table => print_text(&format!("{name:<16}{text}\n")),
        Format::Json => Ok(()),
    };
    let free = in_units(volume.free_bytes);
    line(
        "directory",
        format!(
            "{} ({}, {free} free)",
            directory.display(),
            kind.unwrap_or("unknown file system")
        ),
    )?;

    let written = probe::write(directory, large).map_err(failed("writing"))?;
    let write = written.speed;
    line("write and sync", speed_text(write))?;
    let read = written.read(args.seconds).map_err(failed("reading"))?;
    line("read, no cache", speed_text(read))?;

    let alone = probe::sync(directory, small, 1).map_err(failed("syncing"))?;
    line("4 KiB and sync", syncs_text(&alone))?;
    let parallel = probe::sync(directory, small, args.parallel).map_err(failed("syncing"))?;
    line(
        &format!("{} at a time", args.parallel),
        syncs_text(&parallel),
    )?;

    if args.format == Format::Table {
        return Ok(());
    }
    print_json(
        &json!({"directory": directory.to_string_lossy(), "file_system": kind, "free_bytes": volume.free_bytes,
                       "write": speed_json(write), "read": speed_json(read),
                       "sync": syncs_json(&alone, 1), "parallel_sync": syncs_json(&parallel, args.parallel)}),
    )
}

fn speed_text(speed: Speed) -> String {
    format!(
        "{:.0} MB/s ({} in {:.2} s)",
        speed.megabytes_per_second(),
        in_units(speed.bytes),
        speed.time.as_secs_f64()
    )
}

fn speed_json(speed: Speed) -> Value {
    json!({"bytes": speed.bytes, "seconds": speed.time.as_secs_f64(), "mb_per_second": speed.megabytes_per_second()})
}

fn syncs_text(syncs: &SyncLatencies) -> String {
    let [p50, p99, max] = [50, 99, 100].map(|percent| syncs.ms(percent));
    format!(
        "{:.0} syncs/s, p50 {p50:.2} ms, p99 {p99:.2} ms, max {max:.2} ms",
        syncs.per_second()
    )
}

fn syncs_json(syncs: &SyncLatencies, threads: u16) -> Value {
    json!({"threads": threads, "syncs": syncs.count(), "per_second": syncs.per_second(),
           "p50_ms": syncs.ms(50), "p99_ms": syncs.ms(99), "max_ms": syncs.ms(100)})
}
