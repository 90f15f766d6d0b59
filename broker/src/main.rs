//! The `odeon` binary.

use std::process::ExitCode;

mod allocator;

fn main() -> ExitCode {
    allocator::configure();
    odeon::cli::run()
}
