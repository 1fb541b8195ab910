//! See `targets/definitions.rs`.
#![no_main]

disque_fuzz::fuzz!(disque_fuzz::targets::SCHEDULE);
