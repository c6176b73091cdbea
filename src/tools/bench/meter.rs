//! Collects the counters and latencies of a benchmark, and prints the result.
//!
//! Workers update atomic counters and poll the current phase. One monitor thread prints a progress
//! line each second, and fails the run if responses stop arriving. It samples the counters after
//! the warm-up and at the end, and reports the difference.

use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use std::{io, process};

use hdrhistogram::Histogram;
use ottla_cli_common::connect::{Connect, Failure, Format, seconds};
use ottla_cli_common::notice;
use ottla_cli_common::output::{print_json, print_text};
use ottla_config::lenient;
use ottla_notation::value;
use serde_json::{Value, json};

use crate::process as proc;

/// The values of `Meter::phase` that follow the warm-up phase, which is 0.
const MEASURING: u8 = 1;
const STOPPING: u8 = 2;

/// The interval at which the monitor checks for failed workers. Each check preempts a busy thread.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The largest latency that a histogram records. Longer latencies are clamped to it.
const HISTOGRAM_MAX_NS: u64 = 600_000_000_000;

/// The duration and reporting flags that the benchmarks share.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct TimingArgs {
    /// The duration of the measurement.
    #[arg(long, value_name = "SECONDS", default_value = "20", value_parser = seconds)]
    pub(super) seconds: Duration,
    /// The duration of the warm-up before the measurement.
    #[arg(long, value_name = "SECONDS", default_value = "10", value_parser = warmup)]
    pub(super) warmup: Duration,
    /// Report the CPU time and memory of these broker processes.
    #[arg(long, value_name = "PID,...", value_delimiter = ',', value_parser = value::number(1, u32::MAX))]
    pub(super) broker_pid: Vec<u32>,
    /// Do not print a progress line to stderr each second.
    #[arg(short, long)]
    pub(super) quiet: bool,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    pub(super) format: Format,
}

fn warmup(text: &str) -> Result<Duration, String> {
    if lenient::unquoted(text).trim_end_matches('s') == "0" {
        Ok(Duration::ZERO)
    } else {
        seconds(text)
    }
}

#[derive(Debug, Default)]
pub(super) struct Meter {
    phase: AtomicU8,
    records: AtomicU64,
    bytes: AtomicU64,
    answers: AtomicU64,
    stopped: OnceLock<Instant>,
}

impl Meter {
    fn stop(&self) {
        let _ = self.stopped.set(Instant::now());
        self.phase.store(STOPPING, Ordering::Relaxed);
    }

    /// Returns the time at which the meter was stopped, or `None` if it is still running.
    pub(super) fn stopped(&self) -> Option<Instant> {
        self.stopped.get().copied()
    }

    /// Counts one broker response, with the records and batch bytes that it covers.
    pub(super) fn count(&self, records: u64, bytes: u64) {
        self.records.fetch_add(records, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.answers.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns whether the workers should keep running.
    pub(super) fn is_running(&self) -> bool {
        self.phase.load(Ordering::Relaxed) != STOPPING
    }

    /// Returns whether latencies should be recorded, which is the case between the warm-up and the
    /// end of the run.
    pub(super) fn is_measuring(&self) -> bool {
        self.phase.load(Ordering::Relaxed) == MEASURING
    }

    fn sample(&self, brokers: &[u32]) -> io::Result<Sample> {
        let mut broker_cpu = Duration::ZERO;
        for pid in brokers {
            broker_cpu += proc::cpu(*pid)?;
        }
        Ok(Sample {
            at: Instant::now(),
            records: self.records.load(Ordering::Relaxed),
            bytes: self.bytes.load(Ordering::Relaxed),
            answers: self.answers.load(Ordering::Relaxed),
            own_cpu: proc::cpu(process::id())?,
            broker_cpu,
        })
    }
}

/// A snapshot of the counters.
#[derive(Clone, Copy, Debug)]
struct Sample {
    at: Instant,
    records: u64,
    bytes: u64,
    answers: u64,
    own_cpu: Duration,
    broker_cpu: Duration,
}

/// Creates an empty histogram for latencies in nanoseconds.
pub(super) fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1_000, HISTOGRAM_MAX_NS, 3).expect("the constant bounds are valid")
}

pub(super) fn record(histogram: &mut Histogram<u64>, time: Duration) {
    histogram.saturating_record(u64::try_from(time.as_nanos()).unwrap_or(HISTOGRAM_MAX_NS));
}

/// A worker thread, which returns its latency histogram when the meter stops.
pub(super) type Worker = JoinHandle<Result<Histogram<u64>, Failure>>;

/// Monitors the workers through the warm-up and the measurement, and returns the result.
///
/// # Errors
/// Fails if a worker fails, or if no response arrives within the request timeout.
pub(super) fn watch(
    meter: &Arc<Meter>,
    workers: Vec<Worker>,
    timing: &TimingArgs,
    connect: &Connect,
) -> Result<BenchResult, Failure> {
    let proc_error = |source| Failure::Io {
        what: "reading process statistics from /proc",
        source,
    };
    let begin = meter.sample(&timing.broker_pid).map_err(proc_error)?;
    let mut progress = Progress {
        last: begin,
        moved: begin,
        second: 0,
        timing,
        patience: connect.timeout,
    };
    progress.until(meter, &workers, begin.at + timing.warmup, "warm-up")?;

    let from = meter.sample(&timing.broker_pid).map_err(proc_error)?;
    meter.phase.store(MEASURING, Ordering::Relaxed);
    progress.until(meter, &workers, from.at + timing.seconds, "measured")?;
    let to = meter.sample(&timing.broker_pid).map_err(proc_error)?;
    meter.stop();

    let mut times = histogram();
    for worker in workers {
        let own = worker
            .join()
            .map_err(|_| Failure::Usage("a worker panicked".to_owned()))??;
        times.add(own).expect("all histograms have the same bounds");
    }
    let rss_anon = timing
        .broker_pid
        .iter()
        .map(|pid| proc::rss_anon(*pid))
        .sum::<io::Result<u64>>();
    Ok(BenchResult {
        from,
        to,
        times,
        rss_anon: rss_anon.map_err(proc_error)?,
        brokers: timing.broker_pid.len(),
    })
}

/// Prints a progress line each second, and fails if no response has arrived for `patience`.
struct Progress<'a> {
    last: Sample,
    moved: Sample,
    second: u64,
    timing: &'a TimingArgs,
    patience: Duration,
}

impl Progress<'_> {
    fn until(
        &mut self,
        meter: &Meter,
        workers: &[Worker],
        end: Instant,
        phase: &str,
    ) -> Result<(), Failure> {
        while Instant::now() < end {
            thread::sleep(POLL_INTERVAL.min(end.saturating_duration_since(Instant::now())));
            // A worker exits early only if it has failed. Joining it returns the error.
            if workers.iter().any(JoinHandle::is_finished) {
                meter.stop();
                return Ok(());
            }
            if self.last.at.elapsed() >= Duration::from_secs(1) {
                self.line(meter, phase)?;
            }
        }
        Ok(())
    }

    fn line(&mut self, meter: &Meter, phase: &str) -> Result<(), Failure> {
        let now = meter.sample(&[]).map_err(|source| Failure::Io {
            what: "reading /proc/self",
            source,
        })?;
        self.second += 1;
        let rate = Rates::between(&self.last, &now);
        if !self.timing.quiet {
            notice!(
                "{:>4} s  {phase}  {:>9.1} MB/s  {:>10.0} records/s  {:>8.0} responses/s",
                self.second,
                rate.megabytes,
                rate.records,
                rate.answers
            );
        }

        self.last = now;
        if now.answers > self.moved.answers {
            self.moved = now;
        } else if now.at - self.moved.at > self.patience {
            let idle = self.patience.as_secs_f64();
            let problem = format!("no response from any broker for {idle} s");
            return Err(Failure::Data {
                what: "bench".to_owned(),
                problem,
            });
        }
        Ok(())
    }
}

struct Rates {
    megabytes: f64,
    records: f64,
    answers: f64,
}

impl Rates {
    fn between(from: &Sample, to: &Sample) -> Self {
        let seconds = (to.at - from.at).as_secs_f64();
        let rate = |from: u64, to: u64| float(to - from) / seconds;
        Self {
            megabytes: rate(from.bytes, to.bytes) / 1e6,
            records: rate(from.records, to.records),
            answers: rate(from.answers, to.answers),
        }
    }
}

/// Converts a counter to `f64`. This is exact, because counters stay far below 2^53.
fn float(count: u64) -> f64 {
    count as f64
}

/// The result of a benchmark run.
#[derive(Debug)]
pub(super) struct BenchResult {
    from: Sample,
    to: Sample,
    times: Histogram<u64>,
    rss_anon: u64,
    brokers: usize,
}

impl BenchResult {
    /// Prints the result. The JSON format also includes the benchmark's settings.
    ///
    /// # Errors
    /// Fails if writing to standard output fails.
    pub(super) fn print(
        &self,
        load: &str,
        settings: &Value,
        format: Format,
    ) -> Result<(), Failure> {
        match format {
            Format::Json => print_json(&self.json(load, settings)),
            Format::Table => print_text(&self.text(load)),
        }
    }

    fn quantiles(&self) -> [(&'static str, f64); 5] {
        let at = |quantile| float(self.times.value_at_quantile(quantile)) / 1e6;
        let max = float(self.times.max()) / 1e6;
        [
            ("p50", at(0.5)),
            ("p90", at(0.9)),
            ("p99", at(0.99)),
            ("p99.9", at(0.999)),
            ("max", max),
        ]
    }

    fn json(&self, load: &str, settings: &Value) -> Value {
        let rates = Rates::between(&self.from, &self.to);
        let gigabytes = float(self.to.bytes - self.from.bytes) / 1e9;
        let per_gb = |cpu: Duration| {
            if gigabytes > 0.0 {
                Some(round(cpu.as_secs_f64() / gigabytes))
            } else {
                None
            }
        };
        let answers = self.to.answers - self.from.answers;
        let per_1000 = |cpu: Duration| {
            if answers > 0 {
                Some(round(cpu.as_secs_f64() / float(answers) * 1e3))
            } else {
                None
            }
        };
        let own = self.to.own_cpu - self.from.own_cpu;
        let broker = self.to.broker_cpu - self.from.broker_cpu;
        let seconds = (self.to.at - self.from.at).as_secs_f64();

        let mut result = json!({
            "load": load, "settings": settings, "seconds": round(seconds),
            "records": self.to.records - self.from.records, "bytes": self.to.bytes - self.from.bytes,
            "answers": answers,
            "mb_per_s": round(rates.megabytes), "records_per_s": round(rates.records), "answers_per_s": round(rates.answers),
            "own_cpu_s": round(own.as_secs_f64()), "own_cpu_s_per_gb": per_gb(own),
            "own_cpu_s_per_1000": per_1000(own), "own_cores": round(own.as_secs_f64() / seconds),
        });
        if !self.times.is_empty() {
            result["latency_ms"] = self
                .quantiles()
                .iter()
                .map(|(name, ms)| ((*name).to_owned(), json!(round(*ms))))
                .collect();
        }
        if self.brokers > 0 {
            result["broker_cpu_s"] = json!(round(broker.as_secs_f64()));
            result["broker_cpu_s_per_gb"] = json!(per_gb(broker));
            result["broker_cpu_s_per_1000"] = json!(per_1000(broker));
            result["broker_cores"] = json!(round(broker.as_secs_f64() / seconds));
            result["broker_rss_anon_mb"] = json!(round(float(self.rss_anon) / 1e6));
        }
        result
    }

    fn text(&self, load: &str) -> String {
        let json = self.json(load, &Value::Null);
        let number = |key: &str| json[key].as_f64().unwrap_or(f64::NAN);
        let (rate, time) = (number("answers_per_s"), number("seconds"));
        // Some benchmarks transfer no records.
        let has_bytes = self.to.bytes > self.from.bytes;
        let mut text = if has_bytes {
            let (bytes, records) = (number("mb_per_s"), number("records_per_s"));
            format!(
                "{load}: {bytes:.1} MB/s, {records:.0} records/s, {rate:.0} responses/s, measured \
                 for {time:.1} s\n"
            )
        } else {
            format!("{load}: {rate:.0} responses/s, measured for {time:.1} s\n")
        };
        if !self.times.is_empty() {
            let quantiles = self
                .quantiles()
                .map(|(name, ms)| format!("{name} {ms:.2}"))
                .join("  ");
            text.push_str(&format!("latency ms: {quantiles}\n"));
        }

        let mut cpu = |who: &str, prefix: &str| {
            let (per, what) = if has_bytes {
                ("gb", "GB")
            } else {
                ("1000", "1,000 responses")
            };
            let (cores, cost) = (
                number(&format!("{prefix}_cores")),
                number(&format!("{prefix}_cpu_s_per_{per}")),
            );
            text.push_str(&format!(
                "{who}: {cores:.2} cores, {cost:.3} CPU-s/{what}\n"
            ));
        };
        cpu("generator", "own");
        if self.brokers > 0 {
            cpu("broker", "broker");
            text.push_str(&format!(
                "broker memory: {:.0} MB anonymous\n",
                number("broker_rss_anon_mb")
            ));
        }
        text
    }
}

/// Rounds to three decimal places. Further digits are not significant.
fn round(number: f64) -> f64 {
    (number * 1e3).round() / 1e3
}
