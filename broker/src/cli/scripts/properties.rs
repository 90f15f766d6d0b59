//! Properties from a file and from `KEY=VALUE` flags. Each is removed when it is read, so the rest can be reported.

use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use odeon_model::config::ConfigMap;

use crate::cli::connection::read_properties;
use crate::cli::{Failure, output};
use crate::internal::providers;

/// It has no `Debug`, because it holds secrets.
pub(super) struct Properties(pub(super) ConfigMap);

impl Properties {
    /// Reads a file and pairs, which override the file, and resolves the references to their config providers.
    pub(super) fn load(file: Option<&Path>, pairs: &[String]) -> Result<Self, Failure> {
        let mut map = file.map(read_properties).transpose()?.unwrap_or_default();
        for pair in pairs {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            map.insert(key.to_owned(), value.to_owned());
        }
        let resolved = providers::resolve(&map).map_err(|error| Failure::new(error.to_string()))?;
        Ok(Self(resolved.properties))
    }

    /// Overrides a property with a flag, if that was given.
    pub(super) fn set(&mut self, key: &str, flag: Option<impl ToString>) {
        self.0.extend(flag.map(|value| (key.to_owned(), value.to_string())));
    }

    pub(super) fn text(&mut self, key: &str, default: &str) -> String {
        self.0.remove(key).unwrap_or_else(|| default.to_owned())
    }

    /// Takes a property. `parse` receives it trimmed and in lower case.
    pub(super) fn take_with<T>(
        &mut self,
        key: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Result<Option<T>, Failure> {
        let invalid = || Failure::new(format!("the value of {key} is invalid or not supported"));
        let value = self.0.remove(key);
        value.map(|value| parse(&value.trim().to_lowercase()).ok_or_else(invalid)).transpose()
    }

    pub(super) fn take<T: FromStr>(&mut self, key: &str, default: T) -> Result<T, Failure> {
        Ok(self.take_with(key, |text| text.parse().ok())?.unwrap_or(default))
    }

    pub(super) fn millis(&mut self, key: &str, default: Duration) -> Result<Duration, Failure> {
        let ms = self.take_with(key, |text| text.parse::<u32>().ok())?;
        Ok(ms.map_or(default, |ms| Duration::from_millis(ms.into())))
    }
}

pub(super) fn warn_ignored(keys: impl IntoIterator<Item = String>) {
    for key in keys {
        output::note(&format!("warning: ignoring the property {key:?}, which has no effect"));
    }
}
