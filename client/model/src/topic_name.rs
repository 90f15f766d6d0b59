//! Which topic names are legal. Kafka: `org.apache.kafka.common.internals.Topic`.

use crate::ErrorCode;

/// The longest legal name, in characters.
const MAX_NAME_CHARS: usize = 249;

/// Checks a topic's name.
///
/// # Errors
/// [`ErrorCode::InvalidTopicException`] if a topic cannot have that name.
pub fn check_topic_name(name: &str) -> Result<(), ErrorCode> {
    match topic_name_problem(name) {
        Some(_) => Err(ErrorCode::InvalidTopicException),
        None => Ok(()),
    }
}

/// What is wrong with a topic's name, if anything.
pub fn topic_name_problem(name: &str) -> Option<String> {
    let reason = if name.is_empty() {
        "it is empty".to_owned()
    } else if name == "." || name == ".." {
        format!("'{name}' is not allowed")
    } else if name.chars().count() > MAX_NAME_CHARS {
        let start: String = name.chars().take(32).collect();
        format!("'{start}...' is longer than {MAX_NAME_CHARS} characters")
    } else if !name.chars().all(is_topic_character) {
        format!("'{name}' may contain only ASCII letters and digits, '.', '_' and '-'")
    } else {
        return None;
    };
    Some(format!("The topic name is not valid: {reason}"))
}

/// Whether a topic's name may contain a character.
pub fn is_topic_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '.' | '_' | '-')
}
