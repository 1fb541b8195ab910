//! See `targets/time_text.rs`.
#![no_main]

disque_fuzz::fuzz!(disque_fuzz::targets::DURATION);
