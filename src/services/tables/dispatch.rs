//! Handles the requests of other brokers' tables.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use ottla_base::ids::RaftIndex;
use ottla_net::BoxFuture;
use serde_json::{Value, json};

use crate::environment::Environment;
use crate::error::{Error, Result};
use crate::maintenance::rows;
use crate::messages::{Message, Request};
use crate::{export, leaders, status};

pub(crate) fn handle(environment: Arc<Environment>, json: Bytes) -> BoxFuture<'static, Bytes> {
    Box::pin(async move {
        let reply = respond(&environment, &json).await;
        serde_json::to_vec(&reply).expect("it is JSON").into()
    })
}

async fn respond(environment: &Arc<Environment>, json: &[u8]) -> Result<Value> {
    let Message {
        table,
        since,
        metadata_version,
        request,
    } = serde_json::from_slice(json).map_err(Error::failed)?;
    (environment.context.controller)
        .wait_applied(RaftIndex(metadata_version))
        .await;
    let view = environment
        .view(&table)
        .filter(|it| it.table.since == since);
    let starting = || {
        Error::failed(format!(
            "broker {} has not started the table yet",
            environment.context.broker
        ))
    };
    let (view, runtime) = view
        .zip(environment.runtime(&table))
        .filter(|it| it.1.since == since)
        .ok_or_else(starting)?;
    Ok(match request {
        Request::Due => {
            runtime.is_due.store(true, Ordering::SeqCst);
            runtime.wake_committer.notify_one();
            Value::Null
        }
        Request::Export(assignment) => {
            json!(export::poll(environment, view, &runtime, *assignment).await?)
        }
        Request::Check { positions, purpose } => {
            json!(leaders::check(environment, &view, &runtime, positions, purpose).await)
        }
        Request::Finish => json!(drop(runtime.turn.lock().await)),
        Request::Describe => json!(Box::pin(status::describe(environment, &view, &runtime)).await),
        Request::Expire {
            before_ms,
            validate_only,
        } => {
            json!(
                Box::pin(rows::expire(
                    environment,
                    &view,
                    &runtime,
                    before_ms,
                    validate_only
                ))
                .await?
            )
        }
    })
}
