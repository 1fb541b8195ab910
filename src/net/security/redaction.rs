//! Hides the values that CONFIG SET gives to unknown parameters: `masterauth`, or a misspelled `requirepass`.
//!
//! `admin::redacted` hides the secrets of known parameters, but cannot tell which ones exist.

use crate::admin::REDACTED;
use crate::command::{CommandSpec, Runs, ShellCommand};
use crate::config::Setting;
use crate::types::{Args, Span};

/// Calls `show` with the arguments that MONITOR, SLOWLOG and the audit log get.
#[inline]
pub(in crate::net) fn with_shown_args<T>(
    spec: &CommandSpec,
    args: &Args<'_>,
    show: impl FnOnce(&Args<'_>) -> T,
) -> T {
    let is_config = matches!(spec.runs, Runs::InShell(ShellCommand::Config));
    let Some(mut words) = is_config.then(|| without_unknown_values(args)).flatten() else {
        return show(args);
    };
    // `Span::Large(n)` stands for `words[n]`.
    let spans: Vec<Span> = (0..words.len() as u32).map(Span::Large).collect();
    show(&Args::new(&spans, &[], &mut words))
}

/// Returns the arguments of a CONFIG SET, redacted from the first unknown parameter on. Returns `None` if all
/// parameters are known.
#[cold]
fn without_unknown_values(args: &Args<'_>) -> Option<Vec<Vec<u8>>> {
    args.get(1).filter(|word| word.eq_ignore_ascii_case(b"set"))?;
    let is_known =
        |name: &[u8]| Setting::ALL.iter().any(|known| name.eq_ignore_ascii_case(known.name().as_bytes()));
    let unknown = (2..args.len()).step_by(2).find(|at| !is_known(args.at(*at)))?;
    // Show the unknown word only if it looks like a name and a value follows. Otherwise it may itself hold
    // the secret, as `requirepass=secret` does.
    let is_name = unknown + 1 < args.len()
        && args.at(unknown).iter().all(|byte| byte.is_ascii_alphabetic() || b"-_".contains(byte));
    let shown = unknown + usize::from(is_name);
    Some(
        args.iter().enumerate().map(|(at, word)| if at < shown { word } else { REDACTED }.to_vec()).collect(),
    )
}
