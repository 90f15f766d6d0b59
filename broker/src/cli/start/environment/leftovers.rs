//! Finds the variables that Odeon applies, but that the image which it replaces may have ignored.

use super::{BITNAMI_PREFIX, Environment};
use crate::cli::start::topics;

impl Environment {
    /// Returns a warning for each mix of the images' conventions. Call it before they are applied.
    pub(in crate::cli::start) fn leftovers(&self) -> Vec<String> {
        // Bitnami's image reads KAFKA_BROKER_ID too, and Odeon's own settings belong to no other image.
        let variables = self
            .sources
            .iter()
            .filter(|(key, variable)| !key.starts_with("odeon.") && *variable != "KAFKA_BROKER_ID");
        let (bitnami, plain): (Vec<&str>, Vec<&str>) = variables
            .map(|(_, variable)| variable.as_str())
            .partition(|variable| variable.starts_with(BITNAMI_PREFIX));
        let mut warnings = Vec::new();
        if !bitnami.is_empty() && !plain.is_empty() {
            warnings.push(format!(
                "Odeon applies both Bitnami's variables ({}) and those of other images ({}); remove any that the \
                 previous image ignored",
                bitnami.join(", "),
                plain.join(", ")
            ));
        }
        // Confluent's and Apache's images need one of these. A file for wurstmeister's may have the first too.
        let suits_other_image = self.is_for_bitnami()
            || ["advertised.listeners", "process.roles"]
                .iter()
                .any(|key| self.settings.contains_key(*key));
        if suits_other_image && self.value("CREATE_TOPICS").is_some() {
            warnings.push(format!(
                "Odeon creates the topics of {}, which Apache's, Confluent's and Bitnami's images ignore; remove it \
                 if something else creates these topics",
                topics::VARIABLE
            ));
        }
        warnings
    }
}

#[cfg(test)]
mod tests {
    use crate::cli::start::environment::tests::environment;

    #[test]
    fn only_a_variable_that_another_image_may_have_ignored_gets_a_warning() {
        for (file, variable, count) in [
            ("KAFKA_PROCESS_ROLES=broker", "KAFKA_CREATE_TOPICS", 1),
            ("KAFKA_ADVERTISED_LISTENERS=A://a:1", "KAFKA_CREATE_TOPICS", 1),
            ("ALLOW_PLAINTEXT_LISTENER=yes", "KAFKA_CREATE_TOPICS", 1),
            ("KAFKA_ADVERTISED_HOST_NAME=a", "KAFKA_CREATE_TOPICS", 0),
            ("KAFKA_LISTENERS=A://:1", "KAFKA_CFG_NUM_PARTITIONS", 1),
            ("KAFKA_CFG_LISTENERS=A://:1", "KAFKA_LOG_RETENTION_MS", 1),
            ("KAFKA_CFG_LISTENERS=A://:1", "KAFKA_BROKER_ID", 0),
            ("KAFKA_CFG_LISTENERS=A://:1", "KAFKA_ODEON_CLUSTER_SECRET", 0),
        ] {
            let warnings = environment(&format!("{file}\n{variable}=1")).leftovers();
            assert_eq!(warnings.len(), count, "{file} {variable}");
            assert!(warnings.iter().all(|one| one.contains(variable)), "{warnings:?}");
        }
    }
}
