//! The fuzz targets of disque. They check that no input makes a module panic or break one of its invariants.
//!
//! Each target in [`targets`] is a function of bytes, which panics if an invariant does not hold. It runs in two
//! places:
//!
//! * under libFuzzer, as one small program per target in `fuzz_targets/`. `run SECONDS [TARGET …]` starts them.
//! * in `tests/fuzz_corpus` of the package, with every `cargo test`, on the inputs in `corpus/` and mutations of them.
//!
//! `corpus/TARGET.txt` is a small, curated set of inputs. A written seed has a descriptive name, and a minimized input
//! that the fuzzer found is named by its hash. All other inputs that a run finds stay below `target/`. `corpus.py`
//! describes the format.

pub mod targets;

/// Defines the entry points of a fuzz program: the target, and a mutator that chooses at random between libFuzzer's
/// mutations and ours.
#[macro_export]
macro_rules! fuzz {
    ($target:expr) => {
        libfuzzer_sys::fuzz_target!(|data: &[u8]| ($target.run)(data));

        libfuzzer_sys::fuzz_mutator!(|data: &mut [u8], size: usize, max_size: usize, seed: u32| {
            static WORDS: std::sync::LazyLock<Vec<Vec<u8>>> = std::sync::LazyLock::new($target.words);
            let mut rng = $crate::targets::Rng::new(u64::from(seed));
            if rng.below(2) == 0 {
                return libfuzzer_sys::fuzzer_mutate(data, size, max_size);
            }
            let mut mutated = data[..size].to_vec();
            $crate::targets::mutate(&mut mutated, max_size, &WORDS, &mut rng);
            data[..mutated.len()].copy_from_slice(&mutated);
            mutated.len()
        });
    };
}
