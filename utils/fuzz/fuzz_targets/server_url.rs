//! See `targets/server_url.rs`.
#![no_main]

disque_fuzz::fuzz!(disque_fuzz::targets::SERVER_URL);
