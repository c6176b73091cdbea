//! Tests that readers never see the empty batches with which a restore spans unused offsets.

use std::sync::Arc;

use ottla_base::ids::Offset;
use ottla_protocol::batch::{BatchHeader, assemble};

use super::test_kit::{NOW, OPTIONS, keyed};
use super::{CleanerPass, CompactionTarget};
use crate::test_kit::{Kit, stamped};

const END: Offset = Offset(7);

/// Returns a log with records at offsets 0 and 6 and a filler between them, and the two batches.
fn with_filler() -> (Kit, [Vec<u8>; 2]) {
    let (kit, first, last) = (Kit::new(1 << 20), keyed(["a"], NOW), keyed(["b"], NOW));
    let header = BatchHeader {
        last_offset_delta: 4,
        record_count: 0,
        base_timestamp: -1,
        max_timestamp: -1,
        ..BatchHeader::parse(&first).unwrap()
    };
    let served = [stamped(&first, 0, 1), stamped(&last, 6, 1)];
    for batch in [first, assemble(&header, &[]).unwrap(), last] {
        kit.append(1, batch);
    }
    kit.flush();
    (kit, served)
}

fn assert_skips_filler(kit: &Kit, served: &[Vec<u8>; 2]) {
    for offset in 0..END.0 {
        let wanted = &served[usize::from(offset > 0)..];
        for max_bytes in [1, 1 << 20] {
            let read = kit.read(offset, max_bytes, END.0).unwrap().to_vec();
            let copy = kit.log.read_copy(Offset(offset), max_bytes, END).unwrap();
            // The cache may leave the read to the files.
            let tail = kit.log.read_tail(Offset(offset), max_bytes, END);
            let tail = tail.map(|it| it.slices.concat());
            for bytes in [read, copy.slices.concat()].into_iter().chain(tail) {
                // A read may end at the filler.
                let is_wanted = bytes == wanted[0] || bytes == wanted.concat();
                assert!(is_wanted, "{max_bytes} bytes from {offset}: {bytes:?}");
            }
        }
    }
}

#[test]
fn reads_by_offset_skip_a_filler() {
    let (kit, served) = with_filler();
    assert_skips_filler(&kit, &served);
    assert_skips_filler(&kit.restart(1 << 20), &served);
}

#[test]
fn a_compaction_pass_skips_a_filler() {
    let (mut kit, served) = with_filler();
    kit.log.roll().unwrap();
    kit.flush();
    let target = CompactionTarget {
        upto: END,
        horizon: Offset(0),
        high_watermark: END,
    };
    let log = Arc::new(kit.log);
    let mut pass = CleanerPass::begin(&log, target, OPTIONS).unwrap();
    loop {
        let step = pass.step().unwrap();
        if let Some(swap) = step.swap {
            log.swap(swap, Box::new(|done| done.unwrap()));
        }
        if step.is_last {
            break;
        }
    }
    drop(pass);
    kit.log = Arc::into_inner(log).unwrap();
    assert_eq!(kit.log.cleaned().end, END);
    assert_skips_filler(&kit, &served);
}
