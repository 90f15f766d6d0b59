//! QuorumGuard: represents the Raft engine in the supervision tree.
//!
//! The engine is not an actor and cannot be restarted within a process: many actors hold its handle, and a new one
//! would have to read its log again. So the guard fails with the engine, and again after each restart, until `Ground`
//! escalates and the process exits with an error. Killing only the guard does not affect the engine.

use odeon_quorum::Quorum;

/// Waits until the engine is shut down.
///
/// # Errors
/// The engine has failed.
pub async fn run(quorum: Quorum) -> Result<(), String> {
    let mut failed = quorum.failed();
    match failed.wait_for(Option::is_some).await.as_deref() {
        Ok(Some(reason)) => Err(format!("the metadata quorum failed: {reason}")),
        _ => Ok(()),
    }
}
