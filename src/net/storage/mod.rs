//! Everything that the server keeps on disk.

mod aof;
mod nodes_file;
mod spill;

pub(in crate::net) use aof::Aof;
pub use aof::AofError;
pub(in crate::net) use aof::Load;
pub(in crate::net) use aof::Purpose;
pub(in crate::net) use aof::References;
pub(in crate::net) use nodes_file::NodesFile;
pub use nodes_file::NodesFileError;
pub(in crate::net) use nodes_file::take_cluster_name;
pub(in crate::net) use spill::Spill;
