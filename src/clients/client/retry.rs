//! Repeats an operation until it succeeds or a deadline passes.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::error::ClientError;

/// The pause between two attempts.
pub const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Decides whether an operation gets another attempt. `P` selects the errors to retry.
#[derive(Debug)]
pub struct Retry<P = fn(&ClientError) -> bool> {
    period: Duration,
    /// When the period began.
    began: Option<Instant>,
    is_retriable: P,
}

impl<P> Retry<P> {
    /// Allows retries for `period` from now on.
    pub fn new(period: Duration, is_retriable: P) -> Self {
        Self {
            period,
            began: Some(Instant::now()),
            is_retriable,
        }
    }

    /// Allows retries for `period` from the first failure on, however long the first attempt takes.
    pub fn from_first_failure(period: Duration, is_retriable: P) -> Self {
        Self {
            period,
            began: None,
            is_retriable,
        }
    }

    /// Waits before the next attempt.
    ///
    /// # Errors
    /// Returns `error` at once if it is not retriable or the period has ended.
    pub async fn pause<E>(&mut self, error: E) -> Result<(), E>
    where
        P: Fn(&E) -> bool,
    {
        if !(self.is_retriable)(&error)
            || self.began.get_or_insert_with(Instant::now).elapsed() >= self.period
        {
            return Err(error);
        }
        sleep(RETRY_PAUSE).await;
        Ok(())
    }

    /// Repeats `attempt` until it succeeds.
    ///
    /// # Errors
    /// Returns the last attempt's error.
    pub async fn run<T, E>(mut self, mut attempt: impl AsyncFnMut() -> Result<T, E>) -> Result<T, E>
    where
        P: Fn(&E) -> bool,
    {
        loop {
            let error = match attempt().await {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            self.pause(error).await?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD: Duration = Duration::from_secs(1);

    /// Returns the last error of attempts that fail with their number. The first takes `first`.
    async fn last_error(retry: Retry<impl Fn(&u32) -> bool>, first: Duration) -> u32 {
        let mut attempts = 0;
        let attempt = async || {
            attempts += 1;
            if attempts == 1 {
                sleep(first).await;
            }
            Err::<(), _>(attempts)
        };
        retry.run(attempt).await.unwrap_err()
    }

    #[tokio::test(start_paused = true)]
    async fn attempts_end_with_the_period_or_an_error_that_is_not_retriable() {
        let (always, twice) = (|_: &u32| true, |attempt: &u32| *attempt < 3);
        let none = Duration::ZERO;
        assert_eq!(last_error(Retry::new(PERIOD, always), none).await, 11);
        assert_eq!(last_error(Retry::new(PERIOD, twice), none).await, 3);
        assert_eq!(last_error(Retry::new(PERIOD, always), PERIOD).await, 1);

        let patient = Retry::from_first_failure(PERIOD, always);
        assert_eq!(last_error(patient, PERIOD).await, 11);
    }
}
