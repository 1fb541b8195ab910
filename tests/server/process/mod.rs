//! The server process: startup, shutdown, logs and service managers.

pub mod health_check;
pub mod logs;
pub mod service_manager;
pub mod shutdown;
pub mod startup;
pub mod text_encodings;
