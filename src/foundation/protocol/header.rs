//! Request headers (v1 and v2) and response headers (v0 and v1).
//!
//! The client ID is a classic (non-compact) nullable string in both request header versions
//! (KIP-511). Request header v2 and response header v1 add a tagged field section, for which no
//! fields are defined.

use bytes::Bytes;

use crate::api::ApiKey;
use crate::primitive::{DecodeError, EncodeError, Reader, Source, WireContext, Writer};
use crate::value::Text;

/// The size of the request header fields before the client ID: API key, version and correlation ID.
const FIXED_BYTES: usize = 8;

const CLIENT_ID: WireContext = WireContext {
    version: 1,
    flexible: false,
    nullable: true,
};

/// The header of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestHeader {
    /// The requested API.
    pub api: ApiKey,
    /// The version of the request and of its response.
    pub version: i16,
    /// The client-assigned request ID, which is echoed in the response.
    pub correlation_id: i32,
    /// The client ID.
    pub client_id: Option<Text>,
}

/// An error while decoding a request header. The connection is closed, except in the case described
/// at [`HeaderError::Version`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeaderError {
    /// The header is truncated or malformed.
    #[error("malformed request header: {0}")]
    Malformed(#[from] DecodeError),
    /// The API key is not supported.
    #[error("unknown API key {0}")]
    UnknownApi(i16),
    /// The API version is not supported. An ApiVersions request still gets a response, in version
    /// 0, with the error UNSUPPORTED_VERSION and the supported versions (KIP-511).
    #[error("{api} has no version {version} on this broker; supported versions are {} to {}", .api.spec().versions.start(), .api.spec().versions.end())]
    Version {
        /// The requested API.
        api: ApiKey,
        /// The version that is not supported.
        version: i16,
        /// The correlation ID of the request.
        correlation_id: i32,
    },
}

impl RequestHeader {
    /// Splits a request frame (without the size prefix) into its header and body.
    ///
    /// # Errors
    /// Fails if the API or version is not supported, or the header is truncated.
    pub fn decode(frame: Bytes) -> Result<(Self, Bytes), HeaderError> {
        let mut reader = Reader::new(frame, 0);
        let key = reader.i16()?;
        let version = reader.i16()?;
        let correlation_id = reader.i32()?;
        let api = ApiKey::from_key(key).ok_or(HeaderError::UnknownApi(key))?;
        if !api.accepts(version) {
            return Err(HeaderError::Version {
                api,
                version,
                correlation_id,
            });
        }
        let client_id = reader.text(CLIENT_ID)?;
        if api.is_flexible(version) {
            reader.tags(|_, _| Ok(false))?;
        }
        Ok((
            Self {
                api,
                version,
                correlation_id,
                client_id,
            },
            reader.rest(),
        ))
    }

    /// Writes the header.
    ///
    /// # Errors
    /// Fails if the client ID exceeds the maximum string length.
    pub fn write(&self, writer: &mut Writer) -> Result<(), EncodeError> {
        writer.i16(self.api.key());
        writer.i16(self.version);
        writer.i32(self.correlation_id);
        writer.text(CLIENT_ID, self.client_id.as_deref())?;
        if self.api.is_flexible(self.version) {
            writer.varint(0);
        }
        Ok(())
    }

    /// Returns an upper bound on the number of bytes that [`RequestHeader::write`] writes.
    #[must_use]
    pub fn max_bytes(&self) -> usize {
        FIXED_BYTES + 2 + self.client_id.as_ref().map_or(0, |id| id.len()) + 1
    }
}

/// Splits a response frame (without the size prefix) into its correlation ID and body.
///
/// # Errors
/// Fails if the header is truncated.
pub fn decode_response_header(
    frame: Bytes,
    api: ApiKey,
    version: i16,
) -> Result<(i32, Bytes), DecodeError> {
    let mut reader = Reader::new(frame, 0);
    let correlation_id = reader.i32()?;
    if api.has_flexible_response_header(version) {
        reader.tags(|_, _| Ok(false))?;
    }
    Ok((correlation_id, reader.rest()))
}

/// Writes a response header.
pub fn write_response_header(writer: &mut Writer, api: ApiKey, version: i16, correlation_id: i32) {
    writer.i32(correlation_id);
    if api.has_flexible_response_header(version) {
        writer.varint(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(api: ApiKey, version: i16, client_id: Option<&str>) -> RequestHeader {
        RequestHeader {
            api,
            version,
            correlation_id: 7,
            client_id: client_id.map(Text::from),
        }
    }

    #[test]
    fn classic_and_flexible_request_headers_round_trip() {
        for version in [8, 9] {
            for client_id in [None, Some(""), Some("me")] {
                let header = header(ApiKey::Produce, version, client_id);
                let mut writer = Writer::default();
                header.write(&mut writer).unwrap();
                assert!(writer.len() <= header.max_bytes());
                writer.raw(b"body");
                let frame = Bytes::from(writer.into_chunks().concat());
                assert_eq!(
                    RequestHeader::decode(frame),
                    Ok((header, Bytes::from_static(b"body")))
                );
            }
        }
    }

    #[test]
    fn the_client_id_is_a_classic_string_in_the_flexible_header_and_unknown_tags_are_skipped() {
        let frame = b"\0\x12\0\x03\0\0\0\x07\0\x02me\x01\x05\x02xxbody";
        let (header, body) = RequestHeader::decode(Bytes::from_static(frame)).unwrap();
        assert_eq!(header.client_id.as_deref(), Some("me"));
        assert_eq!(body, "body");
    }

    #[test]
    fn header_errors_identify_an_unknown_api_an_unsupported_version_or_truncation() {
        let decode =
            |frame: &'static [u8]| RequestHeader::decode(Bytes::from_static(frame)).unwrap_err();
        assert_eq!(decode(b"\0\x63\0\0\0\0\0\0"), HeaderError::UnknownApi(99));
        let version = HeaderError::Version {
            api: ApiKey::ApiVersions,
            version: 99,
            correlation_id: 7,
        };
        assert_eq!(decode(b"\0\x12\0\x63\0\0\0\x07rubbish"), version);
        assert_eq!(
            decode(b"\0\x12\0"),
            HeaderError::Malformed(DecodeError::Truncated { missing: 1 })
        );
    }

    #[test]
    fn response_headers_are_flexible_except_for_api_versions() {
        for (api, version, bytes) in [
            (ApiKey::Fetch, 11, 4),
            (ApiKey::Fetch, 12, 5),
            (ApiKey::ApiVersions, 3, 4),
        ] {
            let mut writer = Writer::default();
            write_response_header(&mut writer, api, version, 9);
            assert_eq!(writer.len(), bytes);
            let frame = Bytes::from(writer.into_chunks().concat());
            assert_eq!(
                decode_response_header(frame, api, version),
                Ok((9, Bytes::new()))
            );
        }
    }
}
