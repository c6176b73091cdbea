//! Explains an ACL denial in terms of the topic.

use ottla_cli_common::connect::Failure;
use ottla_notation::value::shell_quote;
use ottla_protocol::error_code::ErrorCode;

/// Who writes to which topic.
pub(super) struct Access<'a> {
    /// `None` if the broker derives the principal from a certificate or a token, or there is none.
    pub(super) user: Option<&'a str>,
    pub(super) topic: &'a str,
}

impl Access<'_> {
    /// Replaces a denial to `action` the topic with an error that names the missing ACL.
    pub(super) fn explain(&self, action: &str, failure: impl Into<Failure>) -> Failure {
        // InitProducerId reports a cluster error to a client that may not write to any topic, but
        // Write permission on the topic is all that it requires.
        let denials = [
            ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
        ];
        match failure.into() {
            Failure::Client(error) if error.code().is_some_and(|it| denials.contains(&it)) => {}
            other => return other,
        }

        let (who, principal) = match self.user {
            Some(user) => (format!("user {user}"), shell_quote(user)),
            None => ("this client".to_owned(), "NAME".to_owned()),
        };
        let topic = shell_quote(self.topic);
        Failure::Rejected(format!(
            "{who} is not authorized to {action} topic {topic}; an administrator can allow it \
             with `ottla acl allow --principal {principal} --producer --topic {topic}`, or find a \
             denying ACL with `ottla acl why`"
        ))
    }
}
