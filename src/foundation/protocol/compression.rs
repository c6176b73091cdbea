//! Compression and decompression of record batches (attribute bits 0-2 in KIP-98).
//!
//! The caller limits the decompressed size with `max_bytes`. Memory use depends on the actual
//! output rather than on the size declared in a frame header, except for the zstd window (limited
//! by [`ZSTD_WINDOW_LOG_MAX`]). The compressed output is readable by every known client: snappy
//! uses the Java client's block framing, and lz4 uses frames with independent blocks.

use std::io::{self, Read, Write};

use bytes::Bytes;

/// The base-2 logarithm of the largest accepted zstd window. This is 128 MiB, the window of the
/// highest zstd level.
pub const ZSTD_WINDOW_LOG_MAX: u32 = 27;

/// The uncompressed size of each snappy block, which matches the Java client.
const SNAPPY_BLOCK_BYTES: usize = 32 * 1024;

/// The start of the Java client's snappy framing. In the header, this magic is followed by the
/// version and the minimum compatible version, both 1.
const SNAPPY_MAGIC: [u8; 8] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
const SNAPPY_HEADER: [u8; 16] = [
    0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0, 0, 0, 0, 1, 0, 0, 0, 1,
];

/// How the records of a batch are compressed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Compression {
    /// No compression.
    #[default]
    None,
    /// Gzip, one or more members.
    Gzip,
    /// Snappy: raw, or in the block framing of the Java client.
    Snappy,
    /// LZ4 frames.
    Lz4,
    /// Zstandard frames (KIP-110).
    Zstd,
}

/// An error while decompressing records.
#[derive(Debug, thiserror::Error)]
pub enum CompressionError {
    /// The decompressed size exceeds the caller's limit.
    #[error("records are larger than {max_bytes} bytes when decompressed")]
    TooLarge {
        /// The size limit.
        max_bytes: usize,
    },
    /// The input is not valid for the codec.
    #[error("invalid {codec} data: {source}")]
    Invalid {
        /// The codec that rejected the input.
        codec: Compression,
        /// The error returned by the decoder.
        source: io::Error,
    },
}

impl Compression {
    /// All codecs, ordered by ID.
    pub const ALL: [Self; 5] = [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd];

    /// Returns the codec for an ID from the batch attributes, or `None` if the ID is unknown.
    #[must_use]
    pub const fn from_code(code: u8) -> Option<Self> {
        match code {
            0 => Some(Self::None),
            1 => Some(Self::Gzip),
            2 => Some(Self::Snappy),
            3 => Some(Self::Lz4),
            4 => Some(Self::Zstd),
            _ => None,
        }
    }

    /// Returns the codec ID used in the batch attributes.
    #[must_use]
    pub const fn code(self) -> u8 {
        match self {
            Self::None => 0,
            Self::Gzip => 1,
            Self::Snappy => 2,
            Self::Lz4 => 3,
            Self::Zstd => 4,
        }
    }

    /// Returns Kafka's name for the codec, as used in `compression.type`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }

    /// Returns the codec with the given Kafka name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|codec| codec.name() == name)
    }

    /// Compresses `plain` at the codec's default level.
    #[must_use]
    pub fn compress(self, plain: &[u8]) -> Vec<u8> {
        self.compress_at(None, plain)
    }

    /// Compresses `plain` at `level`, which must be a level that Kafka allows for the codec. Only
    /// gzip and zstd use the level.
    #[must_use]
    pub fn compress_at(self, level: Option<i32>, plain: &[u8]) -> Vec<u8> {
        // Compression cannot fail, because the output goes to memory and the parameters are
        // constants.
        match self {
            Self::None => plain.to_vec(),
            Self::Gzip => {
                let level = level
                    .and_then(|level| u32::try_from(level).ok())
                    .map(|level| level.min(9));
                let level =
                    level.map_or_else(flate2::Compression::default, flate2::Compression::new);
                let mut writer = flate2::write::GzEncoder::new(Vec::new(), level);
                writer
                    .write_all(plain)
                    .and_then(|()| writer.finish())
                    .expect("writing to memory cannot fail")
            }
            Self::Snappy => compress_snappy(plain),
            Self::Lz4 => compress_lz4(plain),
            Self::Zstd => {
                let level = level.unwrap_or(zstd::DEFAULT_COMPRESSION_LEVEL);
                zstd::bulk::compress(plain, level).expect("writing to memory cannot fail")
            }
        }
    }

    /// Decompresses `packed` into at most `max_bytes`. Uncompressed input is returned without
    /// copying.
    ///
    /// # Errors
    /// Fails if the input is not valid for the codec or the output would exceed `max_bytes`.
    pub fn decompress(self, packed: &Bytes, max_bytes: usize) -> Result<Bytes, CompressionError> {
        if self == Self::None {
            let fits = packed.len() <= max_bytes;
            return if fits {
                Ok(packed.clone())
            } else {
                Err(CompressionError::TooLarge { max_bytes })
            };
        }
        let mut plain = Vec::new();
        self.unpack(packed, max_bytes)?
            .read_to_end(&mut plain)
            .map_err(|error| self.map_read_error(error, max_bytes))?;
        Ok(Bytes::from(plain))
    }

    /// Returns a reader that decompresses `packed` and fails if the output exceeds `max_bytes`. Use
    /// [`Compression::map_read_error`] to convert its errors.
    ///
    /// # Errors
    /// Fails if the start of the input is not valid for the codec.
    pub fn unpack(self, packed: &[u8], max_bytes: usize) -> Result<impl Read, CompressionError> {
        let source: Box<dyn Read + '_> = match self {
            Self::None => Box::new(packed),
            Self::Gzip => Box::new(flate2::bufread::MultiGzDecoder::new(packed)),
            Self::Snappy => Box::new(SnappyBlocks::new(packed, max_bytes)),
            Self::Lz4 => Box::new(Lz4Frames::new(packed)),
            Self::Zstd => {
                let mut reader = zstd::stream::read::Decoder::with_buffer(packed)
                    .map_err(|error| self.map_read_error(error, max_bytes))?;
                reader
                    .window_log_max(ZSTD_WINDOW_LOG_MAX)
                    .map_err(|error| self.map_read_error(error, max_bytes))?;
                Box::new(reader)
            }
        };
        Ok(BoundedReader {
            source,
            left: max_bytes,
        })
    }

    /// Converts an I/O error from the reader returned by [`Compression::unpack`] into a
    /// `CompressionError`.
    #[must_use]
    pub fn map_read_error(self, source: io::Error, max_bytes: usize) -> CompressionError {
        match source.kind() {
            io::ErrorKind::FileTooLarge => CompressionError::TooLarge { max_bytes },
            _ => CompressionError::Invalid {
                codec: self,
                source,
            },
        }
    }
}

impl std::fmt::Display for Compression {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

/// Returns the memory that the reader from [`Compression::unpack`] allocates for `packed`. The frame
/// headers determine it, however little data follows them.
#[must_use]
pub fn decoder_bytes(codec: Compression, packed: &[u8]) -> usize {
    const GZIP_BYTES: usize = 64 << 10;
    const ZSTD_CONTEXT_BYTES: usize = 512 << 10;
    match codec {
        Compression::None => 0,
        Compression::Gzip => GZIP_BYTES,
        Compression::Snappy => {
            let mut blocks = SnappyBlocks::new(packed, 0);
            let next = || blocks.take_block().ok().filter(|it| !it.is_empty());
            let lengths = std::iter::from_fn(next).flat_map(snap::raw::decompress_len);
            lengths.max().unwrap_or(0)
        }
        // One block of input and up to three of output. Clients write a single frame.
        Compression::Lz4 => packed.get(5).map_or(0, |it| 4 << (8 + 2 * (it >> 4 & 7))),
        Compression::Zstd => ZSTD_CONTEXT_BYTES + zstd_window_bytes(packed),
    }
}

/// Returns the largest window among zstd frames (RFC 8878, section 3.1.1.1.2).
fn zstd_window_bytes(mut frames: &[u8]) -> usize {
    use zstd::zstd_safe::{find_frame_compressed_size, get_frame_content_size};
    const SINGLE_SEGMENT: u8 = 0x20;
    let mut largest = 0;
    while let [_, _, _, _, flags, descriptor, ..] = *frames
        && let Ok(content) = get_frame_content_size(frames)
    {
        let window = match flags & SINGLE_SEGMENT {
            0 => u64::from(8 + (descriptor & 7)) << (7 + (descriptor >> 3)),
            _ => u64::MAX,
        };
        largest = largest.max(window.min(content.unwrap_or(u64::MAX)));
        let length = find_frame_compressed_size(frames).unwrap_or(usize::MAX);
        frames = frames.get(length..).unwrap_or_default();
    }
    usize::try_from(largest.min(1 << ZSTD_WINDOW_LOG_MAX)).unwrap_or(usize::MAX)
}

fn compress_lz4(plain: &[u8]) -> Vec<u8> {
    use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
    // The Java client rejects linked blocks.
    let info = FrameInfo::new()
        .block_mode(BlockMode::Independent)
        .block_size(BlockSize::Max64KB);
    let mut writer = FrameEncoder::with_frame_info(info, Vec::new());
    // Without the flush, a frame of one block gets a content size, which Kafka does not write.
    writer
        .write_all(plain)
        .and_then(|()| writer.flush())
        .expect("writing to memory cannot fail");
    writer.finish().expect("writing to memory cannot fail")
}

fn compress_snappy(plain: &[u8]) -> Vec<u8> {
    let mut encoder = snap::raw::Encoder::new();
    let mut out = SNAPPY_HEADER.to_vec();
    for block in plain.chunks(SNAPPY_BLOCK_BYTES) {
        let packed = encoder
            .compress_vec(block)
            .expect("a block of 32 KiB is far below snappy's limit");
        let length = i32::try_from(packed.len())
            .expect("the length of a compressed 32 KiB block fits in i32");
        out.extend_from_slice(&length.to_be_bytes());
        out.extend_from_slice(&packed);
    }
    out
}

/// A reader that yields at most `left` bytes and fails if the source has more.
struct BoundedReader<R> {
    source: R,
    left: usize,
}

impl<R: Read> Read for BoundedReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.left == 0 && !buffer.is_empty() {
            // Reading one more byte is enough to detect that the limit is exceeded.
            let more = self.source.read(&mut buffer[..1])?;
            return if more == 0 {
                Ok(0)
            } else {
                Err(io::ErrorKind::FileTooLarge.into())
            };
        }
        let room = buffer.len().min(self.left);
        let read = self.source.read(&mut buffer[..room])?;
        self.left -= read;
        Ok(read)
    }
}

/// A reader that decompresses snappy one block at a time. It accepts the Java client's block
/// framing and librdkafka's single unframed block.
struct SnappyBlocks<'a> {
    /// The input that has not been decompressed yet.
    rest: &'a [u8],
    is_framed: bool,
    block: Vec<u8>,
    /// The number of bytes of `block` that have been read.
    read: usize,
    max_bytes: usize,
}

impl<'a> SnappyBlocks<'a> {
    fn new(packed: &'a [u8], max_bytes: usize) -> Self {
        Self {
            rest: packed,
            is_framed: packed.starts_with(&SNAPPY_MAGIC),
            block: Vec::new(),
            read: 0,
            max_bytes,
        }
    }

    /// Splits the next compressed block off the input.
    fn take_block(&mut self) -> io::Result<&'a [u8]> {
        if !self.is_framed {
            return Ok(std::mem::take(&mut self.rest));
        }
        let cut_short = || io::Error::from(io::ErrorKind::UnexpectedEof);
        // Concatenated streams each have their own header. The two version numbers after the magic
        // are not checked, because they have always been 1.
        while self.rest.starts_with(&SNAPPY_MAGIC) {
            self.rest = self.rest.get(SNAPPY_HEADER.len()..).ok_or_else(cut_short)?;
        }
        if self.rest.is_empty() {
            return Ok(self.rest);
        }
        let (length, behind) = self.rest.split_first_chunk::<4>().ok_or_else(cut_short)?;
        let length = usize::try_from(i32::from_be_bytes(*length)).map_err(|_| cut_short())?;
        let (block, rest) = behind.split_at_checked(length).ok_or_else(cut_short)?;
        self.rest = rest;
        Ok(block)
    }

    fn unpack(&mut self, packed: &[u8]) -> io::Result<()> {
        /// An upper bound on snappy's compression ratio (a 64-byte copy takes at least 3 bytes). A
        /// block that declares a higher ratio is rejected before any memory is allocated for it.
        const COMPRESSION_RATIO_MAX: usize = 64;
        let length = snap::raw::decompress_len(packed)?;
        if length > packed.len().saturating_mul(COMPRESSION_RATIO_MAX) {
            return Err(io::ErrorKind::InvalidData.into());
        }
        if length > self.max_bytes {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.block.resize(length, 0);
        snap::raw::Decoder::new().decompress(packed, &mut self.block)?;
        self.read = 0;
        Ok(())
    }
}

impl Read for SnappyBlocks<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.read == self.block.len() && !self.rest.is_empty() {
            // The input may end with a header that has no block after it.
            match self.take_block()? {
                [] if self.rest.is_empty() => return Ok(0),
                packed => self.unpack(packed)?,
            }
        }
        let read = (&self.block[self.read..]).read(buffer)?;
        self.read += read;
        Ok(read)
    }
}

/// A reader that decompresses concatenated LZ4 frames. Each frame gets a new decoder, because a
/// reused decoder would assume that the previous frame's buffer sizes still apply. A frame without
/// an end mark is an error, as in the Java client. The decoder would accept a legacy one.
struct Lz4Frames<'a> {
    decoder: lz4_flex::frame::FrameDecoder<Input<'a>>,
    has_ended: bool,
}

/// An input slice that records whether the decoder tried to read past its end.
struct Input<'a> {
    rest: &'a [u8],
    is_short: bool,
}

impl Read for Input<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.is_short |= self.rest.is_empty() && !buffer.is_empty();
        self.rest.read(buffer)
    }
}

impl<'a> Lz4Frames<'a> {
    fn new(packed: &'a [u8]) -> Self {
        Self {
            decoder: Self::decoder(packed),
            has_ended: false,
        }
    }

    fn decoder(rest: &'a [u8]) -> lz4_flex::frame::FrameDecoder<Input<'a>> {
        lz4_flex::frame::FrameDecoder::new(Input {
            rest,
            is_short: false,
        })
    }
}

impl Read for Lz4Frames<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while !self.has_ended && !buffer.is_empty() {
            let read = self.decoder.read(buffer)?;
            if read > 0 {
                return Ok(read);
            }
            let Input { rest, is_short } = *self.decoder.get_ref();
            if is_short {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            // The frame has ended, but more may follow. The loop terminates because each iteration
            // consumes at least a frame header or fails.
            self.has_ended = rest.is_empty();
            self.decoder = Self::decoder(rest);
        }
        Ok(0)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn incompressible_and_not() -> impl Strategy<Value = Vec<u8>> {
        prop_oneof![
            proptest::collection::vec(any::<u8>(), 0..3000),
            (any::<u8>(), 0..200_000usize).prop_map(|(byte, n)| vec![byte; n]),
        ]
    }

    proptest! {
        #[test]
        fn data_round_trips_through_every_codec(plain in incompressible_and_not()) {
            for codec in Compression::ALL {
                let packed = Bytes::from(codec.compress(&plain));
                prop_assert_eq!(&codec.decompress(&packed, plain.len()).unwrap(), &plain);
            }
        }

        #[test]
        fn decompressing_junk_fails_or_stays_within_the_size_limit(junk in proptest::collection::vec(any::<u8>(), 0..500)) {
            for codec in Compression::ALL {
                if let Ok(plain) = codec.decompress(&Bytes::from(junk.clone()), 100) {
                    prop_assert!(plain.len() <= 100);
                }
            }
        }

        #[test]
        fn damaged_data_never_panics(n in 1..5000usize, at in any::<prop::sample::Index>(), to in any::<u8>(), cut in any::<prop::sample::Index>()) {
            for codec in Compression::ALL {
                let mut packed = codec.compress(&vec![7; n]);
                let at = at.index(packed.len());
                packed[at] = to;
                packed.truncate(cut.index(packed.len() + 1));
                let _ = codec.decompress(&Bytes::from(packed), 10_000);
            }
        }
    }

    #[test]
    fn a_decompression_bomb_is_rejected_as_too_large() {
        for codec in Compression::ALL {
            let packed = Bytes::from(codec.compress(&vec![0; 10_000_000]));
            assert!(
                matches!(
                    codec.decompress(&packed, 9_999_999),
                    Err(CompressionError::TooLarge { .. })
                ),
                "{codec}"
            );
        }
    }

    #[test]
    fn a_higher_compression_level_gives_smaller_output_and_both_round_trip() {
        let line = |n: u32| {
            format!(
                "user-{} saw /pages/{}\n",
                n.wrapping_mul(0x9e37_79b1) >> 18,
                n * n % 1013
            )
        };
        let plain: Vec<u8> = (0..5000).flat_map(|n| line(n).into_bytes()).collect();
        for (codec, levels) in [
            (Compression::Gzip, [1, 9]),
            (Compression::Zstd, [-131_072, 22]),
        ] {
            let packed = levels.map(|level| Bytes::from(codec.compress_at(Some(level), &plain)));
            assert!(packed[1].len() < packed[0].len(), "{codec}");
            assert!(
                packed
                    .iter()
                    .all(|packed| codec.decompress(packed, plain.len()).unwrap() == plain),
                "{codec}"
            );
        }
        assert_eq!(
            Compression::Gzip.compress_at(Some(-1), &plain),
            Compression::Gzip.compress(&plain)
        );
    }

    #[test]
    fn a_decoders_memory_follows_from_the_frame_headers() {
        let plain = vec![7; 3 << 20];
        let empty_with_large_window = [0x28, 0xb5, 0x2f, 0xfd, 0, 17 << 3, 1, 0, 0];
        let two_frames = [
            &Compression::Zstd.compress(b"a")[..],
            &empty_with_large_window,
        ]
        .concat();
        let raw_snappy = snap::raw::Encoder::new().compress_vec(&plain).unwrap();
        for (codec, packed, mib) in [
            (Compression::Zstd, Compression::Zstd.compress(&plain), 2),
            (Compression::Zstd, two_frames, 128),
            (Compression::Snappy, Compression::Snappy.compress(&plain), 0),
            (Compression::Snappy, raw_snappy, 3),
            (Compression::Lz4, Compression::Lz4.compress(&plain), 0),
        ] {
            assert_eq!(decoder_bytes(codec, &packed) >> 20, mib, "{codec}");
        }
    }

    #[test]
    fn snappy_without_framing_is_read() {
        let plain = b"a raw block, as librdkafka writes it, as librdkafka writes it".to_vec();
        let packed = Bytes::from(snap::raw::Encoder::new().compress_vec(&plain).unwrap());
        assert_eq!(
            Compression::Snappy.decompress(&packed, 1000).unwrap(),
            plain
        );
    }

    #[test]
    fn a_snappy_block_that_claims_gigabytes_is_rejected_as_invalid() {
        let claim = Bytes::from_static(&[0xff, 0xff, 0xff, 0xff, 0x0f, 0]);
        assert!(matches!(
            Compression::Snappy.decompress(&claim, usize::MAX),
            Err(CompressionError::Invalid { .. })
        ));
    }

    #[test]
    fn concatenated_gzip_members_and_codec_frames_are_all_decompressed() {
        for codec in [
            Compression::Gzip,
            Compression::Snappy,
            Compression::Lz4,
            Compression::Zstd,
        ] {
            let packed = [codec.compress(b"one, "), codec.compress(b"two")].concat();
            assert_eq!(
                codec.decompress(&Bytes::from(packed), 100).unwrap(),
                "one, two",
                "{codec}"
            );
        }
    }

    #[test]
    fn codec_ids_and_names_match_kafka() {
        let table: Vec<_> = Compression::ALL
            .iter()
            .map(|c| (c.code(), c.name()))
            .collect();
        assert_eq!(
            table,
            [
                (0, "none"),
                (1, "gzip"),
                (2, "snappy"),
                (3, "lz4"),
                (4, "zstd")
            ]
        );
        for codec in Compression::ALL {
            assert_eq!(Compression::from_code(codec.code()), Some(codec));
            assert_eq!(Compression::from_name(codec.name()), Some(codec));
        }
        assert_eq!(Compression::from_code(5), None);
    }
}
