use std::time::Duration;

use ottla_base::ids::BrokerId;
use ottla_bucket::memory::MemoryStore;
use ottla_bucket::{Listed, PutMode, StoreError, contract};
use ottla_config::Secret;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::*;

mod uploads;

const TIMEOUT: Duration = Duration::from_secs(600);
const SECRET: &str = "hunter2!";

fn storage(url: &str) -> Storage {
    Storage {
        url: Some(url.to_owned()),
        ..Storage::default()
    }
}

fn open_with(
    storage: &Storage,
    variables: &[(&str, &str)],
) -> Result<Arc<dyn ObjectStore>, String> {
    let variable = |name: &str| {
        let found = variables.iter().find(|(known, _)| *known == name);
        found.map(|(_, value)| (*value).to_owned())
    };
    let process = BrokerProcess {
        variable: &variable,
        may_read: &|_| true,
    };
    open_as(storage, &process).map(Option::unwrap)
}

fn directory(path: &Path) -> Arc<dyn ObjectStore> {
    open_with(&storage(&format!("file://{}", path.display())), &[]).unwrap()
}

/// Returns a socket that plays an S3 server, and a store that uses it.
async fn mock_s3() -> (TcpListener, Arc<dyn ObjectStore>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let storage = Storage {
        endpoint: Some(format!("http://{}", listener.local_addr().unwrap())),
        access_key: Some("dummy".to_owned()),
        secret_key: Some(Secret::Env("SECRET".to_owned())),
        ..storage("s3://bucket/prefix")
    };
    (
        listener,
        open_with(&storage, &[("SECRET", SECRET)]).unwrap(),
    )
}

/// Returns a connection, and its request up to the body.
async fn accept_request(listener: &TcpListener) -> (TcpStream, String) {
    let (mut stream, _) = listener.accept().await.unwrap();
    let mut request = Vec::new();
    while !request.ends_with(b"\r\n\r\n") {
        request.push(stream.read_u8().await.unwrap());
    }
    (stream, String::from_utf8(request).unwrap())
}

/// Returns the outcome of a GET that receives `response`.
async fn get_with_response(response: &str) -> Result<bytes::Bytes, StoreError> {
    let (listener, store) = mock_s3().await;
    let respond = async {
        let (mut stream, _) = accept_request(&listener).await;
        stream.write_all(response.as_bytes()).await.unwrap();
    };
    tokio::join!(store.get("a/b", None), respond).0
}

fn error_response(status: u16, code: &str) -> String {
    error_with_message(status, code, SECRET)
}

fn error_with_message(status: u16, code: &str, message: &str) -> String {
    let body = format!("<Error><Code>{code}</Code>\n<Message>{message}</Message></Error>");
    format!(
        "HTTP/1.1 {status} Error\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
}

#[tokio::test]
async fn the_memory_store_meets_the_contract() {
    let store = MemoryStore::new(1);
    let outcome = contract::check(&*store.handle(BrokerId(1)), "doctor/1", TIMEOUT).await;
    assert_eq!(outcome, Ok(()));
    assert!(store.names("").is_empty());
}

#[tokio::test]
async fn the_directory_store_meets_the_contract_and_removes_empty_directories() {
    let home = tempfile::tempdir().unwrap();
    let outcome = contract::check(&*directory(home.path()), "doctor/1", TIMEOUT).await;
    assert_eq!(outcome, Ok(()));
    assert!(!home.path().join("doctor").exists());
    assert_eq!(home.path().join(".staging").read_dir().unwrap().count(), 0);
}

#[tokio::test]
async fn the_directory_store_lists_in_byte_order_across_subdirectories() {
    let home = tempfile::tempdir().unwrap();
    let (store, names) = (directory(home.path()), ["b-1", "b/1", "b/2/x", "b0"]);
    for name in names.map(|name| format!("a/{name}")) {
        store.put(&name, "x".into(), PutMode::Create).await.unwrap();
    }
    // Like a file that is deleted during the listing, a dangling link has a name but no size.
    std::os::unix::fs::symlink("deleted", home.path().join("a/b/0")).unwrap();
    let listed = names.map(|name| Listed {
        name: name.to_owned(),
        bytes: 1,
    });
    assert_eq!(store.list("a", None, 10).await.unwrap(), listed);
    assert_eq!(store.list("a", Some("b-2"), 2).await.unwrap(), listed[1..3]);
}

#[tokio::test]
async fn a_missing_directory_is_unavailable_and_is_not_created() {
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("unmounted");
    let store = directory(&path);
    for error in [
        store
            .put("a/b", "x".into(), PutMode::Create)
            .await
            .unwrap_err(),
        store.get("a/b", None).await.unwrap_err(),
        store.list("a", None, 1).await.unwrap_err(),
        store.delete(&["a/b".to_owned()]).await.unwrap_err(),
    ] {
        assert!(
            matches!(&error, StoreError::Unavailable(why) if why.contains("storage.url")),
            "{error}"
        );
    }
    assert!(!path.exists());
}

#[tokio::test]
async fn a_name_cannot_leave_the_directory() {
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("store");
    std::fs::create_dir(&path).unwrap();
    let store = directory(&path);
    assert!(
        store
            .put("../a", "x".into(), PutMode::Overwrite)
            .await
            .is_err()
    );
    assert!(!home.path().join("a").exists());
}

#[test]
fn a_link_into_the_data_directory_is_rejected() {
    let home = tempfile::tempdir().unwrap();
    let (data, link) = (home.path().join("data"), home.path().join("link"));
    std::fs::create_dir(&data).unwrap();
    std::os::unix::fs::symlink(&data, &link).unwrap();
    let storage = storage(&format!("file://{}", link.display()));
    assert!(check_outside(&storage, &data).is_err());
    assert_eq!(check_outside(&storage, &home.path().join("other")), Ok(()));
}

/// These stores never open, so they send no request.
#[test]
fn incomplete_credentials_fail_instead_of_falling_back_to_instance_metadata() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let file = file.path().to_str().unwrap();
    let account = ("AZURE_STORAGE_ACCOUNT_NAME", "dummy");
    for (url, variables, expected) in [
        ("s3://bucket", vec![], "none were found"),
        (
            "s3://bucket",
            vec![("AWS_ACCESS_KEY_ID", "")],
            "none were found",
        ),
        (
            "s3://bucket",
            vec![("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "/x")],
            "none were found",
        ),
        (
            "s3://bucket",
            vec![("AWS_ACCESS_KEY_ID", "dummy")],
            "needs AWS_SECRET_ACCESS_KEY",
        ),
        (
            "s3://bucket",
            vec![("AWS_WEB_IDENTITY_TOKEN_FILE", file)],
            "needs AWS_ROLE_ARN",
        ),
        ("gs://bucket", vec![], "none were found"),
        (
            "gs://bucket",
            vec![("GOOGLE_APPLICATION_CREDENTIALS", file)],
            "JSON",
        ),
        (
            "gs://bucket",
            vec![("GOOGLE_APPLICATION_CREDENTIALS", SECRET)],
            "does not name a file",
        ),
        ("az://bucket", vec![], "storage account"),
        ("az://bucket", vec![account], "none were found"),
        (
            "az://bucket",
            vec![account, ("AZURE_STORAGE_KEY", SECRET)],
            "Base64",
        ),
        (
            "az://bucket",
            vec![account, ("AZURE_FEDERATED_TOKEN_FILE", file)],
            "AZURE_TENANT_ID",
        ),
    ] {
        let problem = open_with(&storage(url), &variables).err().unwrap();
        assert!(
            problem.starts_with("storage.") && problem.contains(expected),
            "{problem}"
        );
        assert!(!problem.contains(SECRET), "{problem}");
    }
}

#[tokio::test]
async fn a_refusal_names_the_config_key_and_omits_the_response_body() {
    for (status, code, key) in [
        (404, "NoSuchBucket", "storage.url"),
        (403, "InvalidAccessKeyId", "correct storage.access_key"),
        (403, "SignatureDoesNotMatch", "correct storage.secret_key"),
        (403, "AccessDenied", "access is denied"),
        (400, "AuthorizationHeaderMalformed", "storage.region"),
        (301, "PermanentRedirect", "storage.region"),
        (503, "SlowDown", "throttling"),
    ] {
        let outcome = get_with_response(&error_response(status, code)).await;
        let why = match (status, outcome) {
            (403, Err(StoreError::Denied(why))) if why.contains("object a/b") => why,
            (..403 | 404.., Err(StoreError::Unavailable(why))) => why,
            (_, outcome) => panic!("{code}: {outcome:?}"),
        };
        assert!(
            why.contains(key) && !why.contains(SECRET) && !why.contains('\n'),
            "{why}"
        );
    }
    let outcome = get_with_response(&error_response(404, "NoSuchKey")).await;
    assert_eq!(outcome, Err(StoreError::NotFound("a/b".to_owned())));
}

#[tokio::test]
async fn an_oversized_object_is_rejected_before_it_is_read() {
    let response = "HTTP/1.1 200 OK\r\nContent-Length: 1000000000000\r\nETag: \"1\"\r\n\
                    Last-Modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n\r\n";
    let outcome = get_with_response(response).await;
    assert_eq!(outcome, Err(StoreError::Corrupt("a/b".to_owned())));
}

#[tokio::test]
async fn dropping_a_request_closes_its_connection() {
    let (listener, store) = mock_s3().await;
    let mut stream = tokio::select! {
        biased;
        outcome = store.get("a/b", None) => panic!("no response was sent: {outcome:?}"),
        (stream, _) = accept_request(&listener) => stream,
    };
    assert!(stream.read_u8().await.is_err());
}
