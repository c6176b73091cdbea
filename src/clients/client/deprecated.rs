//! Deprecated names of renamed methods.

use std::time::Duration;

use ottla_protocol::wire::Request;

use crate::{Client, ClientError};

impl Client {
    /// Deprecated name of [`Self::call_any`].
    #[deprecated(note = "renamed to `call_any`")]
    pub async fn ask<R: Request>(&mut self, request: &R) -> Result<R::Response, ClientError> {
        self.call_any(request).await
    }

    /// Deprecated name of [`Self::call_controller`].
    #[deprecated(note = "renamed to `call_controller`")]
    pub async fn ask_controller<R: Request>(
        &mut self,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        self.call_controller(request).await
    }

    /// Deprecated name of [`Self::call_broker`].
    #[deprecated(note = "renamed to `call_broker`")]
    pub async fn ask_broker<R: Request>(
        &mut self,
        id: i32,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        self.call_broker(id, request).await
    }

    /// Deprecated name of [`Self::call_each`].
    #[deprecated(note = "renamed to `call_each`")]
    pub async fn ask_each<R: Request>(
        &mut self,
        requests: Vec<(i32, R)>,
        patience: Duration,
    ) -> Vec<(i32, Result<R::Response, ClientError>)> {
        self.call_each(requests, patience).await
    }
}
