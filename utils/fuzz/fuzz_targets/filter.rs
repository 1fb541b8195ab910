//! See `targets/filter.rs`.
#![no_main]

disque_fuzz::fuzz!(disque_fuzz::targets::FILTER);
