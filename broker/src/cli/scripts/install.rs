//! `odeon install-scripts`: creates the links. It creates none if one would replace or hide another program.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

use clap::Args;
use serde_json::json;

use super::KAFKA_SCRIPTS;
use crate::cli::{Failure, output};

#[derive(Debug, Args)]
pub(in crate::cli) struct InstallArgs {
    /// The directory for the links. It is created if it is missing.
    directory: PathBuf,
    /// Print the names of the links as JSON.
    #[arg(long)]
    json: bool,
}

#[expect(clippy::disallowed_methods, reason = "the directory is the user's")]
pub(in crate::cli) fn run(args: &InstallArgs) -> Result<(), Failure> {
    let binary = env::current_exe()?.canonicalize()?;
    let failed = |error: io::Error| {
        Failure::new(format!("cannot write to {}: {error}", args.directory.display()))
    };
    fs::create_dir_all(&args.directory).map_err(failed)?;
    let directory = args.directory.canonicalize()?;
    let leads_to =
        |path: &Path, target: &Path| path.canonicalize().is_ok_and(|real| real == target);
    let names = KAFKA_SCRIPTS.map(|(name, _)| [name.to_owned(), format!("{name}.sh")]).concat();

    let path = env::var_os("PATH").unwrap_or_default();
    let hidden = env::split_paths(&path).skip_while(|entry| !leads_to(entry, &directory));
    for searched in hidden.chain([directory.clone()]) {
        let mut files = names.iter().map(|name| searched.join(name));
        if let Some(other) =
            files.find(|file| file.symlink_metadata().is_ok() && !leads_to(file, &binary))
        {
            let message =
                format!("created no links, because one would replace or hide {}", other.display());
            return Err(
                Failure::new(message).hint("Choose an empty directory that is not in PATH.")
            );
        }
    }
    for link in names.iter().map(|name| directory.join(name)) {
        if !leads_to(&link, &binary) {
            std::os::unix::fs::symlink(&binary, link).map_err(failed)?;
        }
    }
    let directory = directory.display().to_string();
    let text = format!("{directory} has {} links to {}", names.len(), binary.display());
    output::result(args.json, &json!({"directory": directory, "links": names}), &text)
}
