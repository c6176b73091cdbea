//! Encodes and decodes complete frames. A frame is a four-byte size prefix, a header and a body.
//!
//! A broker validates the size with [`request_size`] before it allocates memory for the rest of the
//! frame. It then calls [`RequestHeader::decode`](crate::header::RequestHeader::decode),
//! [`decode_body`] and [`encode_response`]. A client calls [`encode_request`], [`response_size`]
//! and [`decode_response`]. A frame's size never includes the size prefix.

use bytes::Bytes;

use crate::api::ApiKey;
use crate::header;
use crate::header::RequestHeader;
use crate::primitive::{DecodeError, EncodeError, Reader, WireContext, Writer};
use crate::wire::{Message, Request, Response};

/// The length of the size prefix of a frame.
pub const SIZE_BYTES: usize = 4;
/// The minimum request size: API key, version and correlation ID.
pub const REQUEST_MIN_BYTES: usize = 8;
/// The largest response that Ottla's own client accepts.
pub const RESPONSE_MAX_BYTES: usize = 1 << 30;
/// The memory limit for the vectors of one decoded message, in addition to its frame.
pub const DECODED_MAX_BYTES: usize = 128 << 20;
/// The memory limit for the vectors of one decoded request. It allows several hundred thousand
/// partitions, which is more than clients need. The limit is needed because a topic can take as
/// little as two bytes on the wire.
pub const DECODED_REQUEST_MAX_BYTES: usize = 16 << 20;
/// The initial capacity of the encode buffer, large enough that most frames need no reallocation.
const ENCODE_CAPACITY: usize = 512;

/// The reason why a frame is rejected before it is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The size is negative or below the minimum frame size.
    #[error("invalid frame size {0}")]
    Size(i32),
    /// The size is larger than allowed.
    #[error("a frame of {size} bytes is larger than the {max} bytes allowed")]
    TooLarge {
        /// The size declared in the frame's prefix.
        size: usize,
        /// The maximum allowed size.
        max: usize,
    },
    /// The API key is not supported.
    #[error("unknown API key {0}")]
    UnknownApi(i16),
}

/// An error while decoding a message body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed {message} version {version}, byte {position} of its body: {error}")]
pub struct Malformed {
    /// The name of the message type.
    pub message: &'static str,
    /// The message version.
    pub version: i16,
    /// The position in the body at which decoding failed.
    pub position: usize,
    /// The cause of the failure.
    pub error: DecodeError,
}

/// Returns the size of a request, given its first bytes (the size prefix and API key). The size is
/// checked against the API's own limit and against `max_bytes` (`socket.request.max.bytes`).
///
/// # Errors
/// Fails if the API is unknown or the size is out of range. The caller then closes the connection.
pub fn request_size(front: [u8; SIZE_BYTES + 2], max_bytes: usize) -> Result<usize, FrameError> {
    let [a, b, c, d, key @ ..] = front;
    let size = checked_size([a, b, c, d], REQUEST_MIN_BYTES, max_bytes)?;
    let key = i16::from_be_bytes(key);
    let api = ApiKey::from_key(key).ok_or(FrameError::UnknownApi(key))?;
    match api.spec().request_max_bytes {
        max if size > max => Err(FrameError::TooLarge { size, max }),
        _ => Ok(size),
    }
}

/// Checks a request's size prefix against the minimum size, before the API key has arrived.
///
/// # Errors
/// Fails if the size is too small for any request. The caller then closes the connection.
pub fn check_min_size(front: [u8; SIZE_BYTES]) -> Result<(), FrameError> {
    checked_size(front, REQUEST_MIN_BYTES, usize::MAX).map(drop)
}

/// Returns the size of a response, given its size prefix.
///
/// # Errors
/// Fails if the size is out of range.
pub fn response_size(front: [u8; SIZE_BYTES]) -> Result<usize, FrameError> {
    checked_size(front, size_of::<i32>(), RESPONSE_MAX_BYTES)
}

fn checked_size(front: [u8; SIZE_BYTES], min: usize, max: usize) -> Result<usize, FrameError> {
    let announced = i32::from_be_bytes(front);
    match usize::try_from(announced) {
        Ok(size) if size > max => Err(FrameError::TooLarge { size, max }),
        Ok(size) if size >= min => Ok(size),
        _ => Err(FrameError::Size(announced)),
    }
}

fn wire_context(api: ApiKey, version: i16) -> WireContext {
    WireContext {
        version,
        flexible: api.is_flexible(version),
        nullable: false,
    }
}

/// Decodes a message body. Trailing bytes are ignored, as in Kafka.
///
/// Strings and records share memory with `body`.
///
/// # Errors
/// Fails if the body is not a complete message of that version. The caller then closes the
/// connection.
///
/// # Panics
/// Panics if the API does not support `version`. The version from a successfully decoded header is
/// always supported.
pub fn decode_body<M: Message>(body: Bytes, version: i16) -> Result<M, Malformed> {
    decode(body, version, DECODED_MAX_BYTES)
}

/// Decodes a request body like [`decode_body`], but with a lower memory limit.
///
/// # Errors
/// Fails if the body is not a complete request of that version, or exceeds the memory limit. The
/// caller then closes the connection.
///
/// # Panics
/// Panics if the API does not support `version`.
pub fn decode_request<R: Request>(body: Bytes, version: i16) -> Result<R, Malformed> {
    decode(body, version, DECODED_REQUEST_MAX_BYTES)
}

fn decode<M: Message>(body: Bytes, version: i16, max_heap_bytes: usize) -> Result<M, Malformed> {
    assert!(
        M::API.accepts(version),
        "the header's version is checked when it is decoded"
    );
    let mut reader = Reader::new(body, max_heap_bytes);
    let message = M::read(&mut reader, wire_context(M::API, version));
    message.map_err(|error| Malformed {
        message: M::NAME,
        version,
        position: reader.position(),
        error,
    })
}

/// Encodes a message body in the given version.
///
/// # Errors
/// Fails if the version is unsupported or cannot represent the message. Either case is a bug in the
/// caller.
pub fn write_body<M: Message>(
    writer: &mut Writer,
    message: &M,
    version: i16,
) -> Result<(), EncodeError> {
    if !M::API.accepts(version) {
        return Err(EncodeError::Version {
            message: M::NAME,
            version,
        });
    }
    message.write(writer, wire_context(M::API, version))
}

/// Encodes a request frame, including the size prefix, as slices for one vectored write. Records
/// are not copied.
///
/// # Errors
/// Fails if the version is unsupported or cannot represent the request.
pub fn encode_request<R: Request>(
    version: i16,
    correlation_id: i32,
    client_id: Option<&str>,
    request: &R,
) -> Result<Vec<Bytes>, EncodeError> {
    let header = RequestHeader {
        api: R::API,
        version,
        correlation_id,
        client_id: client_id.map(crate::value::Text::from),
    };
    let mut writer = Writer::with_capacity(ENCODE_CAPACITY);
    writer.i32(0);
    header.write(&mut writer)?;
    write_body(&mut writer, request, version)?;
    finish(writer)
}

/// Encodes a response frame, including the size prefix, as slices for one vectored write. Records
/// are not copied.
///
/// # Errors
/// Fails if the version is unsupported or cannot represent the response.
pub fn encode_response<R: Response>(
    version: i16,
    correlation_id: i32,
    response: &R,
) -> Result<Vec<Bytes>, EncodeError> {
    let mut writer = Writer::with_capacity(ENCODE_CAPACITY);
    writer.i32(0);
    header::write_response_header(&mut writer, R::API, version, correlation_id);
    write_body(&mut writer, response, version)?;
    finish(writer)
}

/// Fills in the size prefix and returns the slices of the frame.
fn finish(mut writer: Writer) -> Result<Vec<Bytes>, EncodeError> {
    let size = writer.len() - SIZE_BYTES;
    writer.patch_front(i32::try_from(size).map_err(|_| EncodeError::TooLong(size))?);
    Ok(writer.into_chunks())
}

/// Decodes a response frame (without the size prefix) into its correlation ID and message.
///
/// # Errors
/// Fails if the frame is not a complete response of that API and version.
///
/// # Panics
/// Panics if the API does not support `version`, in which case no request could have been encoded
/// either.
pub fn decode_response<R: Response>(frame: Bytes, version: i16) -> Result<(i32, R), Malformed> {
    let (correlation_id, body) =
        header::decode_response_header(frame, R::API, version).map_err(|error| Malformed {
            message: R::NAME,
            version,
            position: 0,
            error,
        })?;
    Ok((correlation_id, decode_body(body, version)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::{ApiVersionsRequest, ApiVersionsResponse, MetadataRequest};

    fn front(size: i32, key: i16) -> [u8; 6] {
        let mut front = [0; 6];
        front[..4].copy_from_slice(&size.to_be_bytes());
        front[4..].copy_from_slice(&key.to_be_bytes());
        front
    }

    #[test]
    fn a_bad_request_size_or_api_key_is_rejected_from_the_frame_prefix() {
        assert_eq!(request_size(front(8, 18), 1 << 30), Ok(8));
        assert_eq!(
            request_size(front(-1, 18), 1 << 30),
            Err(FrameError::Size(-1))
        );
        assert_eq!(
            request_size(front(7, 18), 1 << 30),
            Err(FrameError::Size(7))
        );
        assert_eq!(check_min_size([0; 4]), Err(FrameError::Size(0)));
        assert_eq!(check_min_size(i32::MAX.to_be_bytes()), Ok(()));
        assert_eq!(
            request_size(front(8, 4), 1 << 30),
            Err(FrameError::UnknownApi(4))
        );
        assert!(matches!(
            request_size(front(i32::MAX, 0), 1 << 30),
            Err(FrameError::TooLarge { .. })
        ));
        assert!(matches!(
            request_size(front(9 << 20, 3), 1 << 30),
            Err(FrameError::TooLarge { max: 8_388_608, .. })
        ));
        assert_eq!(request_size(front(9 << 20, 0), 1 << 30), Ok(9 << 20));
        assert_eq!(
            request_size(front(9, 0), 8),
            Err(FrameError::TooLarge { size: 9, max: 8 })
        );
    }

    #[test]
    fn a_request_and_its_response_round_trip() {
        let request = ApiVersionsRequest {
            client_software_name: "a".into(),
            client_software_version: "1".into(),
            ..Default::default()
        };
        let frame = Bytes::from(encode_request(3, 5, Some("me"), &request).unwrap().concat());
        assert_eq!(
            request_size(frame[..6].try_into().unwrap(), 1 << 20),
            Ok(frame.len() - 4)
        );
        let (header, body) = RequestHeader::decode(frame.slice(4..)).unwrap();
        assert_eq!((header.version, header.correlation_id), (3, 5));
        assert_eq!(decode_body::<ApiVersionsRequest>(body, 3), Ok(request));

        let response = ApiVersionsResponse {
            throttle_time_ms: 3,
            ..Default::default()
        };
        let frame = Bytes::from(encode_response(3, 5, &response).unwrap().concat());
        assert_eq!(
            response_size(frame[..4].try_into().unwrap()),
            Ok(frame.len() - 4)
        );
        assert_eq!(decode_response(frame.slice(4..), 3), Ok((5, response)));
    }

    #[test]
    fn a_malformed_body_error_names_the_message_version_and_byte_position() {
        let hostile = Bytes::from_static(&[0x7f, 0xff, 0xff, 0xff]);
        let error = decode_body::<MetadataRequest>(hostile, 0).unwrap_err();
        assert!(
            error
                .to_string()
                .starts_with("malformed MetadataRequest version 0, byte 4 of its body"),
            "{error}"
        );
    }

    #[test]
    fn decoding_a_request_has_a_lower_memory_limit_than_decoding_a_response() {
        // A topic that takes two bytes on the wire is more than twenty times larger when decoded.
        let topics = 2_000_000;
        let mut body = i32::to_be_bytes(topics).to_vec();
        body.resize(4 + 4_000_000, 0);
        let body = Bytes::from(body);
        assert_eq!(
            decode_request::<MetadataRequest>(body.clone(), 1)
                .unwrap_err()
                .error,
            DecodeError::TooMuchMemory
        );
        assert!(decode_body::<MetadataRequest>(body, 1).is_ok());
    }

    #[test]
    fn encoding_an_unsupported_api_version_fails() {
        let error = encode_request(14, 0, None, &MetadataRequest::default()).unwrap_err();
        assert_eq!(
            error,
            EncodeError::Version {
                message: "MetadataRequest",
                version: 14
            }
        );
    }
}
