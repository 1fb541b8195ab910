//! Checks that the source follows ARCHITECTURE.md: the directions of dependencies, the purity of the lower modules,
//! and the length of files and functions. The tests read the source as text, and do not use the library.

mod layers;
mod modules;
