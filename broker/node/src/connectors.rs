//! The connectors that this crate's Cargo features add to every worker.

use odeon_connect::Plugin;

/// The plugins of the enabled features, after `own`, which take precedence over those of the same name.
pub fn with_bundled(own: Vec<Plugin>) -> Vec<Plugin> {
    let groups = [
        own,
        #[cfg(feature = "sql")]
        odeon_connect_cdc::plugins(),
        #[cfg(feature = "sql")]
        odeon_connect_mysql::plugins(),
        #[cfg(feature = "sql")]
        odeon_connect_copy::plugins(),
        #[cfg(feature = "sql")]
        odeon_connect_postgres::plugins(),
        #[cfg(feature = "sql")]
        odeon_connect_sql::plugins(),
        #[cfg(feature = "search")]
        odeon_connect_search::plugins(),
        #[cfg(feature = "s3")]
        odeon_connect_s3::plugins(),
        #[cfg(feature = "mqtt")]
        odeon_connect_mqtt::plugins(),
        #[cfg(feature = "http")]
        odeon_connect_http::plugins(),
    ];
    groups.into_iter().flatten().collect()
}
