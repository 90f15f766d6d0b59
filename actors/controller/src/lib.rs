//! The lowest layers of `odeon-actors`, which exports them: shared types, settings and the ClusterController.

pub mod balancer_mode;
pub mod balancer_moves;
pub mod client_metrics;
pub mod controller;
pub mod goals;
pub mod impaired_disks;
pub mod internal_topics;
pub mod limits;
pub mod pattern;
pub mod producer_ids;
pub mod quota;
pub mod refusal;
pub mod restrictions;
pub mod schemas_topic;
pub mod settings;
pub mod shell;
mod table;
