//! Finds the name that a misspelt one was meant to be.

/// Returns the known name that is most like `name`, if a typing error can explain the difference: any change of
/// case, and one edit for every four characters, from one to three in all. It never returns `name` itself.
pub(super) fn closest<T: AsRef<str>>(name: &str, known: impl IntoIterator<Item = T>) -> Option<T> {
    let (lowercase, limit) = (name.to_lowercase(), (name.chars().count() / 4).clamp(1, 3));
    known
        .into_iter()
        .filter(|one| one.as_ref() != name && one.as_ref().len().abs_diff(name.len()) <= 4 * limit)
        .map(|one| (strsim::osa_distance(&one.as_ref().to_lowercase(), &lowercase), one))
        .filter(|(distance, _)| *distance <= limit)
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
