//! The operator's requests about the link.

use ottla_admin_client::links::{
    Action, LinkRequest, LinkStatus, MirrorState, MirrorStatus, Outcome, PromoteOptions, Settings,
};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::OttlaLinkRequest;

use super::world::{TOPIC, World};
use crate::transactions::connections::Connections;
use crate::transactions::context::Context;

/// Sends a change once, to one of the brokers of `side`.
pub async fn change(side: &Context, action: Action, dry_run: bool) -> Option<Outcome> {
    let request = LinkRequest {
        link: "old".into(),
        action,
        dry_run,
    };
    let result = call(side, serde_json::to_vec(&request).expect("JSON")).await?;
    Some(serde_json::from_slice(&result).expect("an outcome"))
}

async fn call(side: &Context, change: Vec<u8>) -> Option<bytes::Bytes> {
    let request = OttlaLinkRequest {
        change: change.into(),
    };
    let reply = Connections::new(side).ask_any(0, &request).await?;
    tracing::debug!(target: "ottla::clients", ?request, ?reply);
    (reply.error_code == ErrorCode::NONE).then_some(reply.result)
}

impl World {
    pub async fn describe(&self) -> Option<LinkStatus> {
        let result = call(&self.target, Vec::new()).await?;
        serde_json::from_slice::<Vec<_>>(&result)
            .expect("a status")
            .pop()
    }

    pub async fn mirror(&self) -> Option<MirrorStatus> {
        let mirrors = self.describe().await?.mirrors;
        mirrors.into_iter().find(|it| it.topic == TOPIC)
    }

    pub async fn is_in(&self, state: MirrorState) -> bool {
        self.mirror()
            .await
            .is_some_and(|it| it.progress.state == state)
    }

    /// Waits until the mirror is in one of these states, and returns that status.
    pub async fn wait_for(&self, violation: &str, states: &[MirrorState]) -> MirrorStatus {
        let mut found = None;
        self.until(violation, async || {
            found = self
                .mirror()
                .await
                .filter(|it| states.contains(&it.progress.state));
            found.is_some()
        })
        .await;
        found.expect("the wait has ended")
    }

    /// Repeats a request until the target accepts it.
    pub async fn request(&self, violation: &str, action: Action) {
        self.until(violation, async || {
            let outcome = change(&self.target, action.clone(), false).await;
            outcome.is_some_and(|it| it.blockers.is_empty())
        })
        .await;
    }

    /// Creates a link for all topics, and waits until it mirrors.
    pub async fn create_link(&self) {
        let settings = Settings {
            topics: Some(vec![".*".into()]),
            ..Default::default()
        };
        self.until("mirror-stuck: it does not start", async || {
            change(&self.target, Action::Create(settings.clone()), false).await;
            self.is_in(MirrorState::Mirroring).await
        })
        .await;
    }

    pub fn promotion(&self) -> Action {
        Action::Promote(PromoteOptions {
            topics: vec![TOPIC.into()],
            accept_incomplete: self.model().may_be_incomplete,
            ..Default::default()
        })
    }

    /// Repeats the request for a promotion until nothing blocks it.
    pub async fn request_promotion(&self, side: &Context, dry_run: bool) {
        self.until("promotion-stuck: it is refused", async || {
            self.sleep(500..1_000).await;
            let outcome = change(side, self.promotion(), dry_run).await;
            outcome.is_some_and(|it| it.blockers.is_empty())
        })
        .await;
    }

    /// Promotes the mirror. Once it has begun, the promotion must end without the operator.
    pub async fn promote(&self, side: &Context) {
        self.request_promotion(side, false).await;
        let is_promoted = async || self.is_in(MirrorState::Promoted).await;
        self.until("promotion-stuck: it does not end", is_promoted)
            .await;
    }

    /// Checks that a promotion is refused, with a reason that contains `why`.
    pub async fn check_blocked(&self, why: &str) {
        self.until("unsafe-promotion: the reason is not named", async || {
            let outcome = change(&self.target, self.promotion(), false).await;
            outcome.is_some_and(|it| {
                assert!(!it.blockers.is_empty(), "unsafe-promotion: despite {why}");
                it.blockers.concat().contains(why)
            })
        })
        .await;
    }
}
