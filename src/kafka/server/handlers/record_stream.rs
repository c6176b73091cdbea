//! Reads the records of a produced batch for schema validation or a view. A compressed batch passes through a
//! window, so its memory depends on its largest record and not on its decompressed size.

use std::io::Read as _;
use std::ops::ControlFlow;

use ottla_protocol::batch::{BatchError, BatchHeader, HEADER_BYTES, RecordError};
use ottla_protocol::compression::{Compression, decoder_bytes};
use ottla_protocol::record::{RecordContents, get_length, split};
use ottla_schema_budget::Reservation;

use super::produce_check::BatchRejection;

const WINDOW_BYTES: usize = 128 << 10;
/// The maximum size of a record's length prefix.
const PREFIX_BYTES_MAX: usize = 5;

/// Calls `visit` with each record and its index, until it breaks.
pub(super) fn for_each_record(
    header: &BatchHeader,
    batch: &[u8],
    unpacked_max: usize,
    memory: &Reservation,
    visit: impl FnMut(i32, RecordContents<'_>, &[u8]) -> ControlFlow<()>,
) -> Result<(), BatchRejection> {
    let (codec, packed) = (header.compression()?, &batch[HEADER_BYTES..]);
    let mut cursor = RecordCursor {
        index: 0,
        count: header.record_count,
        visit,
    };
    memory.fit_input(packed.len())?;
    if codec == Compression::None {
        cursor.advance(packed, true)?;
        return Ok(());
    }

    memory.keep(decoder_bytes(codec, packed))?;
    let mut source = codec
        .unpack(packed, unpacked_max)
        .map_err(BatchError::from)?;
    let (mut window, mut visited_bytes) = (Vec::new(), 0);
    loop {
        let record_bytes = get_length(&mut &window[..]).unwrap_or(0).min(unpacked_max);
        let wanted = WINDOW_BYTES.max(PREFIX_BYTES_MAX + record_bytes);
        let missing = wanted - window.len();
        if wanted > window.capacity() {
            memory.keep(wanted - window.capacity())?;
            // Growing in one step could hold two large buffers at once.
            window.shrink_to_fit();
            window.reserve_exact(missing);
        }
        let read = source
            .by_ref()
            .take(missing as u64)
            .read_to_end(&mut window);
        let read = read.map_err(|it| BatchError::from(codec.map_read_error(it, unpacked_max)))?;

        let Some(used) = cursor.advance(&window, read < missing)? else {
            return Ok(());
        };
        window.drain(..used);
        visited_bytes += used;
        // The size is extrapolated, so that little is repeated if the batch must queue as large work.
        let [visited, count] = [cursor.index, cursor.count].map(|it| it.unsigned_abs() as usize);
        memory.fit_input(visited_bytes.saturating_mul(count) / visited.max(1))?;
    }
}

struct RecordCursor<F> {
    index: i32,
    count: i32,
    visit: F,
}

impl<F: FnMut(i32, RecordContents<'_>, &[u8]) -> ControlFlow<()>> RecordCursor<F> {
    /// Visits the complete records in `window`. Returns their size, or `None` if the visit is over.
    fn advance(&mut self, window: &[u8], is_last: bool) -> Result<Option<usize>, BatchError> {
        let mut rest = window;
        while self.index < self.count {
            let (index, before) = (self.index, rest);
            let record = match RecordContents::take(&mut rest) {
                Ok(record) => record,
                Err(_) if !is_last && matches!(split(rest), Err(RecordError::CutShort)) => {
                    return Ok(Some(window.len() - rest.len()));
                }
                Err(error) => return Err(BatchError::Record { index, error }),
            };
            if (self.visit)(index, record, &before[..before.len() - rest.len()]).is_break() {
                return Ok(None);
            }
            self.index += 1;
        }
        match rest.len() {
            0 => Ok((!is_last).then_some(window.len())),
            trailing => Err(BatchError::TrailingInBatch(trailing)),
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::record::{BatchBuilder, NewRecord};
    use ottla_schema_budget::MemoryBudget;

    use super::*;

    /// Returns the sizes of the values that are read within a budget of 3 MiB.
    fn read(codec: Compression, sizes: &[usize], miscount: i32, max: usize) -> Option<Vec<usize>> {
        let mut builder = BatchBuilder::new(codec);
        for size in sizes {
            builder.push(&NewRecord {
                value: Some(&vec![7; *size]),
                ..Default::default()
            });
        }
        let batch = builder.build();
        let mut header = BatchHeader::parse(&batch).unwrap();
        header.record_count += miscount;
        let (memory, mut seen) = (MemoryBudget::new(3 << 20).reservation(), Vec::new());
        let outcome = for_each_record(&header, &batch, max, &memory, |_, record, _| {
            seen.extend(record.value.map(<[u8]>::len));
            ControlFlow::Continue(())
        });
        outcome.ok().map(|()| seen)
    }

    #[test]
    fn records_are_read_whole_wherever_the_window_ends() {
        for (at, size) in (WINDOW_BYTES - 16..WINDOW_BYTES - 6).enumerate() {
            let codec = Compression::ALL[at % 5];
            for sizes in [&[size][..], &[size, 200_000, 0, 9]] {
                assert_eq!(read(codec, sizes, 0, 1 << 20).as_deref(), Some(sizes));
                assert_eq!(read(codec, sizes, 1, 1 << 20), None);
                assert_eq!(read(codec, sizes, -1, 1 << 20), None);
            }
        }
    }

    #[test]
    fn the_largest_record_must_fit_the_budget_and_the_batch_its_limit() {
        let fits = |sizes: &[usize], max| read(Compression::Lz4, sizes, 0, max).is_some();
        assert!(fits(&[100_000; 40], 8 << 20));
        assert!(!fits(&[2_000_000], 8 << 20));
        assert!(!fits(&[100_000; 3], 250_000) && !fits(&[300_000], 250_000));
    }
}
