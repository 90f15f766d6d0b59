//! The templates and assets, which are part of the binary.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::LazyLock;

/// Pairs the name of each file in a directory of the crate with its content.
macro_rules! files {
    ($directory:literal: $($name:literal,)*) => {
        &[$(($name, include_str!(concat!("../../", $directory, "/", $name)))),*]
    };
}

pub(super) const TEMPLATES: &[(&str, &str)] = files! {
    "templates":
    "actors.html",
    "call_types.html",
    "calls.html",
    "connector/config.html",
    "connector/dead_letters.html",
    "connector/layout.html",
    "connector/status.html",
    "connectors.html",
    "document.html",
    "error.html",
    "group.html",
    "groups.html",
    "layout.html",
    "login.html",
    "node.html",
    "overview.html",
    "parts/charts.html",
    "parts/common.html",
    "parts/configs.html",
    "parts/connector_form.html",
    "parts/forms.html",
    "parts/groups.html",
    "parts/record_forms.html",
    "parts/records.html",
    "plugin.html",
    "plugins.html",
    "schema.html",
    "schemas.html",
    "security/acls.html",
    "security/explain.html",
    "security/layout.html",
    "security/users.html",
    "topic/configs.html",
    "topic/consumers.html",
    "topic/layout.html",
    "topic/partitions.html",
    "topic/records.html",
    "topics.html",
};

const ASSETS: &[(&str, &str)] = files! {
    "assets":
    "actions.js",
    "actors.css",
    "base.css",
    "components.css",
    "connector_form.js",
    "console.js",
    "dom.js",
    "export.js",
    "fields.js",
    "forms.js",
    "live.js",
    "logo.svg",
    "offset_reset.js",
    "record_form.js",
    "records.css",
    "records.js",
    "search.js",
    "theme.js",
};

/// A hash of the assets. It is part of their URLs, so browsers may cache them indefinitely.
pub(super) static VERSION: LazyLock<String> = LazyLock::new(|| {
    let mut hasher = DefaultHasher::new();
    ASSETS.hash(&mut hasher);
    format!("{:x}", hasher.finish())
});

fn find(files: &[(&str, &'static str)], name: &str) -> Option<&'static str> {
    files.iter().find(|file| file.0 == name).map(|file| file.1)
}

pub(super) fn template(name: &str) -> Option<&'static str> {
    find(TEMPLATES, name)
}

/// The media type and the content of an asset.
pub(super) fn asset(name: &str) -> Option<(&'static str, &'static str)> {
    let media_type = match name.rsplit_once('.')?.1 {
        "css" => "text/css; charset=utf-8",
        "js" => "text/javascript; charset=utf-8",
        "svg" => "image/svg+xml",
        _ => return None,
    };
    Some((media_type, find(ASSETS, name)?))
}
