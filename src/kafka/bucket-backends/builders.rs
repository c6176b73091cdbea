//! Configures the client for each cloud.
//!
//! Each of the library's builders falls back to the instance metadata service if it is given no
//! credentials. So every path here gives it complete credentials or fails, unless the operator has
//! selected `instance`. For the same reason, no builder reads the environment itself.

use std::sync::Arc;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::{ClientOptions, RetryConfig};
use ottla_config::{BucketAddressing, CredentialSource, Storage, StorageService, UploadChecksum};

use crate::credentials::BrokerProcess;
use crate::remote::Client;
use crate::transport::Connector;
use crate::upload::Signer;

/// The variables that name the Azure storage account.
pub(crate) const AZURE_ACCOUNT: [&str; 2] = ["AZURE_STORAGE_ACCOUNT_NAME", "AZURE_STORAGE_ACCOUNT"];

pub(crate) fn build(
    service: StorageService,
    bucket: &str,
    storage: &Storage,
    process: &BrokerProcess<'_>,
) -> Result<(Arc<dyn Client>, Signer), String> {
    if storage.credentials == CredentialSource::Instance && storage.secret_key.is_some() {
        return Err(
            "storage.secret_key: is not used with storage.credentials = \"instance\": \
                    remove one of them"
                .to_owned(),
        );
    }
    match service {
        StorageService::S3 => s3(bucket, storage, process),
        StorageService::Gcs => gcs(bucket, storage, process),
        StorageService::Azure => azure(bucket, storage, process),
    }
}

fn options(storage: &Storage) -> ClientOptions {
    let endpoint = storage.endpoint.as_deref().unwrap_or_default();
    ClientOptions::new().with_allow_http(endpoint.starts_with("http://"))
}

/// The callers retry, with their own backoff.
fn no_retries() -> RetryConfig {
    RetryConfig {
        max_retries: 0,
        ..RetryConfig::default()
    }
}

fn no_credentials(keys: &str, variables: &str) -> String {
    format!(
        "storage.credentials: none were found: set {keys}, or the environment variables \
         {variables}, or set storage.credentials = \"instance\" to use this machine's identity"
    )
}

fn s3(
    bucket: &str,
    storage: &Storage,
    process: &BrokerProcess<'_>,
) -> Result<(Arc<dyn Client>, Signer), String> {
    let region = (storage.region.clone())
        .or_else(|| process.first_of(&["AWS_REGION", "AWS_DEFAULT_REGION"]))
        .unwrap_or_else(|| "us-east-1".to_owned());
    // The payload stays signed, which protects it even without a checksum header.
    let mut builder = AmazonS3Builder::new()
        .with_bucket_name(bucket)
        .with_region(region.clone())
        .with_client_options(options(storage))
        .with_retry(no_retries())
        .with_http_connector(Connector::new(storage)?);
    let is_virtual_hosted = match storage.addressing {
        // Amazon's wildcard certificate does not cover a bucket name with dots.
        BucketAddressing::Auto => storage.endpoint.is_none() && !bucket.contains(['.', '_']),
        BucketAddressing::Path => false,
        BucketAddressing::VirtualHosted => true,
    };
    builder = builder.with_virtual_hosted_style_request(is_virtual_hosted);
    if let Some(endpoint) = &storage.endpoint {
        builder = builder.with_endpoint(match is_virtual_hosted {
            true => virtual_hosted_endpoint(endpoint, bucket),
            false => endpoint.clone(),
        });
    }
    if storage.checksum == UploadChecksum::Sha256 {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    for (key, value) in s3_credentials(storage, process)? {
        builder = builder.with_config(key, value);
    }
    let client = builder.build();
    let client = client.map_err(|error| format!("storage.url: {error}"))?;
    let signer = Signer::S3 {
        credentials: Arc::clone(client.credentials()),
        region,
    };
    Ok((Arc::new(client), signer))
}

/// The library expects a virtual-hosted endpoint to include the bucket.
pub(crate) fn virtual_hosted_endpoint(endpoint: &str, bucket: &str) -> String {
    endpoint.replacen("://", &format!("://{bucket}."), 1)
}

fn s3_credentials(
    storage: &Storage,
    process: &BrokerProcess<'_>,
) -> Result<Vec<(AmazonS3ConfigKey, String)>, String> {
    use AmazonS3ConfigKey as Key;
    let variable = |name: &str| process.first_of(&[name]);
    let keys = if storage.credentials == CredentialSource::Instance {
        let relative = variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI");
        let full = variable("AWS_CONTAINER_CREDENTIALS_FULL_URI");
        let token = process.file_in("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")?;
        vec![
            (Key::ContainerCredentialsRelativeUri, relative),
            (Key::ContainerCredentialsFullUri, full),
            (Key::ContainerAuthorizationTokenFile, token),
        ]
    } else if let Some(secret) = process.secret_key(storage)? {
        // Without the id, the builder fails.
        vec![
            (Key::AccessKeyId, storage.access_key.clone()),
            (Key::SecretAccessKey, Some(secret)),
        ]
    } else if let Some(id) = variable("AWS_ACCESS_KEY_ID") {
        let secret = variable("AWS_SECRET_ACCESS_KEY")
            .ok_or("storage.credentials: AWS_ACCESS_KEY_ID needs AWS_SECRET_ACCESS_KEY")?;
        vec![
            (Key::AccessKeyId, Some(id)),
            (Key::SecretAccessKey, Some(secret)),
            (Key::Token, variable("AWS_SESSION_TOKEN")),
        ]
    } else if let Some(token) = process.file_in("AWS_WEB_IDENTITY_TOKEN_FILE")? {
        let role = variable("AWS_ROLE_ARN")
            .ok_or("storage.credentials: AWS_WEB_IDENTITY_TOKEN_FILE needs AWS_ROLE_ARN")?;
        vec![
            (Key::WebIdentityTokenFile, Some(token)),
            (Key::RoleArn, Some(role)),
            (Key::RoleSessionName, variable("AWS_ROLE_SESSION_NAME")),
            (Key::StsEndpoint, variable("AWS_ENDPOINT_URL_STS")),
        ]
    } else {
        return Err(no_credentials(
            "storage.access_key and storage.secret_key",
            "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
        ));
    };
    let keys = keys.into_iter();
    Ok(keys
        .filter_map(|(key, value)| Some((key, value?)))
        .collect())
}

fn gcs(
    bucket: &str,
    storage: &Storage,
    process: &BrokerProcess<'_>,
) -> Result<(Arc<dyn Client>, Signer), String> {
    const VARIABLE: &str = "GOOGLE_APPLICATION_CREDENTIALS";
    let mut builder = GoogleCloudStorageBuilder::new()
        .with_bucket_name(bucket)
        .with_client_options(options(storage))
        .with_retry(no_retries())
        .with_http_connector(Connector::new(storage)?);
    if let Some(endpoint) = &storage.endpoint {
        // Bulk deletion belongs to the JSON API, which other servers may lack.
        builder = builder
            .with_base_url(endpoint)
            .with_disable_bulk_delete(true);
    }

    let (builder, source) = if storage.credentials == CredentialSource::Instance {
        // The library prefers this file, if it exists, to the metadata service.
        (
            builder,
            "storage.credentials: gcloud's default credentials file",
        )
    } else if let Some(key) = process.secret_key(storage)? {
        (
            builder.with_service_account_key(key),
            "storage.secret_key: the secret",
        )
    } else if let Some(path) = process.file_in(VARIABLE)? {
        let source = "storage.credentials: the file in GOOGLE_APPLICATION_CREDENTIALS";
        (builder.with_application_credentials(path), source)
    } else {
        return Err(no_credentials("storage.secret_key", VARIABLE));
    };
    // The library's error may quote the key.
    let problem = |_| format!("{source} is not a service account key in JSON format");
    let client = builder.build().map_err(problem)?;
    Ok((Arc::new(client), Signer::Gcs))
}

fn azure(
    container: &str,
    storage: &Storage,
    process: &BrokerProcess<'_>,
) -> Result<(Arc<dyn Client>, Signer), String> {
    let account = (storage.access_key.clone())
        .or_else(|| process.first_of(&AZURE_ACCOUNT))
        // The name becomes part of a host name.
        .filter(|name| name.bytes().all(|it| it.is_ascii_alphanumeric()))
        .ok_or("storage.access_key: must be the name of the Azure storage account")?;
    let (kind, keys) = azure_credentials(storage, process)?;
    let mut builder = MicrosoftAzureBuilder::new()
        .with_account(account.clone())
        .with_container_name(container)
        .with_credential_type(kind)
        .with_client_options(options(storage))
        .with_retry(no_retries())
        .with_http_connector(Connector::new(storage)?);
    if let Some(endpoint) = &storage.endpoint {
        builder = builder.with_endpoint(endpoint.clone());
    }
    for (key, value) in keys {
        builder = builder.with_config(key, value);
    }
    // The library's error may quote the key.
    let problem = |_| match kind {
        "access_key" | "sas_token" => {
            "storage.secret_key: the secret is neither an account key in Base64 nor a SAS token"
        }
        _ => "storage.credentials: an Azure identity needs AZURE_CLIENT_ID and AZURE_TENANT_ID",
    };
    let client = builder.build().map_err(problem)?;
    let signer = Signer::Azure {
        credentials: Arc::clone(client.credentials()),
        account,
    };
    Ok((Arc::new(client), signer))
}

/// The kind of credentials, and their settings.
type AzureCredentials = (&'static str, Vec<(AzureConfigKey, String)>);

/// Returns the library's name for the kind of credentials, and their settings. With a named kind,
/// the library tries no other.
fn azure_credentials(
    storage: &Storage,
    process: &BrokerProcess<'_>,
) -> Result<AzureCredentials, String> {
    use AzureConfigKey as Key;
    const SECRETS: [&str; 3] = [
        "AZURE_STORAGE_ACCOUNT_KEY",
        "AZURE_STORAGE_KEY",
        "AZURE_STORAGE_SAS_TOKEN",
    ];
    let variable = |name: &str| process.first_of(&[name]);
    let secret = process.secret_key(storage)?;
    let (kind, key, value) = if storage.credentials == CredentialSource::Instance {
        (
            "managed_identity",
            Key::MsiEndpoint,
            variable("IDENTITY_ENDPOINT"),
        )
    } else if let Some(secret) = secret.or_else(|| process.first_of(&SECRETS)) {
        match secret.contains("sig=") && secret.contains('&') {
            true => ("sas_token", Key::SasKey, Some(secret)),
            false => ("access_key", Key::AccessKey, Some(secret)),
        }
    } else if let Some(token) = process.file_in("AZURE_FEDERATED_TOKEN_FILE")? {
        ("workload_identity", Key::FederatedTokenFile, Some(token))
    } else if let Some(secret) = variable("AZURE_CLIENT_SECRET") {
        ("client_secret", Key::ClientSecret, Some(secret))
    } else {
        return Err(no_credentials(
            "storage.secret_key",
            "AZURE_STORAGE_ACCOUNT_KEY or AZURE_FEDERATED_TOKEN_FILE",
        ));
    };

    // Kubernetes sets the host with a trailing slash, and the library appends another.
    let authority = variable("AZURE_AUTHORITY_HOST").map(|it| it.trim_end_matches('/').to_owned());
    let keys = [
        (key, value),
        (Key::ClientId, variable("AZURE_CLIENT_ID")),
        (Key::AuthorityId, variable("AZURE_TENANT_ID")),
        (Key::AuthorityHost, authority),
    ];
    let keys = keys.into_iter();
    Ok((
        kind,
        keys.filter_map(|(key, value)| Some((key, value?)))
            .collect(),
    ))
}
