//! Changes who belongs to a cluster: invitations, grants, and nodes that join or leave.

pub mod enrolments;
pub mod grants;
pub mod growth;
pub mod invitation;
pub mod joining;
pub mod topology;
