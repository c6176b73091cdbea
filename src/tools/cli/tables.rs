//! Starts a broker's Iceberg tables.

use std::sync::Arc;

use ottla_base::platform::set_thread_niceness;
use ottla_config::{Config, Storage};
use ottla_server::Context;
use ottla_server::table_feature::report_feature;
use ottla_state::metadata::ClusterMetadata;
use ottla_tables::{Settings, Tables};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;
use tokio::time::{Duration, timeout};

const REPORT_TIMEOUT: Duration = Duration::from_secs(1);
/// Two threads encode files, and the others manifests.
const THREADS: usize = 4;
/// Tables get the CPU that clients leave.
const NICENESS: i32 = 19;

/// The tables, which stop when this is dropped.
pub(crate) struct Running {
    _tables: Tables,
    report: JoinSet<()>,
    threads: Option<Runtime>,
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(threads) = self.threads.take() {
            threads.shutdown_background();
        }
    }
}

/// The error starts with a config key.
pub(crate) async fn start(context: &Arc<Context>, config: &Config) -> Result<Running, String> {
    let (mut running, broker) = (start_threads(context, config)?, Arc::clone(context));
    running
        .report
        .spawn(async move { report_feature(&broker).await });

    // A script may enable a table as soon as a single broker is ready.
    let mut decided = context.controller.decided();
    let is_reported =
        |it: &ClusterMetadata| it.broker_count() > 1 || it.tables().has_feature(context.broker);
    let reported =
        async { while !context.controller.read(is_reported) && decided.changed().await.is_ok() {} };
    timeout(REPORT_TIMEOUT, reported).await.unwrap_or_default();
    Ok(running)
}

fn start_threads(context: &Arc<Context>, config: &Config) -> Result<Running, String> {
    let (tables, storage) = (&config.tables, &config.storage);
    let url = match (&tables.url, &storage.url) {
        (None, None) => {
            let directory = std::path::absolute(config.broker.data_dir.join("tables"));
            let directory = directory
                .and_then(|it| std::fs::create_dir_all(&it).and_then(|()| it.canonicalize()));
            let directory = directory
                .map_err(|why| format!("broker.data_dir: cannot create `tables`: {why}"))?;
            Some(format!("file://{}", directory.display()))
        }
        (url, _) => url.clone(),
    };
    let own = Storage {
        url,
        storage_class: None,
        ..storage.clone()
    };
    let store = ottla_bucket_backends::open(&own)
        .map_err(|why| why.replace("storage.url", "tables.url"))?;
    let threads = Builder::new_current_thread()
        .max_blocking_threads(THREADS)
        .thread_name("tables")
        .on_thread_start(|| drop(set_thread_niceness(NICENESS)))
        .build()
        .map_err(|why| format!("tables: cannot start their threads: {why}"))?;
    let settings = Settings {
        tables: tables.clone(),
        engine_url: ottla_bucket_backends::engine_url(if own.url.is_some() {
            &own
        } else {
            storage
        }),
        store,
        threads: Some(threads.handle().clone()),
    };
    match Tables::start(context, settings) {
        Ok(tables) => Ok(Running {
            _tables: tables,
            report: JoinSet::new(),
            threads: Some(threads),
        }),
        Err(why) => {
            threads.shutdown_background();
            Err(why)
        }
    }
}
