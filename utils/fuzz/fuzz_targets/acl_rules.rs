//! See `targets/acl_rules.rs`.
#![no_main]

disque_fuzz::fuzz!(disque_fuzz::targets::ACL_RULES);
