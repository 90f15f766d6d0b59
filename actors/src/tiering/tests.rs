//! Tests of the formats, the planner and the commit protocol. The actors are tested on whole clusters.

mod commit;
mod formats;
mod history;
mod peers;
mod plan;
