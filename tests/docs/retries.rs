//! The options that the manual recommends for outages do what it says.

use crate::pages;

#[test]
fn the_recommended_retries_outlast_an_hour() {
    for page in ["docs/tutorial.md", "docs/operations/production.md"] {
        let text = pages::read(page).replace('_', "");
        for (start, unit) in [("`maxattempts=", 1.0), ("`{ maxAttempts: ", 1000.0)] {
            let options = text.split(start).filter_map(|rest| rest.split('`').next());
            let options = options.skip(1).find(|options| options.contains("backoff")).expect(page);
            let numbers = options.split(|c: char| !c.is_ascii_digit()).filter_map(|word| word.parse().ok());
            let [attempts, first, longest]: [f64; 3] = Vec::from_iter(numbers).try_into().expect(options);
            // Jitter can shorten each delay by a tenth.
            let delays =
                (0..attempts as i32 - 1).map(|failure| 0.9 * longest.min(first * 2f64.powi(failure)));
            assert!(delays.sum::<f64>() / unit > 3600.0, "{page}: {options}");
        }
    }
}
