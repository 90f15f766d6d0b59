//! The problems that a task reports, and their remedies as printed.

use std::process::Command;

use serde_json::Value;

use super::{Odeon, run, wait_for};

/// The statements and commands that a message has in backquotes.
pub(crate) fn printed_commands(message: &str) -> Vec<&str> {
    let commands = Vec::from_iter(message.split('`').skip(1).step_by(2));
    assert!(!commands.is_empty(), "no command in {message:?}");
    commands
}

/// The settings that a message has in the form `dotted.key=value`.
pub(crate) fn printed_settings(message: &str) -> Value {
    let words = message.split_whitespace().map(|word| word.trim_matches(['.', ',', '(', ')']));
    let pairs = Vec::from_iter(
        words.filter_map(|word| word.split_once('=')).filter(|(key, _)| key.contains('.')),
    );
    assert!(!pairs.is_empty(), "no setting in {message:?}");
    pairs.into_iter().collect()
}

impl Odeon {
    pub(crate) async fn task_problems(&self, name: &str) -> Vec<String> {
        serde_json::from_value(self.describe(name).await["tasks"][0]["problems"].take())
            .unwrap_or_default()
    }

    /// Waits for a problem that contains `part`, and returns it.
    pub(crate) async fn wait_reported(&self, name: &str, part: &str) -> String {
        wait_for(&format!("the problem {part:?}"), async || {
            let mut problems = self.task_problems(name).await.into_iter();
            match problems.find(|problem| problem.contains(part)) {
                Some(problem) => Ok(problem),
                None => Err(self.status(name).await.to_string()),
            }
        })
        .await
    }

    /// Waits until no problem contains `part`.
    pub(crate) async fn wait_unreported(&self, name: &str, part: &str) {
        wait_for(&format!("the end of the problem {part:?}"), async || {
            let problems = self.task_problems(name).await;
            (!problems.iter().any(|problem| problem.contains(part))).then_some(()).ok_or(problems)
        })
        .await;
    }

    /// Whether a capture source has committed that a topic may lack changes. Its status shows that only later.
    pub(crate) async fn has_stored_report(&self, name: &str) -> bool {
        let offsets = self.offsets(name).await;
        offsets
            .iter()
            .any(|one| one["offset"]["incomplete"].as_str().is_some_and(|list| list != "[]"))
    }

    /// Waits for a line of the log that contains `part`, and returns it.
    pub(crate) async fn wait_logged(&self, part: &str) -> String {
        wait_for(part, async || {
            self.log().lines().find(|line| line.contains(part)).map(str::to_owned).ok_or(())
        })
        .await
    }

    /// Runs the `odeon connector` commands of a message in a shell.
    pub(crate) async fn run_printed(&self, message: &str) {
        let commands = printed_commands(message).join(" && ");
        let mut shell = Command::new("sh");
        shell.args([
            "-c",
            &format!(r#"odeon() {{ "$0" "$@" --url {}; }}; {commands}"#, self.urls[0]),
            &Self::binary(),
        ]);
        tokio::task::spawn_blocking(move || run(&mut shell)).await.unwrap();
    }
}
