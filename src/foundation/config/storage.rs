//! The `[storage]` section: the object store for tiered storage and backups.

use std::net::IpAddr;
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

use crate::security::Secret;
use crate::value::RawValue;

const URL_FORMS: &str = "must be \"s3://BUCKET/PREFIX\", \"gs://BUCKET/PREFIX\", \
                         \"az://CONTAINER/PREFIX\", \"file:///DIRECTORY\", or empty";
const DAY_SECONDS: u64 = 86_400;
const KEEP_DELETED_DAYS_MAX: u64 = 365;
const UPLOAD_BYTES_PER_SECOND_MIN: u64 = 64 << 10;

/// The `[storage]` section: the object store for tiered storage and backups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Storage {
    /// The URL of the prefix, which [`StorageLocation::parse`] accepts. `None` means no store.
    pub url: Option<String>,
    /// The HTTP or HTTPS URL of the service, if it is not the cloud provider's own.
    pub endpoint: Option<String>,
    /// Where an S3 request names the bucket.
    pub addressing: BucketAddressing,
    /// The region of an S3 bucket.
    pub region: Option<String>,
    /// The CA certificates used to verify the service, instead of the system trust store.
    pub ca: Option<PathBuf>,
    /// Where the credentials come from.
    pub credentials: CredentialSource,
    /// The S3 access key id, or the name of the Azure storage account.
    pub access_key: Option<String>,
    /// The S3 secret access key, the Google service account key, or the Azure account key or SAS.
    pub secret_key: Option<Secret>,
    /// The checksum header of uploads.
    pub checksum: UploadChecksum,
    /// The KMS key, or the Azure encryption scope, for new objects.
    pub kms_key: Option<String>,
    /// The storage class, or the Azure access tier, for large objects with records.
    pub storage_class: Option<String>,
    /// The memory for data that was read from the store.
    pub cache_bytes: u64,
    /// This broker's upload rate limit. 0 means unlimited.
    pub upload_bytes_per_second: u64,
    /// How long records may wait before they are uploaded.
    pub upload_interval_seconds: u32,
    /// How often changed manifests, group offsets and cluster metadata are uploaded.
    pub backup_interval_seconds: u32,
    /// The time after which new uploads are verified and abandoned ones are discarded. Every
    /// archive is verified once in 24 intervals.
    pub cleanup_interval_seconds: u32,
    /// How long deleted data stays in the store. `None` means the value stored in the cluster.
    pub keep_deleted: Option<Duration>,
}

impl Default for Storage {
    fn default() -> Self {
        Self {
            url: None,
            endpoint: None,
            addressing: BucketAddressing::Auto,
            region: None,
            ca: None,
            credentials: CredentialSource::Explicit,
            access_key: None,
            secret_key: None,
            checksum: UploadChecksum::Md5,
            kms_key: None,
            storage_class: None,
            cache_bytes: 256 << 20,
            upload_bytes_per_second: 0,
            upload_interval_seconds: 600,
            backup_interval_seconds: 60,
            cleanup_interval_seconds: 3_600,
            keep_deleted: None,
        }
    }
}

/// Where the credentials for the object store come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CredentialSource {
    /// The configuration, or else the cloud provider's standard environment variables.
    Explicit,
    /// The metadata service of the virtual machine or container.
    Instance,
}

impl CredentialSource {
    pub(super) const WORDS: &'static [(&'static str, Self)] =
        &[("explicit", Self::Explicit), ("instance", Self::Instance)];
}

/// Where an S3 request names the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BucketAddressing {
    /// In the host name on Amazon S3, and in the path with a custom endpoint.
    Auto,
    /// In the path.
    Path,
    /// In the host name.
    VirtualHosted,
}

impl BucketAddressing {
    pub(super) const WORDS: &'static [(&'static str, Self)] = &[
        ("auto", Self::Auto),
        ("path", Self::Path),
        ("virtual-hosted", Self::VirtualHosted),
    ];
}

/// The checksum header of uploads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UploadChecksum {
    /// `Content-MD5`, which all three APIs have.
    Md5,
    /// `x-amz-checksum-sha256`, which some S3-compatible servers reject.
    Sha256,
    /// No checksum header.
    None,
}

impl UploadChecksum {
    pub(super) const WORDS: &'static [(&'static str, Self)] = &[
        ("md5", Self::Md5),
        ("sha256", Self::Sha256),
        ("none", Self::None),
    ];
}

/// An object storage API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StorageService {
    /// Amazon S3, or a compatible server.
    S3,
    /// Google Cloud Storage.
    Gcs,
    /// Azure Blob Storage.
    Azure,
}

/// The parsed value of `storage.url`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StorageLocation {
    /// A prefix in a bucket.
    Bucket {
        /// The bucket's API.
        service: StorageService,
        /// The name of the bucket or container.
        bucket: String,
        /// The prefix, without a leading or trailing slash. It may be empty.
        prefix: String,
    },
    /// An absolute path.
    Directory(PathBuf),
}

impl StorageLocation {
    /// Parses a URL. Percent escapes are not decoded.
    ///
    /// # Errors
    /// The error describes the valid values. It omits the URL, which may contain a password.
    pub fn parse(url: &str) -> Result<Self, String> {
        let (scheme, rest) = url.split_once("://").ok_or(URL_FORMS)?;
        let service = match scheme.to_ascii_lowercase().as_str() {
            "s3" => StorageService::S3,
            "gs" => StorageService::Gcs,
            "az" => StorageService::Azure,
            "file" => return Self::parse_directory(rest),
            "http" | "https" => {
                return Err(format!("{URL_FORMS}: put the server in storage.endpoint"));
            }
            _ => return Err(URL_FORMS.to_owned()),
        };
        if rest.contains(['@', '?']) {
            return Err(
                "must not contain credentials or parameters: use storage.access_key, \
                        storage.secret_key and storage.region"
                    .to_owned(),
            );
        }

        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        if !is_word(bucket, "-_.") || !bucket.starts_with(|it: char| it.is_ascii_alphanumeric()) {
            return Err(
                "must start with a bucket name of letters, digits, `-`, `_` and `.`: put \
                        a host and port in storage.endpoint"
                    .to_owned(),
            );
        }
        let prefix = prefix.trim_end_matches('/');
        let is_segment = |it: &str| is_word(it, "-_.=") && !matches!(it, "." | "..");
        if !prefix.is_empty() && !prefix.split('/').all(is_segment) {
            return Err(
                "must have a prefix of letters, digits, `-`, `_`, `.` and `=`, separated \
                        by single slashes"
                    .to_owned(),
            );
        }
        Ok(Self::Bucket {
            service,
            bucket: bucket.to_owned(),
            prefix: prefix.to_owned(),
        })
    }

    fn parse_directory(text: &str) -> Result<Self, String> {
        let path = Path::new(text);
        let is_plain = path.is_absolute()
            && path.parent().is_some()
            && path.components().all(|it| it != Component::ParentDir)
            && !text.contains(char::is_control);
        if !is_plain {
            return Err(
                "must name a directory by its absolute path, with three slashes and \
                        without `..`, like \"file:///mnt/archive\""
                    .to_owned(),
            );
        }
        Ok(Self::Directory(path.components().collect()))
    }
}

impl Storage {
    /// The problem with a directory store inside the data directory.
    pub const INSIDE_DATA_DIR: &str = "must be outside broker.data_dir, because the backup has to \
                                       outlive the broker's data";

    /// Returns the offending key and a message for each conflict between keys.
    pub(super) fn conflicts(&self, data_dir: &Path) -> Vec<(&'static str, String)> {
        let location = self.url.as_deref().map(StorageLocation::parse);
        let service = match location {
            Some(Ok(StorageLocation::Bucket { service, .. })) => service,
            Some(Ok(StorageLocation::Directory(path))) if path.starts_with(data_dir) => {
                return vec![("storage.url", Self::INSIDE_DATA_DIR.to_owned())];
            }
            Some(Ok(StorageLocation::Directory(_))) if self.kms_key.is_some() => {
                let what = "is not supported with file://: encrypt the file system instead";
                return vec![("storage.kms_key", what.to_owned())];
            }
            // The other keys may stay, so that one variable can switch or disable the store.
            _ => return Vec::new(),
        };

        let is_explicit = self.credentials == CredentialSource::Explicit;
        let is_s3 = service == StorageService::S3 && is_explicit;
        let (has_id, has_secret) = (self.access_key.is_some(), self.secret_key.is_some());
        let rules = [
            (
                is_s3 && has_id && !has_secret,
                "storage.access_key",
                "needs storage.secret_key",
            ),
            (
                is_s3 && has_secret && !has_id,
                "storage.secret_key",
                "needs storage.access_key",
            ),
            (
                service == StorageService::Gcs && has_id,
                "storage.access_key",
                "is not used with gs://: give a service account key in storage.secret_key",
            ),
        ];
        let class = self.check_storage_class(service).err();
        rules
            .into_iter()
            .chain(self.request_rules(service))
            .filter(|(is_broken, ..)| *is_broken)
            .map(|(_, key, what)| (key, what.to_owned()))
            .chain(class.map(|what| ("storage.storage_class", what)))
            .collect()
    }

    /// Returns, for each rule about the form of requests, whether it is broken, its key and its
    /// message.
    fn request_rules(&self, service: StorageService) -> [(bool, &'static str, &'static str); 5] {
        let is_s3 = service == StorageService::S3;
        let is_virtual_hosted = self.addressing == BucketAddressing::VirtualHosted;
        let key = self.kms_key.as_deref();
        [
            (
                !is_s3 && is_virtual_hosted,
                "storage.addressing",
                "can be \"virtual-hosted\" only with s3://",
            ),
            (
                is_s3 && is_virtual_hosted && self.endpoint.as_deref().is_some_and(has_ip_address),
                "storage.addressing",
                "\"virtual-hosted\" needs a host name in storage.endpoint, not an IP address",
            ),
            (
                !is_s3 && self.checksum == UploadChecksum::Sha256,
                "storage.checksum",
                "can be \"sha256\" only with s3://: use \"md5\"",
            ),
            (
                service == StorageService::Gcs
                    && key.is_some_and(|it| !it.starts_with("projects/")),
                "storage.kms_key",
                "must be like \"projects/P/locations/L/keyRings/R/cryptoKeys/K\" with gs://",
            ),
            (
                service == StorageService::Azure && key.is_some_and(|it| !is_word(it, "-")),
                "storage.kms_key",
                "must be the name of an encryption scope with az://, not a Key Vault URL",
            ),
        ]
    }

    fn check_storage_class(&self, service: StorageService) -> Result<(), String> {
        let Some(class) = self.storage_class.as_deref() else {
            return Ok(());
        };
        let offline: &[&str] = match service {
            StorageService::S3 => &["GLACIER", "DEEP_ARCHIVE"],
            StorageService::Gcs => &[],
            StorageService::Azure => &["Archive"],
        };
        let online: &[&str] = match service {
            StorageService::S3 => &[
                "STANDARD",
                "STANDARD_IA",
                "ONEZONE_IA",
                "INTELLIGENT_TIERING",
                "GLACIER_IR",
            ],
            StorageService::Gcs => &["STANDARD", "NEARLINE", "COLDLINE", "ARCHIVE"],
            StorageService::Azure => &["Hot", "Cool", "Cold"],
        };
        // S3-compatible servers define their own classes.
        let is_custom = service == StorageService::S3 && self.endpoint.is_some();

        let choices = online.join(", ");
        if offline.iter().any(|it| it.eq_ignore_ascii_case(class)) {
            Err(format!(
                "objects in {class} cannot be read immediately: use one of {choices}"
            ))
        } else if is_custom || online.contains(&class) {
            Ok(())
        } else {
            Err(format!("must be one of {choices}, not {class}"))
        }
    }
}

fn has_ip_address(url: &str) -> bool {
    let uri = url.parse::<hyper::Uri>().ok();
    let host = uri.as_ref().and_then(hyper::Uri::host).unwrap_or_default();
    host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
}

fn is_word(text: &str, punctuation: &str) -> bool {
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || punctuation.contains(it);
    !text.is_empty() && text.chars().all(is_allowed)
}

/// Parses an optional string that satisfies `is_valid`. The error omits the value.
fn checked(
    value: &RawValue<'_>,
    is_valid: impl Fn(&str) -> bool,
    problem: &str,
) -> Result<Option<String>, String> {
    match value.text_or_empty()? {
        Some(text) if !is_valid(&text) => Err(problem.to_owned()),
        text => Ok(text),
    }
}

pub(super) fn url(value: &RawValue<'_>) -> Result<Option<String>, String> {
    let Some(url) = value.text_or_empty()? else {
        return Ok(None);
    };
    StorageLocation::parse(&url)?;
    Ok(Some(url.trim_end_matches('/').to_owned()))
}

pub(super) fn endpoint(value: &RawValue<'_>) -> Result<Option<String>, String> {
    let is_valid = |text: &str| {
        let has_scheme = text.starts_with("http://") || text.starts_with("https://");
        let has_host = |uri: hyper::Uri| uri.host().is_some_and(|host| !host.is_empty());
        has_scheme && !text.contains(['@', '?', '#']) && text.parse().is_ok_and(has_host)
    };
    let problem = "must be a URL like \"https://s3.example.com:9000\", without credentials or \
                   parameters, or empty";
    let endpoint = checked(value, is_valid, problem)?;
    Ok(endpoint.map(|it| it.trim_end_matches('/').to_owned()))
}

pub(super) fn region(value: &RawValue<'_>) -> Result<Option<String>, String> {
    let problem = "must be a region like \"eu-west-1\", or empty";
    checked(value, |it| is_word(it, "-_"), problem)
}

pub(super) fn access_key(value: &RawValue<'_>) -> Result<Option<String>, String> {
    let is_valid = |text: &str| {
        text.bytes().all(|it| it.is_ascii_graphic())
            && !text.starts_with("file:")
            && !text.starts_with("env:")
    };
    let problem = "must be the access key id or the account name itself: only storage.secret_key \
                   refers to a file or variable";
    checked(value, is_valid, problem)
}

pub(super) fn kms_key(value: &RawValue<'_>) -> Result<Option<String>, String> {
    let is_valid =
        |it: &str| is_word(it, "-_.:/") && !it.starts_with("file:") && !it.starts_with("env:");
    let problem = "must be the id or name of a KMS key or an Azure encryption scope, or empty";
    checked(value, is_valid, problem)
}

pub(super) fn storage_class(value: &RawValue<'_>) -> Result<Option<String>, String> {
    let problem = "must be a storage class like \"STANDARD_IA\", or empty";
    checked(value, |it| is_word(it, "-_."), problem)
}

pub(super) fn upload_rate(value: &RawValue<'_>) -> Result<u64, String> {
    match value.number(0_u64, 1 << 40)? {
        1..UPLOAD_BYTES_PER_SECOND_MIN => Err(value.must_be(&format!(
            "0 (unlimited) or at least {UPLOAD_BYTES_PER_SECOND_MIN}"
        ))),
        rate => Ok(rate),
    }
}

pub(super) fn keep_deleted(value: &RawValue<'_>) -> Result<Option<Duration>, String> {
    const FORMS: &str =
        "0 or a whole number with one unit, like \"1d\", \"12h\", \"30m\" or \"10s\"";
    if value.number(0_u64, 0).is_ok() {
        return Ok(Some(Duration::ZERO));
    }
    let Some(text) = value.text_or_empty().map_err(|_| value.must_be(FORMS))? else {
        return Ok(None);
    };

    let unit = text.trim_start_matches(|it: char| it.is_ascii_digit());
    let digits = &text[..text.len() - unit.len()];
    let count: u64 = digits.parse().map_err(|_| value.must_be(FORMS))?;
    let seconds = count.saturating_mul(match unit.trim_start() {
        "d" => DAY_SECONDS,
        "h" => 3_600,
        "m" => 60,
        "s" => 1,
        _ => return Err(value.must_be(FORMS)),
    });
    if seconds > KEEP_DELETED_DAYS_MAX * DAY_SECONDS {
        return Err(value.must_be(&format!("at most {KEEP_DELETED_DAYS_MAX}d")));
    }
    Ok(Some(Duration::from_secs(seconds)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Config, Sources};

    fn load(keys: &str) -> Result<Storage, String> {
        let file = format!("[broker]\ndata_dir = '/var/lib/ottla'\n[storage]\n{keys}");
        let sources = Sources {
            file: Some(("ottla.toml", &file)),
            ..Sources::default()
        };
        let config = Config::load(&sources).map_err(|problems| problems.to_string())?;
        Ok(config.storage)
    }

    #[test]
    fn a_url_names_a_bucket_and_prefix_or_a_directory() {
        let bucket = |service, prefix: &str| StorageLocation::Bucket {
            service,
            bucket: "logs".to_owned(),
            prefix: prefix.to_owned(),
        };
        for (url, location) in [
            ("s3://logs/a/b/", bucket(StorageService::S3, "a/b")),
            ("gs://logs", bucket(StorageService::Gcs, "")),
            ("az://logs/", bucket(StorageService::Azure, "")),
            (
                "file:///var/lib/ottla archive/",
                StorageLocation::Directory("/var/lib/ottla archive".into()),
            ),
        ] {
            let stored = load(&format!("url = '{url}'")).unwrap().url.unwrap();
            assert_eq!(StorageLocation::parse(&stored), Ok(location));
        }
    }

    #[test]
    fn keep_deleted_is_empty_or_zero_or_has_a_unit() {
        let parse = |value: &str| load(&format!("keep_deleted = {value}"));
        assert_eq!(parse("''").unwrap().keep_deleted, None);
        for (value, seconds) in [
            ("0", 0),
            ("'0'", 0),
            ("'10s'", 10),
            ("'30m'", 1_800),
            ("'12 h'", 43_200),
            ("'365d'", 31_536_000),
        ] {
            let expected = Some(Duration::from_secs(seconds));
            assert_eq!(parse(value).unwrap().keep_deleted, expected);
        }
        for value in ["7", "'7'", "-1", "'d'", "'1M'", "'1.5d'", "true"] {
            assert!(parse(value).unwrap_err().contains("unit"), "{value}");
        }
        for value in ["'366d'", "'9999999999999999999d'"] {
            assert!(parse(value).unwrap_err().contains("at most 365d"));
        }
    }

    #[test]
    fn upload_settings_must_suit_the_service() {
        for (scheme, keys, expected) in [
            ("s3", "storage_class = 'GLACIER_IR'", ""),
            ("s3", "storage_class = 'GLACIER'", "immediately"),
            ("s3", "storage_class = 'HDD'", "STANDARD_IA"),
            ("s3", "storage_class = 'HDD'\nendpoint = 'http://a'", ""),
            ("gs", "storage_class = 'ARCHIVE'", ""),
            ("az", "storage_class = 'ARCHIVE'", "immediately"),
            ("gs", "checksum = 'sha256'", "only with s3://"),
            ("az", "addressing = 'virtual-hosted'", "only with s3://"),
            (
                "s3",
                "addressing = 'virtual-hosted'\nendpoint = 'http://[::1]:9000'",
                "host name",
            ),
            ("s3", "kms_key = 'arn:aws:kms:eu-west-1:1:key/a'", ""),
            ("gs", "kms_key = 'alias/a'", "cryptoKeys"),
            ("az", "kms_key = 'https://a/keys/b'", "encryption scope"),
            ("s3", "upload_bytes_per_second = 65535", "at least 65536"),
            ("s3", "upload_bytes_per_second = 65536", ""),
        ] {
            let outcome = load(&format!("url = '{scheme}://logs'\n{keys}"));
            let problem = outcome.err().unwrap_or_default();
            assert_eq!(problem.is_empty(), expected.is_empty(), "{keys}: {problem}");
            assert!(problem.contains(expected), "{keys}: {problem}");
        }
    }

    #[test]
    fn mistakes_are_explained_without_echoing_the_value() {
        for (keys, expected) in [
            ("url = 's3://id:hunter2@logs'", "storage.secret_key"),
            ("url = 's3://id:hunter2/x@logs'", "storage.secret_key"),
            ("url = 'az://logs?sig=hunter2'", "storage.secret_key"),
            ("url = 's3://localhost:9000/logs'", "storage.endpoint"),
            ("url = 'https://example.com/logs'", "storage.endpoint"),
            ("url = 's3://'", "bucket name"),
            ("url = 's3://logs/a//b'", "single slashes"),
            ("url = '/mnt/archive'", "file:///DIRECTORY"),
            ("url = 'file://archive'", "absolute path"),
            ("url = 'file:///'", "absolute path"),
            ("url = 'file:///mnt/../archive'", "absolute path"),
            ("url = 'file:///var/lib/ottla/archive'", "broker.data_dir"),
            ("endpoint = 'localhost:9000'", "must be a URL"),
            ("endpoint = 'http://id:hunter2@host'", "without credentials"),
            ("url = 'file:///mnt/a'\nkms_key = 'a'", "file system"),
            ("region = 'eu west'", "must be a region"),
            ("secret_key = 'hunter2'", "file:PATH"),
            ("access_key = 'env:ID'", "itself"),
            (
                "url = 's3://logs'\naccess_key = 'id'",
                "needs storage.secret_key",
            ),
            (
                "url = 's3://logs'\nsecret_key = 'env:A'",
                "needs storage.access_key",
            ),
            (
                "url = 'gs://logs'\naccess_key = 'id'",
                "service account key",
            ),
        ] {
            let problem = load(keys).unwrap_err();
            assert!(problem.contains(expected), "{keys}: {problem}");
            assert!(!problem.contains("hunter2"), "{problem}");
        }
    }
}
