//! Why a table cannot go on.

use ottla_admin_client::tables::TableState;
use ottla_bucket::StoreError;

/// The text names the cause, and the fix if there is one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, serde::Deserialize, serde::Serialize)]
#[error("{message}")]
pub(crate) struct Error {
    /// [`TableState::Failing`] if trying again may help.
    pub(crate) state: TableState,
    pub(crate) message: String,
}

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    pub(crate) fn failed(message: impl std::fmt::Display) -> Self {
        Self::stopped(TableState::Failing, message)
    }

    pub(crate) fn stopped(state: TableState, message: impl std::fmt::Display) -> Self {
        let message = message.to_string();
        Self { state, message }
    }
}

impl From<StoreError> for Error {
    fn from(error: StoreError) -> Self {
        Self::failed(error)
    }
}

impl From<parquet::errors::ParquetError> for Error {
    fn from(error: parquet::errors::ParquetError) -> Self {
        Self::failed(error)
    }
}
