//! Every field of a message that can hold a tenant's name or id must be classified.

/// Fields whose names leave no doubt that they hold nothing of a tenant.
const NEUTRAL: &str = "address api assignment assignor_name auth_bytes cleanup_policy client_host client_id \
    client_software_name client_software_version committed_metadata configuration_keys \
    documentation entity_type feature filter goal group_instance_id group_state group_type hmac \
    host host_filter instance_id leader lock_holder log_dir mechanism mechanisms \
    member_assignment member_id member_metadata metadata method metrics namespace outcome \
    owner_principal_type principal_type process_id protocol_data protocol_name protocol_type \
    rack rack_id requested_metrics salt salted_password server_assignor source_tenant state \
    state_filters states_filter stores subtopology_id successors tenant token_id \
    token_requester_principal_type transaction_state types_filter unknown_state_filters version";

/// Returns the unclassified fields in a file of message declarations.
pub fn unclassified(path: &str, text: &str) -> Vec<String> {
    let mut found = Vec::new();
    for (index, line) in text.lines().enumerate() {
        let Some((field, rest)) = line.trim().split_once(": ") else {
            continue;
        };
        let Some((kind, _)) = rest
            .split_once(" [")
            .filter(|_| !field.contains([' ', '/']))
        else {
            continue;
        };
        if ["Text", "TopicId", "Bytes"]
            .iter()
            .any(|it| kind.contains(it))
            && !rest.contains("[is ")
            && !NEUTRAL.split_whitespace().any(|it| it == field)
        {
            let line = index + 1;
            found.push(format!(
                "{path}:{line}: classify `{field}` with `[is Kind]` (protocol/names)"
            ));
        }
    }
    found
}

#[test]
fn an_unclassified_name_or_id_is_reported() {
    let count = |line| unclassified("new.rs", line).len();
    assert_eq!(
        count("name: Text [0..],\nids: Vec<TopicId> [1..] [ignorable],"),
        2
    );
    assert_eq!(
        count("name: Text [0..] [is Topic],\nhost: Text [0..],\nport: i32 [0..],"),
        0
    );
}

#[test]
fn every_name_and_id_in_a_message_is_classified() {
    let folder = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/src/foundation/protocol/messages"
    );
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let text = std::fs::read_to_string(&path).unwrap();
        found.extend(unclassified(&path.display().to_string(), &text));
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}
