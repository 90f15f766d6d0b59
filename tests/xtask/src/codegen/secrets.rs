//! The fields that `Debug` must not show.

use std::fmt::Write as _;

/// Fields that are secret wherever they occur.
const FIELDS: [&str; 7] =
    ["auth_bytes", "hmac", "request_data", "salt", "salted_password", "server_key", "stored_key"];
/// The structs whose field `value` may hold a password that is set as a config.
const CONFIG_VALUES: [&str; 2] = ["AlterableConfig", "ConfigRecord"];

pub(super) fn is_secret(name: &str, field: &str) -> bool {
    FIELDS.contains(&field) || (field == "value" && CONFIG_VALUES.contains(&name))
}

/// Writes an implementation of `Debug` that hides the secret fields.
pub(super) fn emit_debug<'a>(out: &mut String, name: &str, fields: impl Iterator<Item = &'a str>) {
    let _ = writeln!(out, "impl std::fmt::Debug for {name} {{");
    out.push_str("fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {\n");
    let _ = writeln!(out, "f.debug_struct({name:?})");
    for field in fields {
        let _ = match is_secret(name, field) {
            true => writeln!(out, ".field({field:?}, &format_args!(\"[hidden]\"))"),
            false => writeln!(out, ".field({field:?}, &self.{field})"),
        };
    }
    out.push_str(".finish_non_exhaustive()\n}\n}\n\n");
}
