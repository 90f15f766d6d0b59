//! The reference of the connectors that the Cargo features add.

use super::page;

#[test]
fn the_connector_reference_is_current() {
    let plugins = crate::internal::with_bundled(Vec::new());
    let reference = odeon_connect::plugin_reference(&plugins).trim().to_owned() + "\n";
    page::assert_current("docs/connect/connector-reference.md", &[("plugins", reference)]);
}
