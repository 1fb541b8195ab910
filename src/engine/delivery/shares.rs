//! Divides jobs among the queues of a fetch, or among the nodes that have them.

/// Divides `count` jobs among sources that have so many, as if one were taken from each in turn.
pub(super) fn divide(available: &mut [u32], count: u32) {
    let after = |turns: u32| available.iter().map(|jobs| u64::from(turns.min(*jobs))).sum::<u64>();
    // The number of complete turns, by bisection.
    let (mut turns, mut too_many) = (0, count.saturating_add(1));
    while turns + 1 < too_many {
        let middle = turns.midpoint(too_many);
        *(if after(middle) <= count.into() { &mut turns } else { &mut too_many }) = middle;
    }
    let mut left = u64::from(count) - after(turns);
    for jobs in available {
        let gets_more = *jobs > turns && left > 0;
        (*jobs, left) = (turns.min(*jobs) + u32::from(gets_more), left - u64::from(gets_more));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_are_divided_as_if_taken_one_from_each_source_in_turn() {
        let table: [(&[u32], u32, &[u32]); 7] = [
            (&[9], 4, &[4]),
            (&[9, 9], 5, &[3, 2]),
            (&[1, 9, 0], 4, &[1, 3, 0]),
            (&[2, 3], 50, &[2, 3]),
            (&[9, 9, 9], 1, &[1, 0, 0]),
            (&[u32::MAX, 10, u32::MAX], 100, &[45, 10, 45]),
            (&[], 3, &[]),
        ];
        for (available, count, expected) in table {
            let mut jobs = available.to_vec();
            divide(&mut jobs, count);
            assert_eq!(jobs, expected, "{count} of {available:?}");
        }
    }
}
