//! The encoding of a framed append stream: protobuf messages, each after its 32-bit big-endian
//! length. An empty frame is a keep-alive.

use std::collections::VecDeque;
use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use ottla_net::Reader;
use prost::Message;
use tokio::io::AsyncReadExt;

use super::proto::{self, entry::Payload};

const LENGTH_BYTES: usize = 4;
/// A batch of at least this size is written from its own buffer instead of being copied.
const COPIED_BYTES_MAX: usize = 16 << 10;
/// A larger write buffer is freed after use. Otherwise, each connection would keep the memory of its
/// largest catch-up.
const KEPT_BYTES_MAX: usize = 256 << 10;
/// The size of a new read buffer, and the free space below which it is replaced.
const READ_BYTES: usize = 64 << 10;
const READ_BYTES_MIN: usize = 4 << 10;
/// The most that is allocated for a frame before its bytes arrive.
const READ_AHEAD_BYTES_MAX: usize = 4 << 20;

/// The protobuf keys of the length-delimited fields `AppendFrame.entries` and `Entry.records`.
const ENTRIES_KEY: u8 = 6 << 3 | 2;
const RECORDS_KEY: u8 = 2 << 3 | 2;

/// Encodes frames into a sequence of buffers.
#[derive(Default)]
pub(super) struct FrameEncoder {
    chunks: Vec<Bytes>,
    tail: BytesMut,
    bytes: usize,
}

impl FrameEncoder {
    /// Returns the number of bytes that were encoded and not yet taken.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    fn begin_frame(&mut self, length: usize) {
        self.bytes += LENGTH_BYTES + length;
        let length = u32::try_from(length).expect("sessions limit the size of a message");
        self.tail.put_u32(length);
    }

    pub(super) fn put_bytes(&mut self, body: &[u8]) {
        self.begin_frame(body.len());
        self.tail.put_slice(body);
    }

    pub(super) fn put_reply(&mut self, reply: &proto::AppendReply) {
        self.begin_frame(reply.encoded_len());
        self.put_fields(reply);
    }

    pub(super) fn put_request(&mut self, mut frame: proto::AppendFrame) {
        let length = frame.encoded_len();
        self.begin_frame(length);
        if length < COPIED_BYTES_MAX {
            return self.put_fields(&frame);
        }
        // Protobuf allows fields in any order, so each batch can come last in its entry.
        let entries = std::mem::take(&mut frame.entries);
        self.put_fields(&frame);
        for mut entry in entries {
            self.put_key(ENTRIES_KEY, entry.encoded_len());
            let is_large = |payload: &mut Payload| matches!(payload, Payload::Records(batch) if batch.len() >= COPIED_BYTES_MAX);
            let large = entry.payload.take_if(is_large);
            self.put_fields(&entry);
            if let Some(Payload::Records(batch)) = large {
                self.put_key(RECORDS_KEY, batch.len());
                self.chunks.extend([self.tail.split().freeze(), batch]);
            }
        }
    }

    fn put_fields(&mut self, message: &impl Message) {
        // `encode` would compute the length again.
        message.encode_raw(&mut self.tail);
    }

    fn put_key(&mut self, key: u8, length: usize) {
        self.tail.put_u8(key);
        prost::encode_length_delimiter(length, &mut self.tail).expect("the buffer grows");
    }

    /// Moves the encoded bytes to the end of `output`.
    pub(super) fn take_into(&mut self, output: &mut VecDeque<Bytes>) {
        output.extend(self.chunks.drain(..));
        let is_oversized = self.tail.capacity() > KEPT_BYTES_MAX;
        if !self.tail.is_empty() {
            output.push_back(self.tail.split().freeze());
        }
        if is_oversized {
            self.tail = BytesMut::new();
        }
        self.bytes = 0;
    }
}

/// Splits a byte stream into frames.
pub(super) struct FrameReader {
    reader: Reader,
    buffer: BytesMut,
    /// The maximum size of a frame.
    pub(super) limit: usize,
}

impl FrameReader {
    pub(super) fn new(reader: Reader, limit: usize) -> Self {
        Self {
            reader,
            buffer: BytesMut::new(),
            limit,
        }
    }

    /// Returns the size of the next frame, including its length, if the length has arrived.
    fn next_size(&self) -> io::Result<Option<usize>> {
        let Some(length) = self.buffer.first_chunk() else {
            return Ok(None);
        };
        let length = u32::from_be_bytes(*length) as usize;
        if length > self.limit {
            let text = format!(
                "a frame of {length} bytes exceeds the limit of {}",
                self.limit
            );
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        Ok(Some(LENGTH_BYTES + length))
    }

    /// Returns the next frame that is not a keep-alive, if it has arrived completely.
    pub(super) fn buffered(&mut self) -> io::Result<Option<Bytes>> {
        while let Some(size) = self.next_size()?.filter(|size| *size <= self.buffer.len()) {
            self.buffer.advance(LENGTH_BYTES);
            if size > LENGTH_BYTES {
                return Ok(Some(self.buffer.split_to(size - LENGTH_BYTES).freeze()));
            }
        }
        Ok(None)
    }

    /// Waits for more bytes. The end of the stream is an error.
    pub(super) async fn fill(&mut self) -> io::Result<()> {
        let buffered = self.buffer.len();
        let missing = self.next_size()?.unwrap_or(0).saturating_sub(buffered);
        let wanted = missing.min(READ_AHEAD_BYTES_MAX.max(buffered));
        if self.buffer.capacity() - buffered < wanted.max(READ_BYTES_MIN) {
            // Leave room for the next frame's length, so that a large frame needs no further read.
            self.buffer
                .reserve((wanted + READ_BYTES_MIN).max(READ_BYTES));
        }
        match self.reader.read_buf(&mut self.buffer).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }

    /// Waits for the next frame that is not a keep-alive.
    pub(super) async fn next(&mut self) -> io::Result<Bytes> {
        loop {
            match self.buffered()? {
                Some(frame) => return Ok(frame),
                None => self.fill().await?,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(sizes: &[usize]) -> proto::AppendFrame {
        let entry = |(index, size): (u64, &usize)| proto::Entry {
            id: Some(proto::LogId { term: 3, index }),
            payload: Some(Payload::Records(vec![7; *size].into())),
            crc: 9,
        };
        proto::AppendFrame {
            session: 5,
            entries: (1..).zip(sizes).map(entry).collect(),
            closes: true,
            ..proto::AppendFrame::default()
        }
    }

    fn reader_of(bytes: Vec<u8>, limit: usize) -> FrameReader {
        FrameReader::new(Box::new(io::Cursor::new(bytes)), limit)
    }

    #[tokio::test]
    async fn requests_are_standard_protobuf_and_large_batches_are_not_copied() {
        let sizes: [&[usize]; 3] = [&[], &[1, COPIED_BYTES_MAX, 200], &[5 << 20]];
        let requests = sizes.map(request);
        let mut encoder = FrameEncoder::default();
        for request in &requests {
            encoder.put_bytes(&[]);
            encoder.put_request(request.clone());
        }
        let (bytes, mut chunks) = (encoder.bytes(), VecDeque::new());
        encoder.take_into(&mut chunks);
        let Some(Payload::Records(batch)) = &requests[2].entries[0].payload else {
            unreachable!()
        };
        assert_eq!(chunks.back().unwrap().as_ptr(), batch.as_ptr());

        let stream = Vec::from(chunks).concat();
        assert_eq!(stream.len(), bytes);
        let mut reader = reader_of(stream, 6 << 20);
        for request in requests {
            let frame = reader.next().await.unwrap();
            assert!(proto::AppendFrame::decode(frame).unwrap() == request);
        }
        let end = reader.next().await.unwrap_err();
        assert_eq!(end.kind(), io::ErrorKind::UnexpectedEof);
    }

    #[test]
    fn the_encoder_keeps_its_buffer_only_while_it_is_small() {
        let mut encoder = FrameEncoder::default();
        for (batches, is_kept) in [(10, true), (1_000, false), (10, true)] {
            let mut chunks = VecDeque::new();
            encoder.put_request(request(&vec![1_000; batches]));
            encoder.take_into(&mut chunks);
            assert_eq!(chunks[0].is_unique(), !is_kept, "{batches} batches");
        }
    }

    #[tokio::test]
    async fn an_announced_length_is_checked_and_does_not_allocate_the_whole_frame() {
        let announced = (100u32 << 20).to_be_bytes().to_vec();
        let too_large = reader_of(announced.clone(), 1 << 20).next().await;
        assert_eq!(too_large.unwrap_err().kind(), io::ErrorKind::InvalidData);

        let mut reader = reader_of(announced, 128 << 20);
        reader.next().await.unwrap_err();
        assert!(reader.buffer.capacity() < 2 * READ_AHEAD_BYTES_MAX);
    }
}
