//! Admission: the one way by which jobs come into being, whoever asks for them.

pub(crate) mod add;
pub(crate) mod admit;
pub(crate) mod costs;
pub(crate) mod origin;
pub(crate) mod owned;
pub(crate) mod room;
mod routes;
pub(crate) mod targets;
pub(crate) mod unique;
