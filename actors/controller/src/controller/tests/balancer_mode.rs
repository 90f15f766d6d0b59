//! The default of `odeon.balancer.mode`.

use odeon_model::config::{BrokerLayers, describe_broker};

use super::*;
use crate::balancer_mode::{SETTING, feature, first_record, in_force, with_default};
use crate::controller::recovered_image;

fn file(mode: Option<&str>) -> ConfigMap {
    ConfigMap::from_iter(mode.map(|mode| (SETTING.to_owned(), mode.to_owned())))
}

/// The mode of a node, which is also the one that it describes.
fn mode(image: &MetadataImage, in_file: Option<&str>) -> String {
    let statics = file(in_file);
    let layers = BrokerLayers::of_statics(&statics);
    let mut described = with_default(describe_broker(layers), image).into_iter();
    let described = described.find(|one| one.name == SETTING).unwrap().value.unwrap();
    assert_eq!(described, in_force(image, layers));
    described
}

#[test]
fn a_new_cluster_repairs_and_an_older_one_does_not_also_after_a_failover_or_a_recovery() {
    let new = Cluster::of(1).image;
    assert_eq!(
        new.config_map(&ConfigResource::topic("odeon:cluster-defaults"))["odeon.balancer.mode"],
        "repair"
    );
    let (mut old, mut removal) = (new.clone(), first_record());
    removal.value = None;
    old.apply(&removal.into());
    for (image, expected) in [(new, "repair"), (old, "off")] {
        let recovered = recovered_image(&image, "r", &Rng::from_seed(1)).unwrap();
        for mut image in [image, recovered] {
            for record in Decisions::activate(&ControllerSettings::new(Arc::default()), &image) {
                image.apply(&record);
            }
            assert_eq!(mode(&image, None), expected);
            assert_eq!(mode(&image, Some("balance")), "balance");
        }
    }
}

#[test]
fn the_lowest_mode_that_is_set_on_any_node_wins_over_the_default() {
    let mut cluster = Cluster::of(1);
    cluster.set(ConfigResource::broker(1), SETTING, "balance");
    assert_eq!(mode(&cluster.image, None), "balance");
    let mut request = registration(2, 2);
    request.features.extend(feature(&file(Some("off"))));
    cluster.decide(|d, draft, now| d.register_broker(draft, request, now)).unwrap();
    assert_eq!(mode(&cluster.image, None), "off");
}
