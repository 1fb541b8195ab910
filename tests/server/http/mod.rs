//! The HTTP port: commands, metrics, health checks and the dashboard's API.

pub mod arguments;
pub mod connections;
pub mod dashboard;
pub mod endpoints;
pub mod failed_jobs;
pub mod forms;
pub mod statistics;
