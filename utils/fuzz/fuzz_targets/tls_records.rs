//! See `targets/tls_records.rs`.
#![no_main]

disque_fuzz::fuzz!(disque_fuzz::targets::TLS_RECORDS);
