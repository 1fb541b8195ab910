//! Parses the command line of `disque-check-aof`. The usage `[--fix] <file>` and its error messages match the program
//! of RC1.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use super::backup::Locations;
use super::restore::Changes;
use crate::aof::Names;

/// The parsed command line.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Options {
    pub(super) action: Action,
    /// The file or `appendfilename` to read. For `--restore`, the target directory.
    pub(super) file: PathBuf,
    pub(super) fix: bool,
    pub(super) json: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Action {
    Verify,
    Backup { output: PathBuf, locations: Locations },
    VerifyBackups(Vec<PathBuf>),
    Restore { backup: PathBuf, changes: Changes },
    ToRc1 { output: PathBuf },
    FromRc1 { output: PathBuf },
    Help(String),
}

const HELP: &str = "\
disque-check-aof: verifies, repairs and converts append-only files; makes and restores backups.

  disque-check-aof [--fix] [--json] FILE    verify and summarize; --fix repairs after confirmation
  disque-check-aof --to-rc1 OUT FILE        convert to the format of Disque 1.0-rc1
  disque-check-aof --from-rc1 NAME FILE     convert from that format

  disque-check-aof --backup DIR --config CONF
  disque-check-aof --backup DIR FILE [--nodes NODES] [--aclfile USERS]
      back up a node, even while it runs; NODES is nodes.conf beside FILE by default
  disque-check-aof --verify DIR...
      verify backups; several must cover exactly one cluster
  disque-check-aof --restore DIR TARGET [--separate CLUSTER] [--extend-ttl]
      make a data directory from a backup; --separate isolates it from the original cluster,
      and --extend-ttl gives each job the time to live that it had left at the backup

FILE is one file (disque.aof.3.log), or an appendfilename (disque.aof) for all its files.
NAME is an appendfilename that no running server uses.

Exit status: 0 valid or repaired, 1 damaged, incomplete or unreadable.";

/// Parses the arguments. An error is the text to print.
pub(super) fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<Options, String> {
    let mut arguments = arguments.into_iter();
    let program = arguments.next().map(|name| PathBuf::from(name).display().to_string());
    let program = program.unwrap_or_else(|| "disque-check-aof".to_owned());
    let mut options = Options { action: Action::Verify, file: PathBuf::new(), fix: false, json: false };
    let mut files = Vec::new();
    let (mut argument_count, mut locations, mut changes) = (0, Locations::default(), Changes::default());
    while let Some(argument) = arguments.next() {
        argument_count += 1;
        let mut next_path = || arguments.next().map(PathBuf::from).ok_or(usage(&program));
        match argument.to_str() {
            Some("--fix") => options.fix = true,
            Some("--json") => options.json = true,
            Some("--backup") => {
                options.action = Action::Backup { output: next_path()?, locations: Locations::default() }
            }
            Some("--config") => locations.config = Some(next_path()?),
            Some("--nodes") => locations.nodes = Some(next_path()?),
            Some("--aclfile") => locations.acl = Some(next_path()?),
            Some("--verify") => options.action = Action::VerifyBackups(Vec::new()),
            Some("--restore") => {
                options.action = Action::Restore { backup: next_path()?, changes: Changes::default() }
            }
            Some("--separate") => changes.separate = Some(cluster_name(&next_path()?)?),
            Some("--extend-ttl") => changes.extends_ttl = true,
            Some("--to-rc1") => options.action = Action::ToRc1 { output: next_path()? },
            Some("--from-rc1") => options.action = Action::FromRc1 { output: next_path()? },
            Some("--help" | "-h") => options.action = Action::Help(HELP.to_owned()),
            Some("--version" | "-V") => {
                options.action = Action::Help(format!("disque-check-aof {}", env!("CARGO_PKG_VERSION")));
            }
            Some(unknown) if unknown.starts_with("--") => return Err(format!("Invalid argument: {unknown}")),
            _ => files.push(PathBuf::from(argument)),
        }
    }
    let has_locations = locations != Locations::default();
    // Moves the collected options into their action, and refuses those that belong to another action.
    let needs_file = match &mut options.action {
        Action::Help(_) => return Ok(options),
        Action::Backup { locations: known, .. } if changes == Changes::default() => {
            *known = Locations { aof: files.first().cloned(), ..locations };
            known.config.is_none() || !files.is_empty()
        }
        Action::Restore { changes: known, .. } if !has_locations => {
            *known = changes;
            true
        }
        _ if has_locations => return Err("--config, --nodes and --aclfile go with --backup".to_owned()),
        _ if changes.separate.is_some() => return Err("--separate goes with --restore".to_owned()),
        _ if changes.extends_ttl => return Err("--extend-ttl goes with --restore".to_owned()),
        Action::VerifyBackups(dirs) => {
            *dirs = std::mem::take(&mut files);
            dirs.is_empty()
        }
        _ => true,
    };
    match <[PathBuf; 1]>::try_from(files) {
        _ if !needs_file => {}
        Ok([file]) => options.file = file,
        // As in RC1, the first of exactly two arguments must be `--fix`.
        Err(files) if argument_count == 2 && files.len() == 2 => {
            return Err(format!("Invalid argument: {}", files[0].display()));
        }
        Err(files) if files.len() > 1 => return Err("Invalid arguments".to_owned()),
        Err(_) if options.action == Action::Verify => return Err(usage(&program)),
        Err(_) => return Err(HELP.to_owned()),
    }
    check_flags(&options).map(|()| options)
}

/// Refuses `--fix` and `--json` with an action that has no use for them.
fn check_flags(options: &Options) -> Result<(), String> {
    let has_no_json = matches!(options.action, Action::VerifyBackups(_) | Action::Restore { .. });
    if (options.fix && options.action != Action::Verify) || (options.json && has_no_json) {
        return Err("Invalid arguments".to_owned());
    }
    Ok(())
}

fn cluster_name(word: &Path) -> Result<String, String> {
    let is_name = |name: &&str| {
        name.starts_with(char::is_alphanumeric)
            && name.chars().all(|letter| letter.is_alphanumeric() || "-_.".contains(letter))
    };
    let name = word
        .to_str()
        .filter(is_name)
        .ok_or("--separate takes a name of letters, digits, '-', '_' and '.'")?;
    Ok(name.to_owned())
}

fn usage(program: &str) -> String {
    format!("Usage: {program} [--fix] <file.aof>")
}

/// Returns whether `path` is an RC1 file: it exists, and is empty or begins with neither this server's magic
/// nor zeros. A base or log with a destroyed header is not one, because that repair would empty it.
pub(super) fn is_rc1(path: &Path) -> io::Result<bool> {
    let Ok(file) = File::open(path) else { return Ok(false) };
    let mut magic = Vec::new();
    file.take(5).read_to_end(&mut magic)?;
    let is_ours = magic == b"DQAOF" || magic.iter().all(|byte| *byte == 0);
    let has_our_name = Names::kind_and_number(&super::files::split(path).1).is_some();
    let is_damaged =
        has_our_name && (!magic.starts_with(b"*") || super::files::recovered_header(path)?.is_some());
    Ok(magic.is_empty() || !(is_ours || is_damaged))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(words: &str) -> Result<Options, String> {
        super::parse(words.split(' ').map(OsString::from))
    }

    #[test]
    fn usage_errors_have_the_same_text_as_in_rc1() {
        for (words, text) in [
            ("check", "Usage: check [--fix] <file.aof>"),
            ("check --fix", "Usage: check [--fix] <file.aof>"),
            ("check a b", "Invalid argument: a"),
            ("check --fox a", "Invalid argument: --fox"),
            ("check --fix a b", "Invalid arguments"),
            ("check a b c", "Invalid arguments"),
        ] {
            assert_eq!(parse(words), Err(text.to_owned()), "{words}");
        }
    }

    #[test]
    fn options_may_come_in_any_position() {
        let verify = |fix, json| Options { action: Action::Verify, file: "f".into(), fix, json };
        assert_eq!(parse("check f"), Ok(verify(false, false)));
        assert_eq!(parse("check --fix f"), Ok(verify(true, false)));
        assert_eq!(parse("check f --json --fix"), Ok(verify(true, true)));
        let convert = parse("check f --to-rc1 out").expect("it is understood");
        assert_eq!(convert.action, Action::ToRc1 { output: "out".into() });
        assert!(matches!(parse("check --help").expect("it is understood").action, Action::Help(_)));
    }
}
