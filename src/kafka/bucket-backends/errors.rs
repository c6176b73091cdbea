//! Turns the client library's errors into one-line messages that name the config key to check.
//!
//! A message has no request URL, response body or duration. The first two may contain credentials,
//! and the broker logs an error again whenever its text changes.

use std::error::Error;

use object_store::RetryError;
use ottla_base::printable::shown;
use ottla_bucket::StoreError;

/// The most that one GET may return. No object that a broker writes comes close.
const READ_BYTES_MAX: usize = 512 << 20;
const CAUSE_CHARS_MAX: usize = 200;

const NO_BUCKET: &str = "the bucket does not exist: create it, or correct storage.url or \
                         storage.endpoint";
const WRONG_REGION: &str = "the bucket is in another region: correct storage.region";

/// Checks the length of a read before its buffer is allocated.
pub(crate) fn read_length(name: &str, length: u64) -> Result<usize, StoreError> {
    let length = usize::try_from(length).ok();
    let length = length.filter(|length| *length <= READ_BYTES_MAX);
    length.ok_or_else(|| StoreError::Corrupt(name.to_owned()))
}

/// A failed request.
pub(crate) struct Failure {
    /// The HTTP status, if there was a response.
    pub(crate) status: Option<u16>,
    /// The error code in the response, such as `NoSuchKey`.
    code: Option<String>,
    /// The explanation in the response, in lowercase. It selects the advice and is never shown.
    explanation: String,
    /// The innermost error, if there was no response.
    cause: String,
}

impl Failure {
    pub(crate) fn of(error: &object_store::Error) -> Self {
        let mut cause: &(dyn Error + 'static) = error;
        loop {
            if let Some(request) = cause.downcast_ref::<RetryError>()
                && let Some(status) = request.status()
            {
                return Self {
                    status: Some(status.as_u16()),
                    code: request.body().and_then(code_in),
                    explanation: request.body().map(explanation_in).unwrap_or_default(),
                    cause: String::new(),
                };
            }
            // `io::Error::source` skips the wrapped error.
            let inner = match cause.downcast_ref::<std::io::Error>() {
                Some(error) => error.get_ref().map(|it| it as &(dyn Error + 'static)),
                None => cause.source(),
            };
            match inner {
                Some(inner) => cause = inner,
                None => break,
            }
        }

        let text = cause
            .downcast_ref()
            .map_or_else(|| cause.to_string(), ottla_net::tls_error::explain);
        Self {
            status: None,
            code: code_in(&text),
            explanation: String::new(),
            cause: shown(&text.chars().take(CAUSE_CHARS_MAX).collect::<String>()),
        }
    }

    pub(crate) fn is_missing_bucket(&self) -> bool {
        matches!(
            self.code.as_deref(),
            Some("NoSuchBucket" | "ContainerNotFound")
        )
    }

    pub(crate) fn is_offline(&self) -> bool {
        matches!(
            self.code.as_deref(),
            Some(
                "InvalidObjectState"
                    | "BlobArchived"
                    | "BlobBeingRehydrated"
                    | "KMS.NotFoundException"
                    | "KMS.DisabledException"
                    | "KMS.KMSInvalidStateException"
                    | "CloudKmsDisabledKey"
                    | "CloudKmsDecryptionKeyNotFound"
            )
        )
    }

    pub(crate) fn is_denied(&self) -> bool {
        // Expired credentials are usually renewed without an operator.
        matches!(self.status, Some(401 | 403)) && self.code.as_deref() != Some("ExpiredToken")
    }

    /// Returns whether a conditional PUT met a concurrent request, which may yet fail.
    pub(crate) fn is_concurrent_write(&self) -> bool {
        matches!(
            self.code.as_deref(),
            Some("ConditionalRequestConflict" | "OperationAborted")
        )
    }

    /// Returns whether the encryption key is the cause. Azure may report that as a conflict.
    pub(crate) fn is_about_kms_key(&self) -> bool {
        let code = self.code.as_deref().unwrap_or_default();
        code.starts_with("KMS")
            || code.starts_with("CloudKms")
            || code.contains("Encryption")
            || code.starts_with("KeyVault")
            || self.mentions(&["kms:", " kms "])
    }

    fn mentions(&self, words: &[&str]) -> bool {
        words.iter().any(|word| self.explanation.contains(*word))
    }

    /// Returns the advice if the checksum, the encryption key or the storage class is the cause.
    fn upload_settings_advice(&self) -> Option<&'static str> {
        let is_about_checksum = self.mentions(&["content-md5", "x-amz-checksum"]);
        Some(match self.code.as_deref().unwrap_or_default() {
            "BadDigest" | "Md5Mismatch" => "the upload was corrupted in transit: check the network",
            "InvalidStorageClass" => "the storage class is unknown: correct storage.storage_class",
            "InvalidObjectState" | "BlobArchived" | "BlobBeingRehydrated" => {
                "the object is in an archive class: restore it, and check the bucket's lifecycle \
                 rules and storage.storage_class"
            }
            _ if is_about_checksum && self.mentions(&["required", "missing"]) => {
                "the bucket requires a checksum, as with Object Lock: set storage.checksum to \
                 \"md5\""
            }
            _ if is_about_checksum => "the checksum header is rejected: change storage.checksum",
            _ if self.is_about_kms_key() => {
                "the encryption key cannot be used: check storage.kms_key, and the permissions to \
                 encrypt and decrypt with it"
            }
            _ => return None,
        })
    }

    fn advice(&self) -> &'static str {
        let code = self.code.as_deref().unwrap_or_default();
        match (code, self.status.unwrap_or_default()) {
            _ if self.is_missing_bucket() => NO_BUCKET,
            ("InvalidAccessKeyId", _) => "the access key is unknown: correct storage.access_key",
            ("SignatureDoesNotMatch", _) => "the secret is wrong: correct storage.secret_key",
            ("AuthorizationHeaderMalformed" | "PermanentRedirect" | "InvalidRegion", _) => {
                WRONG_REGION
            }
            ("RequestTimeTooSkewed", _) => "this host's clock is wrong: synchronize it",
            ("ExpiredToken" | "InvalidToken", _) => {
                "the session token is invalid or has expired: use storage.secret_key, web \
                 identity or storage.credentials = \"instance\""
            }
            ("AuthenticationFailed", _) | (_, 401) => {
                "the credentials are rejected: check storage.access_key and storage.secret_key"
            }
            ("AccessDenied", _) | (_, 403) => {
                "access is denied: check storage.access_key and storage.secret_key, and allow \
                 them to read, write, list and delete under storage.url"
            }
            ("SlowDown", _) | (_, 429) => "the store is throttling requests",
            (_, 300..=399) => {
                "the request is redirected: check storage.region and storage.endpoint"
            }
            (_, 404) => NO_BUCKET,
            (_, 501) => "the server lacks a required feature, such as conditional writes",
            (_, 500..) => "the store has an internal error or is overloaded",
            // The library reports S3's redirect to another region without its status.
            _ if self.cause.contains("configured region") => WRONG_REGION,
            (_, 0) => "check storage.endpoint, storage.credentials and the network",
            _ => "the request is rejected: check storage.url and storage.endpoint",
        }
    }

    /// Describes the failure of `action`, such as "read", on the store at `location`.
    pub(crate) fn to_error(&self, action: &str, location: &str) -> StoreError {
        let detail = match (self.status, &self.code) {
            (Some(status), Some(code)) => format!("HTTP {status} {code}"),
            (Some(status), None) => format!("HTTP {status}"),
            (None, Some(code)) => code.clone(),
            (None, None) => self.cause.clone(),
        };
        let advice = self
            .upload_settings_advice()
            .unwrap_or_else(|| self.advice());
        let why = format!("cannot {action} {location} ({detail}): {advice}");
        match self.is_denied() {
            true => StoreError::Denied(why),
            false => StoreError::Unavailable(why),
        }
    }
}

/// Extracts the prose of an XML error. Other elements may echo the request's headers.
fn explanation_in(body: &str) -> String {
    let text_after = |tag: &str| body.split_once(tag)?.1.split('<').next();
    let texts = ["<Message>", "<Details>"].map(|tag| text_after(tag).unwrap_or_default());
    texts.join(" ").to_ascii_lowercase()
}

/// Extracts the code from an XML error, which has the same element in all three APIs, or from the
/// library's message about one object of a bulk deletion.
fn code_in(text: &str) -> Option<String> {
    let (_, rest) = text
        .split_once("<Code>")
        .or_else(|| text.split_once("(code: "))?;
    let code = rest
        .chars()
        .take_while(|it| it.is_ascii_alphanumeric() || *it == '.');
    Some(code.take(64).collect())
}
