//! Avro's object container files. The schema crate encodes their records, by way of JSON.

use std::collections::BTreeMap;
use std::io::{Read, Write as _};

use bytes::Bytes;
use ottla_schema::json::Json;
use ottla_schema::{Input, Schema, Strictness};
use prost::encoding::{decode_varint, encode_varint};
use serde::Serialize;
use serde::de::DeserializeOwned;

const MAGIC: &[u8] = b"Obj\x01";
/// Readers find blocks by their sizes, so the marker needs no randomness.
const SYNC_MARKER: &[u8; 16] = b"ottla.tables.v1.";
const BLOCK_RECORDS: usize = 64;
const BLOCK_BYTES_MAX: usize = 32 << 20;

type Outcome<T> = Result<T, Box<dyn std::error::Error>>;

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    encode_varint((bytes.len() as u64) << 1, out);
    out.extend(bytes);
}

fn take_long(from: &mut &[u8]) -> Outcome<i64> {
    let zigzag = decode_varint(from)?;
    Ok((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed())
}

fn take<'a>(from: &mut &'a [u8], length: usize) -> Outcome<&'a [u8]> {
    Ok(from.split_off(..length).ok_or("it is truncated")?)
}

fn take_bytes<'a>(from: &mut &'a [u8]) -> Outcome<&'a [u8]> {
    let length = take_long(from)?.try_into()?;
    take(from, length)
}

pub(super) fn write(
    schema: &str,
    metadata: &[(&str, String)],
    records: &[impl Serialize],
) -> Outcome<Bytes> {
    let (parsed, mut out) = (
        Schema::parse("AVRO", schema, &[], Strictness::Lenient)?,
        MAGIC.to_vec(),
    );
    let own = [
        ("avro.schema", schema.to_owned()),
        ("avro.codec", "deflate".to_owned()),
    ];
    encode_varint(((own.len() + metadata.len()) as u64) << 1, &mut out);
    for (key, value) in own.iter().chain(metadata) {
        put_bytes(&mut out, key.as_bytes());
        put_bytes(&mut out, value.as_bytes());
    }
    out.push(0);
    out.extend(SYNC_MARKER);
    for records in records.chunks(BLOCK_RECORDS) {
        let mut block = Vec::new();
        for record in records {
            parsed.encode(
                &[],
                &Json::parse(&serde_json::to_string(record)?)?,
                Input::Json,
                &mut block,
            )?;
        }
        let mut packed =
            flate2::write::DeflateEncoder::new(Vec::new(), flate2::Compression::fast());
        packed.write_all(&block)?;
        encode_varint((records.len() as u64) << 1, &mut out);
        put_bytes(&mut out, &packed.finish()?);
        out.extend(SYNC_MARKER);
    }
    Ok(out.into())
}

pub(super) fn read<T: DeserializeOwned>(file: &[u8]) -> Outcome<Vec<T>> {
    let from = &mut file.strip_prefix(MAGIC).ok_or("it is not an Avro file")?;
    let mut metadata = BTreeMap::new();
    while let count @ (..=-1 | 1..) = take_long(from)? {
        if count < 0 {
            take_long(from)?;
        }
        for _ in 0..count.unsigned_abs() {
            metadata.insert(take_bytes(from)?, take_bytes(from)?);
        }
    }
    let text = |key: &str| str::from_utf8(metadata.get(key.as_bytes()).unwrap_or(&&[][..]));
    // With its count before it and a zero after it, a block is an array.
    let schema = format!(r#"{{"type":"array","items":{}}}"#, text("avro.schema")?);
    let schema = Schema::parse("AVRO", &schema, &[], Strictness::Lenient)?;
    let (marker, mut records) = (take(from, SYNC_MARKER.len())?, Vec::new());
    while !from.is_empty() {
        let (count, mut array) = (u64::try_from(take_long(from)?)?, Vec::new());
        encode_varint(count << 1, &mut array);
        unpack(text("avro.codec")?, take_bytes(from)?, &mut array)?;
        array.extend((count > 0).then_some(0));
        records.extend(serde_json::from_str::<Vec<T>>(
            &schema.decode(&[], &array)?,
        )?);
        if take(from, marker.len())? != marker {
            return Err("a block does not end with the file's marker".into());
        }
    }
    Ok(records)
}

fn unpack(codec: &str, packed: &[u8], out: &mut Vec<u8>) -> Outcome<()> {
    // A CRC follows Snappy's data.
    let snappy = &packed[..packed.len().saturating_sub(4)];
    let reader: Box<dyn Read> = match codec {
        "" | "null" => Box::new(packed),
        "deflate" => Box::new(flate2::bufread::DeflateDecoder::new(packed)),
        "zstandard" => Box::new(zstd::Decoder::with_buffer(packed)?),
        "snappy" if snap::raw::decompress_len(snappy)? <= BLOCK_BYTES_MAX => Box::new(
            std::io::Cursor::new(snap::raw::Decoder::new().decompress_vec(snappy)?),
        ),
        _ => return Err(format!("its codec {codec:?} is unknown").into()),
    };
    // A longer block then fails to decode.
    reader.take(BLOCK_BYTES_MAX as u64).read_to_end(out)?;
    Ok(())
}
