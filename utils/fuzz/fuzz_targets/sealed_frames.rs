//! See `targets/sealed_frames.rs`.
#![no_main]

disque_fuzz::fuzz!(disque_fuzz::targets::SEALED_FRAMES);
