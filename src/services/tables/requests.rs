//! Handles the requests of operators and of the gateway's catalog.

use std::sync::Arc;

use futures::StreamExt as _;
use ottla_admin_client::tables::{Expired, TableState, TableStatus};
use ottla_bucket::StoreError;
use ottla_net::BoxFuture;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::OttlaTableRequest;
use ottla_protocol::messages::table::TableAction;
use ottla_server::tables::{TableApi, VisibleTable};
use ottla_state::metadata::{ClusterMetadata, Record, Resource};
use ottla_state::tables::{ENABLE, TableChange};
use serde_json::json;
use serde_json::value::RawValue;

use crate::environment::{Environment, View};
use crate::error::Error;
use crate::messages::Request;
use crate::peers;
use crate::runtime::Report;
use crate::{standing, status};

const CONCURRENT_DESCRIPTIONS: usize = 32;

type Outcome<T> = Result<T, (ErrorCode, String)>;

pub(crate) struct Api(pub(crate) Arc<Environment>);

impl From<Error> for (ErrorCode, String) {
    fn from(error: Error) -> Self {
        match error.state {
            TableState::Failing => (ErrorCode::REQUEST_TIMED_OUT, error.message),
            _ => (ErrorCode::POLICY_VIOLATION, error.message),
        }
    }
}

fn missing(name: &str) -> (ErrorCode, String) {
    (
        ErrorCode::RESOURCE_NOT_FOUND,
        format!("table {name} does not exist"),
    )
}

impl TableApi for Api {
    fn handle<'a>(
        &'a self,
        action: TableAction,
        request: &'a OttlaTableRequest,
        tables: Vec<VisibleTable>,
    ) -> BoxFuture<'a, Outcome<Vec<u8>>> {
        Box::pin(async move {
            let view = || {
                self.0
                    .view(&request.table)
                    .ok_or_else(|| missing(&request.table))
            };
            let result = match action {
                TableAction::Names => {
                    let is_ready = |it: &String| {
                        self.0
                            .view(it)
                            .is_some_and(|it| it.table.is_created && !it.table.is_dropping)
                    };
                    json!(Vec::from_iter(
                        tables.into_iter().map(|it| it.name).filter(is_ready)
                    ))
                }
                TableAction::List => json!(self.describe_all(tables).await),
                TableAction::Describe => json!(
                    self.describe_all(tables)
                        .await
                        .pop()
                        .ok_or_else(|| missing(&request.table))?
                ),
                TableAction::Load => return self.load(&view()?).await,
                TableAction::Rebuild => json!(self.rebuild(&view()?, request.validate_only).await?),
                TableAction::Drop => json!(self.drop(&view()?, request.validate_only).await?),
                TableAction::Expire => {
                    let (before_ms, validate_only) = (request.before_ms, request.validate_only);
                    json!(
                        self.ask::<Expired>(
                            &view()?,
                            Request::Expire {
                                before_ms,
                                validate_only
                            }
                        )
                        .await?
                    )
                }
            };
            Ok(result.to_string().into_bytes())
        })
    }
}

impl Api {
    async fn ask<T: serde::de::DeserializeOwned>(
        &self,
        view: &View,
        request: Request,
    ) -> Result<T, Error> {
        let committer = self
            .0
            .committer(view)
            .ok_or_else(|| Error::failed("neither the topic nor the controller has a leader"))?;
        peers::call(&self.0, committer, view, request).await
    }

    async fn describe_all(&self, tables: Vec<VisibleTable>) -> Vec<TableStatus> {
        let describe = |VisibleTable { name, may_read }| async move {
            let view = self.0.view(&name)?;
            let mut status = match (
                self.ask(&view, Request::Describe).await,
                view.table.is_created,
            ) {
                (Ok(status), _) => status,
                (Err(problem), is_created) => status::of(
                    &self.0,
                    &view,
                    Report {
                        problem: is_created.then_some(problem),
                        ..Report::default()
                    },
                ),
            };
            if !may_read {
                (status.last_error, status.columns) = (None, Vec::new());
            }
            Some(status)
        };
        let all = futures::stream::iter(Vec::from_iter(tables.into_iter().map(describe)));
        let all: Vec<_> = all.buffered(CONCURRENT_DESCRIPTIONS).collect().await;
        all.into_iter().flatten().collect()
    }

    /// Returns what a REST catalog would. It has no credentials for the store.
    async fn load(&self, view: &View) -> Outcome<Vec<u8>> {
        #[derive(serde::Serialize)]
        #[serde(rename_all = "kebab-case")]
        struct Response<'a> {
            metadata_location: &'a str,
            metadata: &'a RawValue,
        }
        let loaded = self
            .0
            .load(&view.name)
            .await?
            .filter(|_| !view.table.is_dropping);
        let loaded = loaded.ok_or_else(|| missing(&view.name))?;
        // The topic's ACLs say nothing about another owner's table.
        let location = self.0.warehouse.location(&view.name);
        standing::owned(&loaded.metadata, &self.0.identity(view), &location)?;
        let metadata = serde_json::from_slice(&loaded.json).map_err(Error::failed)?;
        let response = Response {
            metadata_location: &loaded.metadata_location,
            metadata,
        };
        Ok(serde_json::to_vec(&response).map_err(Error::failed)?)
    }

    /// Commits records unless the table has been replaced, so that a retry does not repeat them.
    async fn change(
        &self,
        view: &View,
        records: impl Fn(&ClusterMetadata) -> Vec<Record> + Sync,
    ) -> Result<(), Error> {
        let is_same = |it: &ClusterMetadata| {
            it.tables()
                .get(&view.name)
                .is_some_and(|it| it.since == view.table.since)
        };
        self.0
            .change(&|it| if is_same(it) { records(it) } else { Vec::new() })
            .await
    }

    /// A copy of a cluster could only keep a change pending, until it takes over the original's table.
    async fn check_owner(&self) -> Outcome<()> {
        match self.0.warehouse.check_owner().await {
            Err(StoreError::NotOwner(why)) => Err((ErrorCode::POLICY_VIOLATION, why)),
            checked => Ok(checked.map_err(Error::from)?),
        }
    }

    async fn rebuild(&self, view: &View, validate_only: bool) -> Outcome<()> {
        let name = &view.name;
        if !view.is_active() && !view.is_recreated {
            let why = format!("topic {name} does not exist, or does not have {ENABLE}=true");
            return Err((ErrorCode::POLICY_VIOLATION, why));
        }
        self.check_owner().await?;
        if let Some(loaded) = self.0.load(name).await? {
            standing::owned(
                &loaded.metadata,
                &self.0.identity(view),
                &self.0.warehouse.location(name),
            )?;
        }
        if !validate_only {
            self.change(view, |_| {
                vec![Record::Table(TableChange::Rebuilt(name.clone()))]
            })
            .await?;
        }
        Ok(())
    }

    async fn drop(&self, view: &View, validate_only: bool) -> Outcome<()> {
        let records = |metadata: &ClusterMetadata| {
            let enabled = metadata
                .topic(&view.name)
                .filter(|it| it.configs.contains_key(ENABLE));
            let disabled = enabled.map(|it| Record::ConfigRemoved {
                resource: Resource::Topic(it.id),
                name: ENABLE.to_owned(),
            });
            disabled
                .into_iter()
                .chain([Record::Table(TableChange::Dropping(view.name.clone()))])
                .collect()
        };
        self.check_owner().await?;
        // Otherwise it could stay in `dropping`, which nothing undoes.
        self.0.load(&view.name).await?;
        if !validate_only {
            self.change(view, records).await?;
        }
        Ok(())
    }
}
