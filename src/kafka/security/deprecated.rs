//! Deprecated names of renamed methods.

use crate::sasl::AuthenticationFailure;

impl AuthenticationFailure {
    /// Deprecated name of [`Self::with_client_message`].
    #[deprecated(note = "renamed to `with_client_message`")]
    pub fn telling(self, told: &str) -> Self {
        self.with_client_message(told)
    }
}

impl crate::sasl::Exchange {
    /// Processes a message of a mechanism whose messages are text, without delegation tokens.
    ///
    /// # Errors
    /// Fails if authentication fails, which ends the exchange.
    #[deprecated(note = "use `advance`, which also supports GSSAPI and delegation tokens")]
    pub async fn step(
        self,
        setting: crate::sasl::ExchangeContext<'_>,
        message: &[u8],
    ) -> Result<crate::sasl::ExchangeStep, crate::sasl::AuthenticationFailure> {
        use crate::sasl::Rejection::{Final, Temporary};
        match self.advance(setting, &|_| None, message).await {
            Ok(step) => Ok(step.map(|bytes| String::from_utf8_lossy(&bytes).into_owned())),
            Err(Final(failure) | Temporary(failure)) => Err(failure),
        }
    }
}
