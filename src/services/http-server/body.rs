//! Reads request bodies within limits on their size, their time and the memory of all of them.

use std::io::Read as _;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::http::{HeaderMap, header};
use bytes::Bytes;
use http_body_util::BodyExt as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// The time within which a body must arrive.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// The part of each body that needs no budget, so that large bodies cannot lock out small ones.
const FREE_BYTES: usize = 32 << 10;

/// The reason why a body was rejected.
#[derive(Debug)]
pub struct BodyError {
    /// The HTTP status.
    pub status: u16,
    /// A message for the client.
    pub message: String,
}

fn error(status: u16, message: impl Into<String>) -> BodyError {
    BodyError {
        status,
        message: message.into(),
    }
}

/// Memory that is returned to its budget when this is dropped.
#[derive(Debug, Default)]
pub struct Reservation(Option<OwnedSemaphorePermit>);

impl Reservation {
    /// Returns a body that holds this reservation until it has been sent.
    #[must_use]
    pub fn attach(self, body: Bytes) -> Bytes {
        struct Reserved(
            Bytes,
            #[expect(dead_code, reason = "held until dropped")] Reservation,
        );
        impl AsRef<[u8]> for Reserved {
            fn as_ref(&self) -> &[u8] {
                &self.0
            }
        }
        if self.0.is_none() {
            body
        } else {
            Bytes::from_owner(Reserved(body, self))
        }
    }
}

/// The limits of one port.
#[derive(Debug)]
pub struct BodyLimits {
    bytes_max: usize,
    budget: Arc<Semaphore>,
}

impl BodyLimits {
    /// Limits each body to `bytes_max`, and all that are in use to `budget_bytes`.
    #[must_use]
    pub fn new(bytes_max: usize, budget_bytes: usize) -> Self {
        Self {
            bytes_max,
            budget: Semaphore::new(budget_bytes).into(),
        }
    }

    /// Grows a reservation to cover `bytes`.
    ///
    /// # Errors
    /// Fails if the budget is exhausted.
    pub fn reserve(&self, reservation: &mut Reservation, bytes: usize) -> Result<(), BodyError> {
        let held = reservation
            .0
            .as_ref()
            .map_or(0, OwnedSemaphorePermit::num_permits);
        let Some(needed) = bytes.checked_sub(FREE_BYTES + held) else {
            return Ok(());
        };
        let permit = Arc::clone(&self.budget)
            .try_acquire_many_owned(needed.try_into().unwrap_or(u32::MAX))
            .map_err(|_| error(503, "Too many large requests are in progress. Try again."))?;
        match &mut reservation.0 {
            Some(held) => held.merge(permit),
            none => *none = Some(permit),
        }
        Ok(())
    }

    /// Reads a whole body, and decompresses it if its `Content-Encoding` is gzip.
    ///
    /// # Errors
    /// Fails if the body is too large, too slow, cut off or malformed.
    pub async fn read(
        &self,
        headers: &HeaderMap,
        mut body: Body,
    ) -> Result<(Bytes, Reservation), BodyError> {
        let encoding = headers.get(header::CONTENT_ENCODING);
        let is_gzip = match encoding
            .map(|it| it.as_bytes().to_ascii_lowercase())
            .as_deref()
        {
            None | Some(b"identity") => false,
            Some(b"gzip" | b"x-gzip") => true,
            Some(_) => return Err(error(415, "The Content-Encoding must be gzip or identity.")),
        };
        self.check_size(body.size_hint().lower().try_into().unwrap_or(usize::MAX))?;

        let (mut bytes, mut reservation) = (Vec::new(), Reservation::default());
        let receive = async {
            while let Some(frame) = body.frame().await {
                let frame = frame.map_err(|_| error(400, "The request body is cut off."))?;
                let data = frame.into_data().unwrap_or_default();
                self.check_size(bytes.len() + data.len())?;
                self.reserve(&mut reservation, bytes.len() + data.len())?;
                bytes.extend_from_slice(&data);
            }
            Ok(())
        };
        let seconds = BODY_TIMEOUT.as_secs();
        let late = |_| {
            error(
                408,
                format!("The request body did not arrive within {seconds} seconds."),
            )
        };
        timeout(BODY_TIMEOUT, receive).await.map_err(late)??;

        if is_gzip {
            let mut plain = Vec::new();
            let mut decoder = flate2::read::MultiGzDecoder::new(&bytes[..]);
            loop {
                let read = (&mut decoder).take(256 << 10).read_to_end(&mut plain);
                if read.map_err(|why| error(400, format!("The body is not valid gzip: {why}.")))?
                    == 0
                {
                    return Ok((plain.into(), reservation));
                }
                self.check_size(plain.len())?;
                self.reserve(&mut reservation, plain.len())?;
                tokio::task::yield_now().await;
            }
        }
        Ok((bytes.into(), reservation))
    }

    fn check_size(&self, bytes: usize) -> Result<(), BodyError> {
        if bytes <= self.bytes_max {
            return Ok(());
        }
        let limit = self.bytes_max;
        Err(error(
            413,
            format!("The request body is larger than {limit} bytes, uncompressed."),
        ))
    }
}

/// Returns the media type of a body in lower case, without parameters. It is empty if there is none.
#[must_use]
pub fn media_type(headers: &HeaderMap) -> String {
    let value = headers
        .get(header::CONTENT_TYPE)
        .map(|it| String::from_utf8_lossy(it.as_bytes()));
    let value = value.unwrap_or_default();
    value
        .split(';')
        .next()
        .unwrap_or_default()
        .trim()
        .to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[tokio::test]
    async fn a_gzip_bomb_is_rejected_at_the_limit() {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(&vec![0; 1 << 20]).unwrap();
        let packed = encoder.finish().unwrap();
        let headers = HeaderMap::from_iter([(header::CONTENT_ENCODING, "GZIP".parse().unwrap())]);
        for (limit, expected) in [(1 << 20, Ok(1 << 20)), ((1 << 20) - 1, Err(413))] {
            let read = BodyLimits::new(limit, 8 << 20)
                .read(&headers, packed.clone().into())
                .await;
            assert_eq!(read.map(|it| it.0.len()).map_err(|it| it.status), expected);
        }
    }

    #[tokio::test]
    async fn large_bodies_share_a_budget_that_small_ones_do_not_need() {
        let (limits, headers) = (BodyLimits::new(1 << 20, 1 << 20), HeaderMap::new());
        let read = async |bytes: usize| limits.read(&headers, vec![0; bytes].into()).await;
        let held = read(1 << 20).await.unwrap();
        assert_eq!(read(1 << 20).await.unwrap_err().status, 503);
        assert!(read(FREE_BYTES).await.is_ok());
        drop(held);
        assert!(read(1 << 20).await.is_ok());
    }
}
