//! The headers of uploads to each service.

use ottla_config::UploadChecksum;

use super::*;
use crate::builders::virtual_hosted_endpoint;
use crate::upload::STORAGE_CLASS_BYTES_MIN;

const RECORDS: &str = "topics/t/0/00000000000000000009-0-1-1-00000000000000ab";
const STORED: &str = "HTTP/1.1 200 OK\r\nETag: \"1\"\r\nContent-Length: 0\r\n\r\n";
/// With `disable_oauth`, the client requests no token.
const GCS_KEY: &str =
    r#"{"private_key": "", "private_key_id": "", "client_email": "", "disable_oauth": true}"#;

/// A PUT as the server received it, and its outcome at the client.
struct Upload {
    head: String,
    outcome: Result<(), StoreError>,
}

impl Upload {
    async fn send(storage: &Storage, name: &str, body: &[u8], response: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let storage = Storage {
            endpoint: Some(format!("http://{}", listener.local_addr().unwrap())),
            access_key: Some("dummy".to_owned()),
            secret_key: Some(Secret::Env("SECRET".to_owned())),
            ..storage.clone()
        };
        let is_gcs = storage.url.as_deref() == Some("gs://bucket");
        let secret = if is_gcs { GCS_KEY } else { "ZHVtbXk=" };
        let store = open_with(&storage, &[("SECRET", secret)]).unwrap();

        let respond = async {
            let (mut stream, head) = accept_request(&listener).await;
            let mut received = vec![0; body.len()];
            stream.read_exact(&mut received).await.unwrap();
            assert_eq!(received, body);
            stream.write_all(response.as_bytes()).await.unwrap();
            head
        };
        let put = store.put(name, body.to_vec().into(), PutMode::Create);
        let (outcome, head) = tokio::join!(put, respond);
        Self { head, outcome }
    }

    fn header(&self, name: &str) -> Option<&str> {
        let headers = self.head.lines().filter_map(|line| line.split_once(": "));
        let found: Vec<_> = headers.filter(|(it, _)| *it == name).collect();
        assert!(found.len() <= 1, "{name} is repeated");
        found.first().map(|(_, value)| *value)
    }
}

#[tokio::test]
async fn an_upload_has_an_md5_checksum_by_default_and_names_the_kms_key() {
    for (url, header) in [
        ("s3://bucket", "x-amz-server-side-encryption-aws-kms-key-id"),
        ("gs://bucket", "x-goog-encryption-kms-key-name"),
        ("az://bucket", "x-ms-encryption-scope"),
    ] {
        for key in [None, Some("key")] {
            let storage = Storage {
                kms_key: key.map(str::to_owned),
                ..storage(url)
            };
            let upload = Upload::send(&storage, "a/b", b"abc", STORED).await;
            assert_eq!(upload.outcome, Ok(()));
            assert_eq!(
                upload.header("content-md5"),
                Some("kAFQmDzST7DWlj99KOF/cg==")
            );
            assert_eq!(upload.header(header), key);
            assert!(upload.header("authorization").is_some() || url == "gs://bucket");
        }
    }
}

#[tokio::test]
async fn the_s3_signature_covers_the_payload_and_the_added_headers() {
    let storage = Storage {
        kms_key: Some("alias/ottla".to_owned()),
        ..storage("s3://bucket")
    };
    let upload = Upload::send(&storage, "a/b", b"abc", STORED).await;
    let authorization = upload.header("authorization").unwrap();
    for name in ["content-md5", "x-amz-server-side-encryption-aws-kms-key-id"] {
        assert!(authorization.contains(name), "{authorization}");
    }
    assert_eq!(
        upload.header("x-amz-server-side-encryption"),
        Some("aws:kms")
    );
    assert_eq!(
        upload.header("x-amz-content-sha256"),
        Some("ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad")
    );
}

#[tokio::test]
async fn the_checksum_can_be_changed_or_disabled() {
    let sha256 = "ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0=";
    for (checksum, expected) in [
        (UploadChecksum::Sha256, Some(sha256)),
        (UploadChecksum::None, None),
    ] {
        let storage = Storage {
            checksum,
            ..storage("s3://bucket")
        };
        let upload = Upload::send(&storage, "a/b", b"abc", STORED).await;
        assert_eq!(upload.header("x-amz-checksum-sha256"), expected);
        assert_eq!(upload.header("content-md5"), None);
    }
}

#[tokio::test]
async fn only_large_objects_with_records_use_the_storage_class() {
    let large = vec![0_u8; STORAGE_CLASS_BYTES_MIN];
    for (url, header, class) in [
        ("s3://bucket", "x-amz-storage-class", "STANDARD_IA"),
        ("gs://bucket", "x-goog-storage-class", "NEARLINE"),
        ("az://bucket", "x-ms-access-tier", "Cool"),
    ] {
        let storage = Storage {
            storage_class: Some(class.to_owned()),
            ..storage(url)
        };
        for (name, body, expected) in [
            (RECORDS, &large[..], Some(class)),
            (RECORDS, &large[1..], None),
            ("topics/t/0/head-1-1-1", &large[..], None),
            ("cluster/1-1-1", &large[..], None),
        ] {
            let upload = Upload::send(&storage, name, body, STORED).await;
            assert_eq!(upload.header(header), expected, "{url}/{name}");
        }
    }
}

#[tokio::test]
async fn a_rejected_upload_names_its_cause() {
    let locked = "Content-MD5 OR x-amz-checksum- HTTP header is required for Put Object requests";
    for (status, code, message, expected) in [
        (400, "InvalidRequest", locked, "Object Lock"),
        (
            501,
            "NotImplemented",
            "x-amz-checksum-sha256",
            "storage.checksum",
        ),
        (
            400,
            "BadDigest",
            "The Content-MD5 did not match",
            "in transit",
        ),
        (400, "InvalidStorageClass", "", "storage.storage_class"),
        (400, "KMS.NotFoundException", "", "storage.kms_key"),
        (
            403,
            "AccessDenied",
            "may not perform kms:GenerateDataKey",
            "storage.kms_key",
        ),
        (409, "EncryptionScopeNotAvailable", "", "storage.kms_key"),
    ] {
        let response = error_with_message(status, code, message);
        let upload = Upload::send(&storage("s3://bucket"), "a/b", b"abc", &response).await;
        let why = upload.outcome.unwrap_err().to_string();
        assert!(why.contains(expected) && why.contains(code), "{why}");
    }
}

#[test]
fn virtual_hosted_addressing_puts_the_bucket_before_the_host_name() {
    assert_eq!(
        virtual_hosted_endpoint("https://s3.example.com:9000", "logs"),
        "https://logs.s3.example.com:9000"
    );
}
