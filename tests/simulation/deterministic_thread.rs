//! Runs code on a thread whose system clock and randomness come from the simulation.
//!
//! A run must depend only on its seed. Brokers take time and randomness from their environment, but
//! libraries query the OS: h2 for the time since a stream reset, tokio's watch channels for the
//! wake order, and hash maps for their keys. All of these call `clock_gettime` or `getrandom`, so
//! this process overrides both libc functions. They return simulated values on a sealed
//! (deterministic) thread, and real values on all other threads. Each run gets a new thread,
//! because libraries keep random state per thread.

#![allow(unsafe_code)]

use std::cell::Cell;
use std::panic::resume_unwind;
use std::time::Duration;

use rustix::rand::GetRandomFlags;
use rustix::time::{ClockId, clock_gettime as clock};

/// The time at which every run begins, on every clock.
const BEGINS: Duration = Duration::from_secs(1_700_000_000);

#[derive(Clone, Copy)]
struct Seal {
    elapsed: Duration,
    draws: u64,
}

thread_local! {
    static SEAL: Cell<Option<Seal>> = const { Cell::new(None) };
}

/// Runs `work` on a new thread with a simulated clock and with randomness seeded by `seed`.
pub fn run<T: Send>(seed: u64, work: impl FnOnce() -> T + Send) -> T {
    let sealed = || {
        SEAL.set(Some(Seal {
            elapsed: Duration::ZERO,
            draws: seed,
        }));
        work()
    };
    std::thread::scope(|scope| scope.spawn(sealed).join())
        .unwrap_or_else(|panic| resume_unwind(panic))
}

/// Sets this thread's clock to `elapsed` after the beginning of the run.
pub fn advance(elapsed: Duration) {
    SEAL.set(SEAL.get().map(|seal| Seal { elapsed, ..seal }));
}

/// Returns the time since the beginning of this thread's run.
pub fn elapsed() -> Duration {
    SEAL.get().map_or(Duration::ZERO, |seal| seal.elapsed)
}

/// The C library's `timespec`.
#[repr(C)]
struct Time {
    seconds: i64,
    nanoseconds: i64,
}

fn time(id: i32) -> Option<Time> {
    if let Some(seal) = SEAL.get() {
        let now = BEGINS + seal.elapsed;
        let seconds = i64::try_from(now.as_secs()).expect("a short simulation");
        return Some(Time {
            seconds,
            nanoseconds: now.subsec_nanos().into(),
        });
    }
    let id = match id {
        0 => ClockId::Realtime,
        1 => ClockId::Monotonic,
        2 => ClockId::ProcessCPUTime,
        3 => ClockId::ThreadCPUTime,
        7 => ClockId::Boottime,
        _ => return None,
    };
    let now = clock(id);
    Some(Time {
        seconds: now.tv_sec,
        nanoseconds: now.tv_nsec,
    })
}

/// Overrides libc's `clock_gettime`.
///
/// # Safety
/// `out` must point to a writable `timespec`.
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(id: i32, out: *mut Time) -> i32 {
    let Some(time) = time(id) else { return -1 };
    // SAFETY: the caller passes a writable `timespec`, and `Time` has its layout on 64-bit Linux.
    unsafe { out.write(time) };
    0
}

/// Overrides libc's `getrandom`.
///
/// # Safety
/// `out` must be valid for writes of `length` bytes.
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(out: *mut u8, length: usize, flags: u32) -> isize {
    let mut bytes = vec![0; length];
    let drawn = match SEAL.get() {
        Some(mut seal) => {
            for byte in &mut bytes {
                *byte = u8::try_from(crate::draw(&mut seal.draws, 256)).expect("below 256");
            }
            SEAL.set(Some(seal));
            length
        }
        None => match rustix::rand::getrandom(&mut *bytes, GetRandomFlags::from_bits_retain(flags))
        {
            Ok(drawn) => drawn,
            Err(_) => return -1,
        },
    };
    // SAFETY: the caller provides `length` writable bytes, and `drawn` is at most `length`.
    unsafe { out.copy_from_nonoverlapping(bytes.as_ptr(), drawn) };
    isize::try_from(drawn).expect("a buffer's length")
}

#[test]
fn a_deterministic_thread_sees_the_same_clock_and_randomness_for_the_same_seed() {
    own_process!();
    use std::collections::hash_map::RandomState;
    use std::hash::BuildHasher;
    use std::time::{Instant, SystemTime};
    let look = || {
        let hash = RandomState::new().hash_one(7);
        let (began, clock) = (Instant::now(), SystemTime::now());
        std::thread::sleep(Duration::from_millis(2));
        let stands = (
            began.elapsed(),
            clock.elapsed().expect("it does not go back"),
        );
        advance(Duration::from_millis(1_500));
        (hash, stands, began.elapsed(), clock)
    };
    let (one, two, other) = (run(1, look), run(1, look), run(2, look));
    assert_eq!(one, two);
    assert_eq!(
        (one.1, one.2),
        (
            (Duration::ZERO, Duration::ZERO),
            Duration::from_millis(1_500)
        )
    );
    assert_ne!(one.0, other.0, "another seed hashes in another way");
    let began = Instant::now();
    std::thread::sleep(Duration::from_millis(2));
    assert!(
        began.elapsed() >= Duration::from_millis(2),
        "elsewhere time goes on"
    );
}
