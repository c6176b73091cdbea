use bytes::BufMut;
use ottla_base::ids::{BrokerId, PartitionIndex, TopicId};
use ottla_protocol::batch::{BatchHeader, crc32c};
use ottla_protocol::compression::Compression;
use ottla_protocol::record::{BatchBuilder, NewRecord};
use ottla_state::archive::Page;
use prost::Message;

use super::*;
use crate::memory::MemoryStore;

const ID: PartitionId = PartitionId {
    topic: TopicId([1; 16]),
    partition: PartitionIndex(0),
};
const END: Offset = Offset(12);

/// Returns a stored batch of one record, whose timestamp is ten times its offset.
fn batch(offset: i64) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&NewRecord {
        timestamp: 10 * offset,
        ..NewRecord::default()
    });
    let mut bytes = builder.build().to_vec();
    bytes[..8].copy_from_slice(&offset.to_be_bytes());
    bytes[12..16].copy_from_slice(&1_i32.to_be_bytes());
    bytes.into()
}

fn put(store: &MemoryStore, row: Row, entries: &[u8], index: &[u8]) -> Row {
    let row = Row {
        index_bytes: index.len() as u64,
        index_crc: crc32c(&[index]),
        ..row
    };
    store.replace(&row_path(ID, &row), [entries, index].concat().into());
    row
}

/// Stores four batches in two chunks. Each entry's Raft index is its offset. A transaction starts
/// at the first batch, and commits in the next object.
fn put_object(store: &MemoryStore, first: i64) -> Row {
    let (mut entries, mut footer) = (Vec::new(), b"OTF1".to_vec());
    footer.put_u32(2);
    for start in [first, first + 2] {
        let chunk = [batch(start), batch(start + 1)].concat();
        footer.put_u32(chunk.len().try_into().unwrap());
        footer.put_u32(crc32c(&[&chunk]));
        footer.extend(
            [start, start + 2, 10 * (start + 1)]
                .map(i64::to_be_bytes)
                .concat(),
        );
        entries.extend(chunk);
    }
    footer.put_u32(1);
    footer.extend([first, first, first + 4].map(i64::to_be_bytes).concat());
    footer.put_u8(1);
    let row = Row {
        first,
        end: first + 4,
        stored_end: first + 4,
        bytes: entries.len() as u64,
        max_timestamp: 10 * (first + 3),
        ..Row::default()
    };
    put(store, row, &entries, &footer)
}

/// Returns an archive of three objects, of which the first two are in a page.
fn archive() -> (MemoryStore, ArchiveView) {
    let store = MemoryStore::new(1);
    let rows = vec![put_object(&store, 0), put_object(&store, 4)];
    let summary = Row::summary(&rows).unwrap();
    let page = put(&store, summary, &[], &Page { rows }.encode_to_vec());
    let manifest = Manifest {
        rows: vec![page, put_object(&store, 8)],
        end: END.0,
        ..Manifest::default()
    };
    (store, ArchiveView { id: ID, manifest })
}

async fn with_reader(store: &MemoryStore, bytes: u64, test: impl AsyncFnOnce(&ArchiveReader)) {
    let bucket = Bucket::new(store.handle(BrokerId(1)), "cluster");
    let reader = ArchiveReader::new(Some(bucket), bytes, Flaws::default());
    tokio::select! {
        biased;
        () = test(&*reader) => {}
        () = reader.run() => unreachable!("the reader has a bucket"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_sequential_reader_gets_every_batch_with_any_cache_size() {
    let (store, view) = archive();
    for cache_bytes in [1, 1 << 20] {
        with_reader(&store, cache_bytes, async |reader| {
            let (mut next, mut bytes) = (Offset(0), Vec::new());
            while next < END {
                let read = reader.read(&view, next, 1 << 20, END).await.unwrap();
                bytes.extend(read.fetched.slices.concat());
                next = read.fetched.next_offset;
            }
            assert_eq!(bytes, Vec::from_iter((0..END.0).flat_map(batch)));
            assert!(reader.read(&view, END, 1, END).await.is_err());
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn below_an_edge_batches_have_no_epoch_and_unfinished_transactions_are_aborted() {
    let (store, mut view) = archive();
    view.manifest.edges = vec![8];
    with_reader(&store, 1 << 20, async |reader| {
        for (offset, epoch, commits) in [(1, -1, true), (5, -1, false), (9, 1, true)] {
            let read = reader.read(&view, Offset(offset), 1, END).await.unwrap();
            let header = BatchHeader::parse(&read.fetched.slices[0]).unwrap();
            assert_eq!((header.base_offset, header.leader_epoch), (offset, epoch));
            assert_eq!(
                Vec::from_iter(read.transactions.iter().map(|it| it.commits)),
                [commits]
            );
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn batches_are_found_by_time_and_by_raft_index() {
    let (store, view) = archive();
    with_reader(&store, 1 << 20, async |reader| {
        let cases = [
            (0, 0, Some(0)),
            (45, 0, Some(5)),
            (45, 7, Some(7)),
            (111, 0, None),
        ];
        for (time, from, expected) in cases {
            let found = reader.find_time(&view, Timestamp(time), Offset(from)).await;
            assert_eq!(found, Ok(expected.map(batch)));
        }
        assert_eq!(
            reader.max_timestamp(&view, Offset(5)).await,
            Ok(Some(Timestamp(110)))
        );
        assert_eq!(reader.max_timestamp(&view, END).await, Ok(None));

        let entries = |from, to| reader.entries(&view, Offset(4), RaftIndex(from)..RaftIndex(to));
        assert_eq!(
            entries(5, 8).await,
            Ok(batch(5)),
            "only the rest of one chunk"
        );
        assert_eq!(entries(12, 13).await, Ok(Bytes::new()));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn an_altered_or_missing_object_is_an_error() {
    let (store, view) = archive();
    let [page, last] = [0, 1].map(|at| row_path(ID, &view.manifest.rows[at]));
    let mut altered = store.object(&last).unwrap().to_vec();
    // The batch's own CRC does not cover its offset.
    altered[7] ^= 1;
    store.replace(&last, altered.into());
    store.remove(&page);
    with_reader(&store, 1 << 20, async |reader| {
        let read = |offset| reader.read(&view, Offset(offset), 1, END);
        assert_eq!(
            read(8).await.unwrap_err(),
            StoreError::Corrupt(last.clone())
        );
        assert_eq!(
            read(0).await.unwrap_err(),
            StoreError::NotFound(page.clone())
        );
        assert_eq!(read(10).await.unwrap().fetched.slices, [batch(10)]);
    })
    .await;
}
