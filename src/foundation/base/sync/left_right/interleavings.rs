//! Explores thread interleavings of the readers and writers of a [`LeftRight`].

use std::sync::Arc;

use shuttle::sync::mpsc;
use shuttle::thread;

use super::*;
use crate::sync::explore;

type Counter = LeftRight<u8, order::Controller>;

#[test]
fn a_read_sees_every_finished_update_and_never_goes_back() {
    explore(|| {
        let counter = Arc::new(Counter::new(0));
        let writers = [(); 2].map(|()| {
            let counter = Arc::clone(&counter);
            thread::spawn(move || {
                let increment = |value: &mut u8| {
                    *value += 1;
                    *value
                };
                let [first, second] = counter.update(increment, |wait| wait());
                assert_eq!(first, second);
                assert!(*counter.read() >= first);
            })
        });

        let seen = [(); 3].map(|()| *counter.read());
        assert!(seen.is_sorted(), "{seen:?}");
        for writer in writers {
            writer.join().unwrap();
        }
        assert_eq!(*counter.read(), 2);
    });
}

#[test]
fn a_reader_passes_a_writer_that_waits_for_a_scan() {
    explore(|| {
        let counter = Arc::new(Counter::new(0));
        let (report_wait, writer_waits) = mpsc::channel();
        let scan = counter.read();

        let shared = Arc::clone(&counter);
        let writer = thread::spawn(move || {
            let run_blocking = |wait: &dyn Fn()| {
                report_wait.send(()).unwrap();
                wait();
            };
            shared.update(|value| *value += 1, run_blocking);
        });
        writer_waits.recv().unwrap();

        let shared = Arc::clone(&counter);
        let reader = thread::spawn(move || *shared.read());
        assert_eq!((*scan, reader.join().unwrap()), (0, 1));
        drop(scan);
        writer.join().unwrap();
    });
}
