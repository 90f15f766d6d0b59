//! Reports the configs without effect that are set at run time, and rejects those about security.

use odeon_metadata::{ConfigResource, ConfigResourceType, MetadataImage};
use odeon_model::ErrorCode;
use odeon_model::config::{
    BrokerLayers, ConfigMap, IgnoredSetting, SecurityInUse, SecurityProtocol, find_group,
    find_topic, review_dynamic_broker, review_setting,
};

use super::Decisions;
use crate::controller::message::Refusal;

impl Decisions {
    /// Checks the keys that differ between `existing` and `proposed`, so that a value that is already stored never
    /// blocks another change.
    pub(super) fn review_configs(
        &self,
        image: &MetadataImage,
        resource: &ConfigResource,
        existing: &ConfigMap,
        proposed: &ConfigMap,
    ) -> Result<(), Refusal> {
        let mut changed = proposed.clone();
        changed.retain(|key, text| existing.get(key) != Some(text));
        let each = |find: fn(&str) -> _| -> Vec<IgnoredSetting> {
            let changed = changed.iter();
            changed.filter_map(|(key, text)| review_setting(find(key)?, text)).collect()
        };
        let ignored = match resource.kind {
            ConfigResourceType::Topic => each(find_topic),
            ConfigResourceType::Group => each(find_group),
            ConfigResourceType::Broker => review_dynamic_broker(&changed, &self.security(image)),
            _ => Vec::new(),
        };
        if let Some(rejected) = ignored.iter().find(|setting| setting.is_rejected) {
            let message = format!("This config would not be honoured: {rejected}");
            return Err(Refusal::new(ErrorCode::InvalidRequest, message));
        }
        if !ignored.is_empty() {
            let settings: Vec<_> = ignored.iter().map(ToString::to_string).collect();
            tracing::warn!(
                kind = ?resource.kind,
                name = &*resource.name,
                "a request sets configs that have no effect: {}",
                settings.join("; ")
            );
        }
        Ok(())
    }

    /// The security features of this controller, with the listeners of all brokers.
    fn security(&self, image: &MetadataImage) -> SecurityInUse {
        let mut security = SecurityInUse::of(BrokerLayers::of_statics(&self.settings.properties));
        for endpoint in image.brokers().flat_map(|broker| &broker.endpoints) {
            let mut protocols = SecurityProtocol::ALL.into_iter();
            if let Some(protocol) = protocols.find(|one| one.code() == endpoint.security_protocol) {
                security.add_listener(&endpoint.name, protocol);
            }
        }
        security
    }
}
