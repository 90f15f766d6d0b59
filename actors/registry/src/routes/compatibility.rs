//! Chooses the versions and the directions that a compatibility level compares.

use serde_json::json;

use super::read::version_number;
use super::register::Candidate;
use super::settings::{LEVEL, LEVELS};
use super::{Call, reject};
use crate::message::{Result, Right};
use crate::record::{Kind, Version};

impl Call<'_> {
    /// Why the candidate cannot follow `only`, or else its subject's versions. Stops at the first that conflicts.
    pub(super) fn incompatibilities(
        &self,
        candidate: &Candidate,
        only: Option<&Version>,
    ) -> Result<Vec<String>> {
        let (subject, new) = (&candidate.new.subject, &candidate.parsed);
        let config = self.effective(Kind::Config, subject);
        let Some(level) = LEVELS.iter().find(|level| config[LEVEL] == **level) else {
            return reject(
                42203,
                format!("Invalid compatibility level {} in the stored config", config[LEVEL]),
            );
        };
        let versions =
            only.map_or_else(|| self.state.live(subject).rev().collect(), |one| vec![one]);
        let count =
            if level.ends_with("TRANSITIVE") { usize::MAX } else { usize::from(*level != "NONE") };
        let mut problems = Vec::new();
        for version in versions.into_iter().take(count) {
            let (old, number) = (&self.parse_stored(version)?, version.version);
            for (except, reader, writer, summary) in [
                ("FORWARD", new, old, format!("the new schema cannot read version {number}")),
                ("BACKWARD", old, new, format!("version {number} cannot read the new schema")),
            ] {
                if !level.starts_with(except) {
                    let found =
                        reader.incompatibilities(writer).or_else(|error| reject(42201, error))?;
                    problems.extend(
                        found.iter().map(|problem| format!("{summary} ({level}): {problem}")),
                    );
                }
            }
            if !problems.is_empty() {
                break;
            }
        }
        Ok(problems)
    }

    pub(super) fn test_compatibility(&self, subject: &str, version: Option<&str>) -> Result {
        self.require(Right::Describe, subject)?;
        let only = match version.map(version_number).transpose()? {
            None => None,
            Some(None) => self.state.live(subject).next_back(),
            Some(Some(number)) => {
                let missing = |_| reject(40402, format!("Version {number} not found."));
                Some(self.version(subject, Some(number), false).or_else(missing)?)
            }
        };
        self.check_config(subject)?;
        let candidate = self.candidate(subject)?;
        self.validate(&candidate.new)?;
        let problems = self.incompatibilities(&candidate, only)?;
        let mut value = json!({"is_compatible": problems.is_empty()});
        if self.flag("verbose") {
            value["messages"] = problems.into();
        }
        Ok(value.into())
    }
}
