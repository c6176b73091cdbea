//! The checksum, encryption key and storage class of an upload.
//!
//! The library cannot send `Content-MD5`, or a KMS key to Google or Azure. These headers travel in
//! a request extension, and the HTTP client adds them and signs the request again.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest as _, Md5};
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::azure::{AzureAuthorizer, AzureCredential, AzureCredentialProvider};
use object_store::client::HttpRequest;
use object_store::{Attribute, HeaderMap, HeaderValue, PutOptions};
use ottla_bucket::names::ObjectName;
use ottla_config::{Storage, UploadChecksum};

/// S3's infrequent access classes bill a smaller object as if it had this size.
pub(crate) const STORAGE_CLASS_BYTES_MIN: usize = 128 << 10;

/// Signs a request whose headers have changed. Amazon rejects an unsigned `Content-MD5`.
#[derive(Clone)]
pub(crate) enum Signer {
    S3 {
        credentials: AwsCredentialProvider,
        region: String,
    },
    /// A bearer token does not cover the headers.
    Gcs,
    Azure {
        credentials: AzureCredentialProvider,
        account: String,
    },
}

impl Signer {
    async fn sign(&self, request: &mut HttpRequest) -> object_store::Result<()> {
        match self {
            Self::S3 {
                credentials,
                region,
            } => {
                let credential = credentials.get_credential().await?;
                let digest = payload_sha256(request).expect("the client signs its payloads");
                AwsAuthorizer::new(&credential, "s3", region)
                    .try_authorize(request, Some(digest.as_slice()))
            }
            Self::Gcs => Ok(()),
            Self::Azure {
                credentials,
                account,
            } => {
                let credential = credentials.get_credential().await?;
                if !matches!(*credential, AzureCredential::AccessKey(_)) {
                    return Ok(());
                }
                // The authorizer appends its header.
                request.headers_mut().remove("authorization");
                AzureAuthorizer::new(&credential, account).try_authorize(request)
            }
        }
    }
}

/// Returns the digest from the first signature, so that the payload is not hashed again.
fn payload_sha256(request: &HttpRequest) -> Option<Vec<u8>> {
    let hex = request
        .headers()
        .get("x-amz-content-sha256")?
        .to_str()
        .ok()?;
    let byte_at = |at: usize| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok();
    (0..hex.len()).step_by(2).map(byte_at).collect()
}

/// The request extension with the headers that the library cannot send.
#[derive(Clone)]
struct ExtraHeaders {
    headers: HeaderMap,
    signer: Signer,
}

/// Adds the headers that [`UploadSettings::put_options`] attached to a request, if any.
pub(crate) async fn add_extra_headers(request: &mut HttpRequest) -> object_store::Result<()> {
    let Some(extra) = request.extensions_mut().remove::<ExtraHeaders>() else {
        return Ok(());
    };
    request.headers_mut().extend(extra.headers);
    extra.signer.sign(request).await
}

/// The settings that apply to the uploads to one bucket.
pub(crate) struct UploadSettings {
    extra: ExtraHeaders,
    sends_md5: bool,
    storage_class: Option<String>,
}

impl UploadSettings {
    pub(crate) fn new(storage: &Storage, signer: Signer) -> Result<Self, String> {
        let mut headers = HeaderMap::new();
        if let Some(key) = &storage.kms_key {
            let key =
                HeaderValue::from_str(key).map_err(|error| format!("storage.kms_key: {error}"))?;
            let name = match signer {
                Signer::S3 { .. } => {
                    let algorithm = HeaderValue::from_static("aws:kms");
                    headers.insert("x-amz-server-side-encryption", algorithm);
                    "x-amz-server-side-encryption-aws-kms-key-id"
                }
                Signer::Gcs => "x-goog-encryption-kms-key-name",
                Signer::Azure { .. } => "x-ms-encryption-scope",
            };
            headers.insert(name, key);
        }
        Ok(Self {
            extra: ExtraHeaders { headers, signer },
            sends_md5: storage.checksum == UploadChecksum::Md5,
            storage_class: storage.storage_class.clone(),
        })
    }

    /// Returns the options for uploading one object.
    pub(crate) fn put_options(&self, name: &str, bytes: &[u8]) -> PutOptions {
        let mut options = PutOptions::default();
        if let Some(class) = &self.storage_class
            && uses_storage_class(name, bytes.len())
        {
            options
                .attributes
                .insert(Attribute::StorageClass, class.clone().into());
        }

        let mut extra = self.extra.clone();
        if self.sends_md5 {
            let digest: [u8; 16] = Md5::digest(bytes).into();
            let value = HeaderValue::from_str(&STANDARD.encode(digest)).expect("Base64 is ASCII");
            extra.headers.insert("content-md5", value);
        }
        if !extra.headers.is_empty() {
            options.extensions.insert(extra);
        }
        options
    }
}

/// Colder classes bill a minimum size and a minimum of 30 days or more. They would raise the cost
/// of small objects, and of heads and cluster backups, which are soon replaced.
fn uses_storage_class(name: &str, bytes: usize) -> bool {
    let kind = name.rsplit('/').next().and_then(ObjectName::parse);
    bytes >= STORAGE_CLASS_BYTES_MIN && matches!(kind, Some(ObjectName::Row(..)))
}
