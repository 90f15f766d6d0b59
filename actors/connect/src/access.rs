//! The directories and programs that connectors may use.

use std::collections::BTreeMap;
use std::path::PathBuf;

/// What the worker's configuration allows connectors to reach. The default allows nothing.
#[derive(Debug, Clone, Default)]
pub struct Access {
    file_dirs: Vec<PathBuf>,
    forbidden_dirs: Vec<PathBuf>,
    programs: BTreeMap<String, PathBuf>,
}

impl Access {
    /// Allows the files below `file_dirs`, except those below `forbidden_dirs`, and the named `programs`.
    /// This touches no file.
    pub fn new(
        file_dirs: Vec<PathBuf>,
        forbidden_dirs: Vec<PathBuf>,
        programs: BTreeMap<String, PathBuf>,
    ) -> Self {
        Self {
            file_dirs,
            forbidden_dirs,
            programs,
        }
    }
}
