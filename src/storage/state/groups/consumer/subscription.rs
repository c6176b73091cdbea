//! Tracks the members' subscriptions and computes the target assignment from them.

use std::collections::{BTreeMap, BTreeSet};

use ottla_base::ids::TopicId;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::value::Text;
use regex::RegexBuilder;

use super::assignor::{Assignor, Subscriber};
use super::group::{Group, GroupError, MetadataCheck};
use super::member::ReconciliationInput;
use super::record::{MemberValue, Partitions, RegexValue, TargetEpochValue, record, tombstone};
use crate::groups::Now;
use crate::groups::record::GroupPart;
use crate::groups::response::Effects;
use crate::groups::setup::{AclIdentity, TopicInfo, Topics};
use crate::metadata::names::is_internal;

/// The maximum length of a subscription regex, in bytes.
const REGEX_BYTES_MAX: usize = 1024;
/// The memory limit for a compiled regex. Repetitions can make even a short regex compile to a
/// large program.
const REGEX_HEAP_BYTES_MAX: usize = 256 << 10;
/// The maximum number of distinct regexes in a group. Each one is matched against every topic name.
const REGEXES_MAX: usize = 100;
/// A group rejects new regexes once its existing regexes match this many topics in total.
const REGEX_TOPICS_MAX: usize = 100_000;
/// The minimum interval between two checks for topic metadata changes.
const METADATA_CHECK_MS: u64 = 1_000;
/// The time that each regex in the group adds to the interval between topic metadata checks.
const METADATA_CHECK_PER_REGEX_MS: u64 = 100;
/// The delay before a change to a regex's matching topics is persisted. Each record lists all
/// matching topics, so the delay batches several changes into one write.
///
/// A stale record is safe because a new coordinator matches the regex again. Until then the
/// persisted topics are used only for offset expiration, and a topic that is missing from the
/// record is too new to have expired offsets.
const REGEX_WRITE_DELAY_MS: u64 = 5 * 60_000;
/// The approximate number of assignor steps per millisecond. After computing a target assignment,
/// the group waits for the estimated duration of that computation before it computes another.
const STEPS_PER_MS: usize = 2_000;

/// Compiles a subscription regex that must match the whole topic name. Compilation is slow, so
/// request handlers call this before they pass the request to the coordinator.
///
/// # Errors
/// Returns an error if the regex is invalid or too large.
pub fn compile(expression: &str) -> Result<regex::Regex, GroupError> {
    let refused = |error: String| GroupError {
        code: ErrorCode::INVALID_REGULAR_EXPRESSION,
        message: format!(
            "SubscribedTopicRegex `{expression}` is not a valid regular expression: {error}."
        ),
    };
    if expression.len() > REGEX_BYTES_MAX {
        return Err(refused(format!(
            "it is {} bytes long, but the limit is {REGEX_BYTES_MAX}",
            expression.len()
        )));
    }

    let build = |expression: &str| {
        RegexBuilder::new(expression)
            .size_limit(REGEX_HEAP_BYTES_MAX)
            .dfa_size_limit(REGEX_HEAP_BYTES_MAX)
            .build()
    };
    // Validate the regex on its own first, because `a)(b` is invalid but becomes valid when wrapped
    // in a group.
    let built = build(expression).and_then(|_| build(&format!("^(?:{expression})$")));
    built.map_err(|error| refused(error.to_string()))
}

/// Returns whether a regex matches a topic name. An internal topic matches only if the regex does
/// not also match the name without its leading underscores, so a broad regex such as `.*` excludes
/// internal topics.
fn matches_topic(expression: &regex::Regex, name: &Text) -> bool {
    let is_meant = || !is_internal(name) || !expression.is_match(name.trim_start_matches('_'));
    expression.is_match(name) && is_meant()
}

/// Returns whether a topic matches the regex and `viewer` is authorized to see the topic.
fn is_visible_match(
    expression: &regex::Regex,
    viewer: Option<&AclIdentity>,
    name: &Text,
    topics: &dyn Topics,
) -> bool {
    matches_topic(expression, name) && !viewer.is_some_and(|viewer| topics.is_hidden(name, viewer))
}

impl Group {
    /// Returns whether the group already has this regex or is below its regex limits.
    pub(super) fn can_add_regex(&self, expression: &Text) -> bool {
        let expressed = || {
            self.regexes
                .values()
                .map(|(_, topics)| topics.len())
                .sum::<usize>()
        };
        self.regexes.contains_key(expression)
            || (self.regexes.len() < REGEXES_MAX && expressed() < REGEX_TOPICS_MAX)
    }

    /// Uses this member's ACLs to filter the topics that match its regex, unless the ACLs of
    /// another current subscriber are already in use.
    pub(super) fn update_regex_viewer(
        &mut self,
        id: &Text,
        says: &MemberValue,
        viewer: Option<&AclIdentity>,
    ) {
        let Some(regex) = says.regex.as_ref().filter(|regex| !regex.is_empty()) else {
            return;
        };
        let before = self.viewers.get(regex);
        let has_it = |other: &Text| {
            self.members
                .get(other)
                .is_some_and(|member| member.regex() == Some(regex))
        };
        if before.is_some_and(|(other, known)| {
            if other == id {
                known.as_ref() == viewer
            } else {
                has_it(other)
            }
        }) {
            return;
        }

        if self.regexes.contains_key(regex)
            && before.is_none_or(|(_, known)| known.as_ref() != viewer)
        {
            self.seen = None;
        }
        self.viewers
            .insert(regex.clone(), (id.clone(), viewer.cloned()));
    }

    /// Adds a member's subscription to the group's topic and regex indexes.
    pub(super) fn add_subscription(
        &mut self,
        now: Now,
        says: &MemberValue,
        expression: Option<&regex::Regex>,
        topics: &dyn Topics,
        out: &mut Effects,
    ) {
        for topic in &says.topics {
            *self.subscribers_by_topic.entry(topic.clone()).or_default() += 1;
        }

        let Some(regex) = says.regex.as_ref().filter(|regex| !regex.is_empty()) else {
            return;
        };
        if let Some((members, _)) = self.regexes.get_mut(regex) {
            *members += 1;
            return;
        }

        let version = topics.version();
        let viewer = self
            .viewers
            .get(regex)
            .and_then(|(_, viewer)| viewer.as_ref());
        let matching = |expression| {
            topics
                .names()
                .into_iter()
                .filter(move |it| is_visible_match(expression, viewer, it, topics))
        };
        let found = expression.into_iter().flat_map(matching).collect();
        self.regexes.insert(regex.clone(), (1, found));
        self.write_regex_record(now, regex, version, out);
    }

    /// Removes a member's subscription from the group's topic and regex indexes.
    pub(super) fn remove_subscription(&mut self, says: &MemberValue, out: &mut Effects) {
        for topic in &says.topics {
            let Some(members) = self.subscribers_by_topic.get_mut(topic) else {
                continue;
            };
            *members -= 1;
            if *members == 0 {
                self.subscribers_by_topic.remove(topic);
            }
        }

        let Some(regex) = says.regex.as_ref().filter(|regex| !regex.is_empty()) else {
            return;
        };
        let Some((members, _)) = self.regexes.get_mut(regex) else {
            return;
        };
        *members -= 1;
        if *members == 0 {
            self.regexes.remove(regex);
            self.viewers.remove(regex);
            self.stale_regexes.remove(regex);
            out.records
                .push(tombstone(&self.id, &GroupPart::Regex(regex.clone())));
        }
    }

    fn write_regex_record(&self, now: Now, regex: &Text, version: u64, out: &mut Effects) {
        let topics = self.regexes[regex].1.iter().cloned().collect();
        let version = i64::try_from(version).unwrap_or(i64::MAX);
        let value = RegexValue {
            topics,
            version,
            at: now.wall.0,
        };
        out.records
            .push(record(&self.id, &GroupPart::Regex(regex.clone()), &value));
    }

    /// Persists the matching topics of each stale regex whose write delay has elapsed.
    fn write_due_regex_records(&mut self, now: Now, version: u64, out: &mut Effects) {
        let due = self
            .stale_regexes
            .iter()
            .filter(|(_, at)| now.moment >= **at);
        for regex in due.map(|(regex, _)| regex.clone()).collect::<Vec<_>>() {
            self.stale_regexes.remove(&regex);
            self.write_regex_record(now, &regex, version, out);
        }
    }

    /// Checks the subscribed topics for metadata changes. Bumps the group epoch if they have
    /// changed or if `must` is set.
    pub(super) fn refresh_topics(
        &mut self,
        now: Now,
        must: bool,
        topics: &dyn Topics,
        out: &mut Effects,
    ) {
        let version = topics.version();
        let regexes = u64::try_from(self.regexes.len()).unwrap_or(u64::MAX);
        let again_ms =
            METADATA_CHECK_MS.saturating_add(regexes.saturating_mul(METADATA_CHECK_PER_REGEX_MS));
        let is_old =
            |seen: MetadataCheck| seen.version != version && now.moment >= seen.at.after(again_ms);
        let mut reads_others = must;
        if self.seen.is_none_or(is_old) {
            let changed = self.seen.and_then(|seen| topics.names_since(seen.version));
            self.seen = Some(MetadataCheck {
                version,
                at: now.moment,
            });
            reads_others |= self.rematch_regexes(now, changed, topics);
        }
        self.write_due_regex_records(now, version, out);

        if reads_others {
            let digest = self.digest_of(topics);
            if must || digest != self.digest {
                self.digest = digest;
                self.next_epoch(now, out);
            }
        }
    }

    /// Matches the regexes against the `changed` topics, or against all topics if `changed` is
    /// `None`. Returns whether the subscribed topics may have changed.
    fn rematch_regexes(
        &mut self,
        now: Now,
        changed: Option<Vec<Text>>,
        topics: &dyn Topics,
    ) -> bool {
        let mut is_read = changed
            .as_ref()
            .is_none_or(|names| names.iter().any(|name| self.is_subscribed(name)));
        if self.regexes.is_empty() {
            return is_read;
        }

        let (there, gone): (Vec<Text>, Vec<Text>) = match changed {
            Some(changed) => changed
                .into_iter()
                .partition(|name| topics.find(name).is_some()),
            None => {
                let there = topics.names();
                let all: BTreeSet<&Text> = there.iter().collect();
                let known = self.regexes.values().flat_map(|(_, topics)| topics);
                let gone = known.filter(|name| !all.contains(name)).cloned().collect();
                (there, gone)
            }
        };

        for regex in self.regexes.keys().cloned().collect::<Vec<_>>() {
            // A regex that another release accepted but this release cannot compile matches
            // nothing.
            let compiled = if there.is_empty() {
                None
            } else {
                compile(&regex).ok()
            };
            let viewer = self.viewers.get(&regex).map(|(_, viewer)| viewer.as_ref());
            let known = &mut self.regexes.get_mut(&regex).expect("the regex exists").1;
            let mut is_other = gone.iter().filter(|name| known.remove(*name)).count() > 0;
            // After a load there is no viewer, so the persisted matches are kept until a subscriber
            // of the regex sends a heartbeat.
            for (name, viewer) in there.iter().filter_map(|name| Some((name, viewer?))) {
                let stands = compiled
                    .as_ref()
                    .is_some_and(|compiled| is_visible_match(compiled, viewer, name, topics));
                is_other |= if stands {
                    known.insert(name.clone())
                } else {
                    known.remove(name)
                };
            }
            if is_other {
                is_read = true;
                self.stale_regexes
                    .entry(regex)
                    .or_insert_with(|| now.moment.after(REGEX_WRITE_DELAY_MS));
            }
        }
        is_read
    }

    /// Returns the names of all subscribed topics.
    fn subscribed_names(&self) -> BTreeSet<&Text> {
        self.subscribers_by_topic
            .keys()
            .chain(self.regexes.values().flat_map(|(_, topics)| topics))
            .collect()
    }

    /// Returns whether any member subscribes to `topic`.
    #[must_use]
    pub fn is_subscribed(&self, topic: &Text) -> bool {
        self.subscribers_by_topic.contains_key(topic)
            || self
                .regexes
                .values()
                .any(|(_, topics)| topics.contains(topic))
    }

    /// Computes an FNV-1a hash over the names, IDs and partition counts of the subscribed topics.
    pub(super) fn digest_of(&self, topics: &dyn Topics) -> i64 {
        let mut digest: u64 = 0xcbf2_9ce4_8422_2325;
        let mut add = |bytes: &[u8]| {
            for byte in bytes {
                digest = (digest ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
            }
        };
        for name in self.subscribed_names() {
            let Some(topic) = topics.find(name) else {
                continue;
            };
            add(name.as_bytes());
            add(&[0]);
            add(&topic.id.0);
            add(&topic.partitions.to_be_bytes());
        }
        i64::from_be_bytes(digest.to_be_bytes())
    }

    /// Returns the IDs of the existing topics that a member subscribes to.
    pub(super) fn subscribed_topics(
        &self,
        says: &MemberValue,
        topics: &dyn Topics,
    ) -> BTreeSet<TopicId> {
        let by_regex = says
            .regex
            .as_ref()
            .and_then(|regex| self.regexes.get(regex));
        let names = says
            .topics
            .iter()
            .chain(by_regex.into_iter().flat_map(|(_, topics)| topics));
        names
            .filter_map(|name| topics.find(name))
            .map(|topic| topic.id)
            .collect()
    }

    /// Returns the assignor that most members request, or the default if no member requests one.
    pub(super) fn assignor(&self) -> Assignor {
        let mut votes: BTreeMap<Assignor, usize> = BTreeMap::new();
        let wanted = self
            .members
            .values()
            .filter_map(|member| member.metadata.assignor.as_deref());
        for assignor in wanted.filter_map(Assignor::by_name) {
            *votes.entry(assignor).or_default() += 1;
        }
        votes
            .into_iter()
            .max_by_key(|(_, votes)| *votes)
            .map_or(Assignor::DEFAULT, |(assignor, _)| assignor)
    }

    /// Computes the target assignment if it is behind the group epoch. The computation is deferred
    /// until `no_target_before` if that time has not been reached.
    pub(super) fn compute_target_if_due(
        &mut self,
        now: Now,
        topics: &dyn Topics,
        out: &mut Effects,
    ) {
        if self.epoch <= self.target_epoch {
            return;
        }
        if now.moment >= self.no_target_before {
            self.compute_target(now, topics, out);
        } else {
            self.retarget_at = Some(self.no_target_before);
        }
    }

    /// Computes the target assignment of each member.
    pub(super) fn compute_target(&mut self, now: Now, topics: &dyn Topics, out: &mut Effects) {
        let found = self
            .subscribed_names()
            .into_iter()
            .filter_map(|name| topics.find(name));
        let counts: BTreeMap<TopicId, i32> = found
            .map(|TopicInfo { id, partitions }| (id, partitions))
            .collect();
        // Most members share the same subscription, so resolve each distinct subscription only
        // once.
        let mut subscriptions: BTreeMap<(&[Text], Option<&Text>), BTreeSet<TopicId>> =
            BTreeMap::new();
        for member in self.members.values() {
            let subscription = (&*member.metadata.topics, member.regex());
            subscriptions
                .entry(subscription)
                .or_insert_with(|| self.subscribed_topics(&member.metadata, topics));
        }
        let readers: Vec<Subscriber<'_>> = self
            .members
            .iter()
            .map(|(id, member)| Subscriber {
                id,
                instance_id: member.metadata.instance_id.as_ref(),
                topics: &subscriptions[&(&*member.metadata.topics, member.regex())],
                has: self.targets.get(id),
            })
            .collect();

        let (shares, steps) = self.assignor().assign(&readers, &counts);
        let none = Partitions::new();
        let is_new =
            |(id, share): &(&Text, Partitions)| self.targets.get(*id).unwrap_or(&none) != share;
        let changed = readers
            .iter()
            .map(|reader| reader.id)
            .zip(shares)
            .filter(is_new);
        let changed: Vec<(Text, Partitions)> =
            changed.map(|(id, share)| (id.clone(), share)).collect();
        for (id, share) in changed {
            self.targets.insert(id.clone(), share);
            out.records.push(self.target_record(&id));
        }

        self.mark_target_current(now, out);
        let took_ms = u64::try_from(steps / STEPS_PER_MS).unwrap_or(u64::MAX);
        self.no_target_before = now.moment.after(took_ms);
    }

    /// Records that the target assignment is up to date for the current group epoch.
    pub(super) fn mark_target_current(&mut self, now: Now, out: &mut Effects) {
        (self.target_epoch, self.retarget_at) = (self.epoch, None);
        let value = TargetEpochValue {
            epoch: self.epoch,
            at: now.wall.0,
        };
        out.records
            .push(record(&self.id, &GroupPart::TargetEpoch, &value));
    }

    /// Moves a member one step toward its target assignment. Returns whether its assigned
    /// partitions changed.
    pub(super) fn reconcile(
        &mut self,
        now: Now,
        id: &Text,
        reads_others: bool,
        owned: Option<&Partitions>,
        topics: &dyn Topics,
        out: &mut Effects,
    ) -> bool {
        let member = &self.members[id];
        if !reads_others && member.current.is_reconciled_to(self.target_epoch) {
            return false;
        }

        let (none, owners) = (Partitions::new(), &self.owners);
        let goal = ReconciliationInput {
            target: self.targets.get(id).unwrap_or(&none),
            epoch: self.target_epoch,
            reads: &self.subscribed_topics(&member.metadata, topics),
            subscription_changed: reads_others,
            owned,
            is_free: &|topic, partition| {
                owners
                    .get(&(topic, partition))
                    .is_none_or(|owner| owner == id)
            },
        };
        let next = member.current.next(&goal);
        if next == member.current {
            return false;
        }

        let keys = |standing: &super::member::CurrentAssignment| -> Vec<(TopicId, Vec<i32>)> {
            standing
                .assigned
                .iter()
                .map(|(topic, given)| (*topic, given.keys().copied().collect()))
                .collect()
        };
        let has_others = keys(&next) != keys(&member.current);
        let (is_classic, timeout_ms) = (member.is_classic(), member.rebalance_timeout_ms());
        let revokes = next.state == super::member::State::Revoking && !is_classic;
        self.set_current_assignment(id, next);
        out.records.push(self.current_record(id));
        self.set_timers(id, |timers| {
            timers.revoke = revokes.then(|| now.moment.after(timeout_ms))
        });
        has_others
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_regex_matches_internal_topics_only_if_it_targets_them_explicitly() {
        let names = ["__consumer_offsets", "_schemas", "orders"].map(Text::from);
        let stands_for = |expression: &str| -> Vec<String> {
            let compiled = compile(expression).unwrap();
            names
                .iter()
                .filter(|name| matches_topic(&compiled, name))
                .map(ToString::to_string)
                .collect()
        };
        assert_eq!(stands_for("__consumer_offsets"), ["__consumer_offsets"]);
        assert_eq!(stands_for("_.*"), ["__consumer_offsets", "_schemas"]);
        assert_eq!(stands_for(".*"), ["_schemas", "orders"]);
        assert!(stands_for(".*offsets").is_empty());
    }

    #[test]
    fn a_regex_matches_whole_names_and_invalid_or_oversized_ones_are_rejected() {
        let matches = |expression: &str, name: &str| compile(expression).unwrap().is_match(name);
        assert!(matches("orders|bills", "bills") && !matches("orders|bills", "bills-2"));
        assert!(matches("orders.*", "orders-2") && !matches("orders", "all-orders"));
        assert!(matches("(?i)ORDERS", "orders"));
        for expression in [
            "a)(b",
            "(",
            "[",
            "(?<!a)b",
            r"(a)\1",
            "((a{1000}){1000}){1000}",
            &"a".repeat(5000),
        ] {
            let refused = compile(expression).unwrap_err();
            assert_eq!(refused.code, ErrorCode::INVALID_REGULAR_EXPRESSION);
        }
        // The regex engine runs in linear time on input that makes backtracking engines take
        // exponential time.
        assert!(!matches("(a*)*b", &"a".repeat(249)));
    }
}
