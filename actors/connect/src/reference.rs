//! Plugins and their keys as Markdown, for the manual's reference pages.

#[cfg(test)]
mod page;

use std::fmt::Write;

use odeon_connect_data::ConfigKey;

use crate::plugin::{Plugin, PluginInfo, PluginKind};

/// A plugin that shares fewer keys with an earlier one repeats them.
const MIN_SHARED_KEYS: usize = 6;

/// Describes `described` as Markdown: a section for each plugin, with a table of its keys. A plugin that shares many
/// keys with an earlier one links to that section for them.
pub fn plugin_reference(described: &[Plugin]) -> String {
    let infos: Vec<_> = described.iter().map(PluginInfo::of).collect();
    let mut page = String::new();
    // Writing to a string cannot fail.
    let _ = plugins(&mut page, &infos.iter().collect::<Vec<_>>());
    page
}

fn section(page: &mut String, heading: &str, text: &str, keys: &[ConfigKey]) -> std::fmt::Result {
    write!(page, "\n{heading}\n\n{}\n", text.trim())?;
    if !keys.is_empty() {
        page.push_str("\n| Key | Values | Default | Description |\n|---|---|---|---|\n");
    }
    for key in keys {
        let default = match key.default.as_deref() {
            _ if key.required => "required".to_owned(),
            None | Some("") => String::new(),
            Some(default) => format!("`{default}`"),
        };
        let cells = [format!("`{}`", key.name), key.expected(), default, key.documentation.clone()];
        let cells = cells.map(|cell| cell.replace('|', "\\|").replace("\n\n", " "));
        writeln!(page, "| {} |", cells.join(" | "))?;
    }
    Ok(())
}

/// Removes the keys that the most similar of the `earlier` sections has too, and returns a paragraph that links to it.
fn link_shared_keys(keys: &mut Vec<ConfigKey>, earlier: &[(&str, &[ConfigKey])]) -> Option<String> {
    let &(name, theirs) = earlier
        .iter()
        .min_by_key(|(_, theirs)| keys.iter().filter(|key| !theirs.contains(key)).count())?;
    let shared: Vec<String> = keys
        .iter()
        .filter(|key| theirs.contains(key))
        .map(|key| format!("`{}`", key.name))
        .collect();
    if shared.len() < MIN_SHARED_KEYS {
        return None;
    }
    keys.retain(|key| !theirs.contains(key));
    let link = format!("[{name}](#{})", name.to_lowercase());
    Some(if shared.len() == theirs.len() {
        format!("\n\nIt has all keys of {link}.")
    } else {
        format!("\n\nIt has these keys of {link}: {}.", shared.join(", "))
    })
}

fn plugins(page: &mut String, infos: &[&PluginInfo]) -> std::fmt::Result {
    for (heading, kinds) in [
        ("Connectors", PluginKind::CONNECTORS),
        ("Converters", &[PluginKind::Converter]),
        ("Transforms", &[PluginKind::Transformation]),
        ("Predicates", &[PluginKind::Predicate]),
    ] {
        if infos.iter().any(|one| kinds.contains(&one.kind)) {
            write!(page, "\n## {heading}\n")?;
        }
        let mut earlier: Vec<(&str, &[ConfigKey])> = Vec::new();
        // The two forms of a transform have the same keys.
        for plugin in
            infos.iter().filter(|one| kinds.contains(&one.kind) && !one.class.ends_with("$Key"))
        {
            let name =
                plugin.class.rsplit('.').next().unwrap_or_default().trim_end_matches("$Value");
            let forms =
                if plugin.class.ends_with("$Value") { ", or `$Key` for the key" } else { "" };
            let mut keys = plugin.keys.clone();
            let shared = link_shared_keys(&mut keys, &earlier).unwrap_or_default();
            let text = format!("Class `{}`{forms}. {}{shared}", plugin.class, plugin.documentation);
            section(page, &format!("### {name}"), &text, &keys)?;
            earlier.push((name, plugin.keys.as_slice()));
        }
    }
    Ok(())
}
