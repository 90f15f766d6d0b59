//! Finds the name that a misspelt one was meant to be.

use std::time::Duration;

use odeon_client::{Admin, ClientError, ErrorCode};

use super::printable::printable;

/// How long a suggestion or a completion waits for the names.
pub(super) const LOOKUP_LIMIT: Duration = Duration::from_secs(2);

/// What a name in a cluster refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Topic,
    Group,
}

impl Kind {
    /// The names that the user may describe.
    pub(super) async fn names(self, admin: &Admin) -> Result<Vec<String>, ClientError> {
        Ok(match self {
            Self::Topic => {
                admin.cluster().await?.topics().iter().map(|one| one.name.to_string()).collect()
            }
            Self::Group => admin.list_groups().await?.into_iter().map(|one| one.group_id).collect(),
        })
    }
}

/// The topic or group that an error reports as missing. With ACLs, a misspelt name is usually a forbidden one.
pub(super) fn missing(error: &ClientError) -> Option<(Kind, String)> {
    let ClientError::Refused { what, code, .. } = error else { return None };
    let (kind, before) = match code {
        ErrorCode::UnknownTopicOrPartition | ErrorCode::TopicAuthorizationFailed => {
            (Kind::Topic, "topic '")
        }
        ErrorCode::GroupIdNotFound | ErrorCode::GroupAuthorizationFailed => {
            (Kind::Group, "group '")
        }
        _ => return None,
    };
    Some((kind, what.split_once(before)?.1.rsplit_once('\'')?.0.to_owned()))
}

/// Suggests the closest name, unless `name` is known.
pub(super) fn question<'a>(
    name: &str,
    known: impl Iterator<Item = &'a str> + Clone,
) -> Option<String> {
    let meant = closest(name, known.clone()).filter(|_| !known.clone().any(|one| one == name))?;
    Some(format!("Did you mean '{}' instead of '{}'?", printable(meant), printable(name)))
}

/// A remark for a command that also accepts a new group, if the group is known not to exist.
pub(super) async fn for_new_group(admin: &Admin, id: &str) -> Option<String> {
    let clock = odeon_kernel::Ambient::current().clock;
    let names = Box::pin(Kind::Group.names(admin));
    let names = odeon_kernel::clock::timeout(&*clock, LOOKUP_LIMIT, names).await.ok()?.ok()?;
    let question = question(id, names.iter().map(String::as_str)).unwrap_or_default();
    let text = format!("Group '{}' does not exist yet. {question}", printable(id));
    names.iter().all(|name| name != id).then(|| text.trim_end().to_owned())
}

/// Returns the known name that is most like `name`, if a typing error can explain the difference: any change of
/// case, and one edit for every four characters, from one to three in all. It never returns `name` itself.
pub(super) fn closest<T: AsRef<str>>(name: &str, known: impl IntoIterator<Item = T>) -> Option<T> {
    let (lowercase, limit) = (name.to_lowercase(), (name.chars().count() / 4).clamp(1, 3));
    known
        .into_iter()
        .filter(|one| one.as_ref() != name && one.as_ref().len().abs_diff(name.len()) <= 4 * limit)
        .map(|one| (strsim::osa_distance(&one.as_ref().to_lowercase(), &lowercase), one))
        .filter(|(distance, _)| *distance <= limit && *distance < name.len())
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, one)| one)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_similar_name_is_suggested() {
        let known = ["orders", "order-events", "payments"];
        for name in ["ordres", "order", "ORDERS"] {
            assert_eq!(closest(name, known), Some("orders"));
        }
        assert_eq!(closest("order_event", known), Some("order-events"));
        assert_eq!(closest("offers", known), None);
        assert_eq!(closest("orders", known), None);
    }
}
