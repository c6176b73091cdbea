//! Deprecated names of renamed methods.

use crate::sasl::AuthenticationFailure;

impl AuthenticationFailure {
    /// Deprecated name of [`Self::with_client_message`].
    #[deprecated(note = "renamed to `with_client_message`")]
    pub fn telling(self, told: &str) -> Self {
        self.with_client_message(told)
    }
}
