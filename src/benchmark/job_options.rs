//! Expands `--job-options`: extra ADDJOB arguments, in which `#` stands for the job's number and `#N` for that
//! number modulo N.

use std::sync::atomic::{AtomicU64, Ordering};

/// An argument's text and, if the job's number is appended to it, the modulus for that number.
type Word = (String, Option<u64>);

/// The words of `--job-options`.
#[derive(Debug, Default)]
pub(super) struct JobOptions {
    words: Vec<Word>,
    /// The number of the next job.
    jobs: AtomicU64,
}

impl JobOptions {
    pub(super) fn parse(text: &str) -> Result<JobOptions, String> {
        let word = |word: &str| match word.split_once('#') {
            None => Ok((word.to_string(), None)),
            // A bare `#` has no modulus, and `u64::MAX` leaves the number unchanged.
            Some((head, "")) => Ok((head.to_string(), Some(u64::MAX))),
            Some((head, modulus)) => match modulus.parse() {
                Ok(modulus @ 1..) => Ok((head.to_string(), Some(modulus))),
                _ => Err(format!("in '{word}', only a number above 0 may follow #")),
            },
        };
        Ok(JobOptions {
            words: text.split_whitespace().map(word).collect::<Result<_, _>>()?,
            ..JobOptions::default()
        })
    }

    pub(super) fn len(&self) -> usize {
        self.words.len()
    }

    /// Calls `emit` with each argument for the next job.
    pub(super) fn next_job(&self, mut emit: impl FnMut(&[u8])) {
        if self.words.is_empty() {
            return;
        }
        let job = self.jobs.fetch_add(1, Ordering::Relaxed);
        for (head, modulus) in &self.words {
            match modulus {
                Some(modulus) => emit(format!("{head}{}", job % modulus).as_bytes()),
                None => emit(head.as_bytes()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_job_gets_its_number() {
        let (options, mut words) = (JobOptions::parse(" PRIORITY #2  DEDUP k#").unwrap(), Vec::new());
        (0..3).for_each(|_| options.next_job(|word| words.push(String::from_utf8_lossy(word).into_owned())));
        assert_eq!(words.join(" "), "PRIORITY 0 DEDUP k0 PRIORITY 1 DEDUP k1 PRIORITY 0 DEDUP k2");
        assert!(["a#0", "#x", "##"].iter().all(|text| JobOptions::parse(text).is_err()));
    }
}
