//! Loads secrets from the environment and from files, and guards against leaking them through the process list or
//! core dumps.
//!
//! A secret file takes precedence over the environment, and the environment over the configuration. CONFIG REWRITE
//! writes neither of the first two.

use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;

use nix::sys::resource::{Resource, getrlimit, setrlimit};

use crate::acl::without_final_newline;
use crate::config::{Configuration, Setting, SettingSet};
use crate::net::process::os_text;
use crate::net::secret_path::shown_secret_path;
use crate::types::text::{self, TextError};

/// Each secret parameter, with its environment variable and a description of valid values.
const SECRETS: [(Setting, &str, &str); 2] = [
    (Setting::RequirePass, "DISQUE_REQUIREPASS", PASSWORD),
    (Setting::ClusterSecret, "DISQUE_CLUSTER_SECRET", "one or two secrets of 16 to 512 characters"),
];
const PASSWORD: &str = "a password of 1 to 512 bytes";

/// Loads the secrets from the environment and from `requirepass-file`, and disables core dumps unless they are
/// configured.
pub(in crate::net) fn take(config: &mut Configuration) -> Result<(), String> {
    if !config.core_dumps {
        forbid_core_dumps();
    }
    for (parameter, variable, expected) in SECRETS {
        if is_on_command_line(parameter) {
            tracing::warn!(
                parameter = parameter.name(),
                variable,
                "every user of this machine can read a secret on the command line"
            );
        }
        if std::env::var_os(variable)
            .is_some_and(|value| !set(config, parameter, without_final_newline(value.as_bytes())))
        {
            return Err(format!("{variable} must hold {expected}"));
        }
        if file_of(config, parameter).is_none() {
            check_expanded(config, parameter, variable)?;
        }
    }
    if config.requirepass.bytes().is_some_and(|password| std::str::from_utf8(password).is_err()) {
        tracing::warn!("requirepass is not UTF-8; clients may encode it differently");
    }
    read_password(config)
}

/// Returns the file that overrides a secret parameter.
fn file_of(config: &Configuration, parameter: Setting) -> Option<&PathBuf> {
    if parameter == Setting::RequirePass { &config.requirepass_file } else { &config.cluster_secret_file }
        .as_ref()
}

/// Refuses a secret such as `${PASSWORD}`, which anybody could guess.
fn check_expanded(config: &Configuration, parameter: Setting, variable: &str) -> Result<(), String> {
    if !config.names_variable(parameter) {
        return Ok(());
    }
    let name = parameter.name();
    Err(format!(
        "{name} names a variable, which the server does not expand. Put the secret itself into {variable}, or into \
         {name}-file, which takes any text"
    ))
}

/// Whether the server was started with this parameter as an option.
fn is_on_command_line(parameter: Setting) -> bool {
    let option = format!("--{}", parameter.name());
    std::env::args_os().any(|word| {
        word.to_string_lossy().split(['=', ' ']).next().is_some_and(|name| name.eq_ignore_ascii_case(&option))
    })
}

/// Sets a secret. Returns false if the value is invalid or empty: an empty value usually means that the secret was
/// not delivered, and must not leave the server open.
fn set(config: &mut Configuration, parameter: Setting, value: &[u8]) -> bool {
    !value.is_empty() && config.set(parameter.name().as_bytes(), value).is_ok()
}

/// Loads the password from `requirepass-file`, if that is set.
pub(in crate::net) fn read_password(config: &mut Configuration) -> Result<(), String> {
    let Some(given) = config.requirepass_file.clone() else { return Ok(()) };
    let path = config.path_of(&given);
    let why = match std::fs::read(&path).and_then(|bytes| Ok(password_in(&bytes)?)) {
        Ok(password) if set(config, Setting::RequirePass, &password) => {
            let is_odd = |character: char| character.is_control() || text::is_unusual_space(character);
            if std::str::from_utf8(&password)
                .map_or(true, |text| text.contains(is_odd) || text.starts_with(' '))
            {
                tracing::warn!(
                    path = %path.display(),
                    "the password in requirepass-file has several lines, a leading space, an invisible character or bytes \
                     that are not UTF-8; clients must send all of it"
                );
            }
            return Ok(());
        }
        Ok(_) => format!("must hold {PASSWORD}"),
        Err(error) => os_text(&error),
    };
    Err(format!("requirepass-file {}: {why}", shown_secret_path(&given, &path)))
}

/// Returns the content of a password file, without leading blank lines and trailing whitespace.
fn password_in(file: &[u8]) -> Result<Vec<u8>, TextError> {
    let decoded = text::decode(file)?;
    // In binary content, a CR is data and not a line ending.
    if std::str::from_utf8(&decoded).is_err() {
        return Ok(decoded.trim_ascii_end().to_vec());
    }
    let lines: Vec<&[u8]> = text::lines(&decoded).skip_while(|line| line.trim_ascii().is_empty()).collect();
    Ok(lines.join(&b'\n').trim_ascii_end().to_vec())
}

/// Checks the secrets that CONFIG SET has changed. One that a file holds cannot change, since the next SIGHUP or start would
/// undo that.
pub(in crate::net) fn check_change(config: &Configuration, changed: SettingSet) -> Result<(), String> {
    for (parameter, variable, _) in SECRETS.into_iter().filter(|(parameter, ..)| changed.contains(*parameter))
    {
        let name = parameter.name();
        if let Some(given) = file_of(config, parameter) {
            return Err(format!(
                "{name} is read from {name}-file {}; change that file and send SIGHUP",
                shown_secret_path(given, &config.path_of(given))
            ));
        }
        check_expanded(config, parameter, variable)?;
        if std::env::var_os(variable).is_some() {
            tracing::warn!("{variable} replaces the new {name} at the next start; change that variable too");
        }
    }
    Ok(())
}

fn forbid_core_dumps() {
    if let Err(error) =
        getrlimit(Resource::RLIMIT_CORE).and_then(|(_, hard)| setrlimit(Resource::RLIMIT_CORE, 0, hard))
    {
        tracing::debug!(%error, "cannot limit core dumps");
    }
    // Linux ignores the limit if dumps are piped to a program, so also exclude all memory from them. Other systems
    // lack this file.
    let _ = std::fs::write("/proc/self/coredump_filter", "0");
}
