//! The kafka-protocol crate must decode the record batches that Ottla builds.

use kafka_protocol::records::RecordBatchDecoder;
use ottla_protocol::compression::Compression;
use ottla_protocol::record::{BatchBuilder, NewRecord};
use proptest::collection::vec;
use proptest::prelude::*;

fn bytes() -> impl Strategy<Value = Option<Vec<u8>>> {
    proptest::option::of(vec(any::<u8>(), 0..200))
}

proptest! {
    #[test]
    fn the_kafka_protocol_crate_decodes_the_same_records(
        records in vec((-1..i64::MAX / 2, bytes(), bytes(), vec(("[a-zé]{0,5}", bytes()), 0..4)), 1..40),
    ) {
        let mut builder = BatchBuilder::new(Compression::None);
        for (timestamp, key, value, headers) in &records {
            let headers: Vec<_> = headers.iter().map(|(k, v)| (k.as_str(), v.as_deref())).collect();
            builder.push(&NewRecord {
                timestamp: *timestamp,
                key: key.as_deref(),
                value: value.as_deref(),
                headers: &headers,
            });
        }

        let read = RecordBatchDecoder::decode(&mut builder.build()).unwrap();
        prop_assert_eq!(read.records.len(), records.len());
        for (theirs, (timestamp, key, value, _)) in read.records.iter().zip(&records) {
            prop_assert_eq!(theirs.timestamp, *timestamp);
            prop_assert_eq!(theirs.key.as_deref(), key.as_deref());
            prop_assert_eq!(theirs.value.as_deref(), value.as_deref());
        }
    }
}
