//! `/admin/loggers`: the log levels of the process that this worker runs in (KIP-495).

use odeon_kernel::log_levels::{self, LoggerLevel, NOT_INSTALLED};
use serde_json::{Value as Json, json};

use super::{Outcome, Request, Response, ok};
use crate::rights::Rights;

fn to_json(logger: &LoggerLevel) -> Json {
    json!({"level": logger.level, "last_modified": logger.changed_at_ms})
}

/// Shows one logger, or all.
pub(super) fn get(caller: &Rights, name: Option<&str>) -> Outcome {
    caller.check_describe_cluster_configs()?;
    let loggers = log_levels::installed().map(|levels| levels.levels());
    let loggers = loggers.unwrap_or_default();
    let Some(name) = name else {
        let all = loggers.iter().map(|(name, one)| (name.clone(), to_json(one)));
        return ok(Json::Object(all.collect()));
    };
    match loggers.get(name) {
        Some(logger) => ok(to_json(logger)),
        None => Err(Response::error(404, format!("Logger {name} not found."))),
    }
}

/// Sets a level, and returns the loggers whose level has changed.
pub(super) fn put(caller: &Rights, name: &str, request: &Request) -> Outcome {
    caller.check_alter_cluster_configs()?;
    let levels = log_levels::installed().ok_or_else(|| Response::error(501, NOT_INSTALLED))?;
    if request.query("scope").any(|scope| !scope.eq_ignore_ascii_case("worker")) {
        let message = "Only scope=worker is supported; send the request to each worker";
        return Err(Response::error(400, message));
    }
    let body = request.parse_body()?;
    let level = body["level"].as_str();
    let level = level.ok_or_else(|| Response::error(400, "The body has no \"level\""))?;
    let before = levels.levels();
    let changed = levels.change(&[(name, Some(level))], false);
    changed.map_err(|message| Response::error(400, message))?;
    let mut after = levels.levels();
    after.retain(|logger, now| {
        logger == name || before.get(logger).is_none_or(|old| old.level != now.level)
    });
    ok(after.into_keys().collect())
}
