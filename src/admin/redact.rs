//! Redacts passwords and other secrets from command arguments.
//!
//! SLOWLOG, MONITOR and the logs all use these rules. Once an argument fails to parse, the rest are redacted too,
//! because a password may have been typed in the wrong position.

use crate::types::pem::is_key_text;

/// The placeholder that replaces a secret.
pub const REDACTED: &[u8] = b"(redacted)";

/// The arguments of `command` (its built-in name, whatever it was renamed to) with secrets replaced by
/// [`REDACTED`]. `args` begins with the command name as it was sent.
///
/// Redacts all arguments of AUTH, the rules of ACL SETUSER, the command of ACL DRYRUN, the user and password of HELLO's
/// AUTH option, and everything after `requirepass` or `cluster-secret` in CONFIG SET. The path of a file of secrets is
/// redacted too, since the file's contents may have been given instead.
pub fn redacted<'a, I>(command: &str, args: I) -> impl ExactSizeIterator<Item = &'a [u8]> + use<'a, I>
where
    I: ExactSizeIterator<Item = &'a [u8]>,
{
    let after_name = match command.to_ascii_lowercase().as_str() {
        "auth" => Next::Secrets,
        "hello" => Next::HelloVersion,
        "config" => Next::ConfigWord,
        "acl" => Next::AclWord,
        _ => Next::Open,
    };
    // `None` until the command name has passed, which is always shown.
    let mut next = None;
    args.map(move |arg| {
        let (visible, then) = next.map_or((true, after_name), |expected| classify(expected, arg));
        next = Some(then);
        if visible { arg } else { REDACTED }
    })
}

/// Returns whether this parameter's value is secret. Parts of the name are enough, since it may be
/// misspelled.
fn names_secret(parameter: &[u8]) -> bool {
    let name = String::from_utf8_lossy(parameter).to_ascii_lowercase();
    name.contains("pass") || name.contains("secret")
}

/// The parameters that name a file of secrets.
const SECRET_FILES: [&[u8]; 4] = [b"tls-key-file", b"requirepass-file", b"cluster-secret-file", b"aclfile"];

/// The subcommands of ACL whose arguments may be shown. Any other may be a misspelled SETUSER.
const OPEN_ACL_WORDS: [&[u8]; 5] = [b"getuser", b"deluser", b"cat", b"log", b"genpass"];

fn is_among(arg: &[u8], words: &[&[u8]]) -> bool {
    words.iter().any(|word| arg.eq_ignore_ascii_case(word))
}

/// The parser state: which argument is expected next.
#[derive(Clone, Copy)]
enum Next {
    /// All remaining arguments may be shown.
    Open,
    /// All remaining arguments are redacted.
    Secrets,
    HelloVersion,
    HelloOption,
    HelloName,
    HelloUser,
    HelloPassword,
    /// The subcommand of CONFIG.
    ConfigWord,
    /// A parameter name or value of CONFIG SET.
    ConfigSetWord,
    /// The value of a parameter that names a file of secrets.
    SecretPath,
    /// The subcommand of ACL.
    AclWord,
    /// The user name of ACL SETUSER or DRYRUN.
    AclUser,
}

/// Returns whether `arg` may be shown in the state `expected`, and the next state.
fn classify(expected: Next, arg: &[u8]) -> (bool, Next) {
    match expected {
        Next::Open => (true, Next::Open),
        Next::Secrets => (false, Next::Secrets),
        Next::ConfigWord | Next::ConfigSetWord | Next::SecretPath if is_key_text(arg) => {
            (false, Next::Secrets)
        }
        // A client has sent several arguments as one.
        Next::ConfigWord | Next::AclWord if arg.contains(&b' ') => (false, Next::Secrets),
        Next::HelloVersion if arg.iter().all(u8::is_ascii_digit) => (true, Next::HelloOption),
        Next::HelloOption if arg.eq_ignore_ascii_case(b"auth") => (true, Next::HelloUser),
        Next::HelloOption if arg.eq_ignore_ascii_case(b"setname") => (true, Next::HelloName),
        Next::HelloVersion | Next::HelloOption => (false, Next::Secrets),
        Next::HelloName => (true, Next::HelloOption),
        Next::HelloUser => (false, Next::HelloPassword),
        Next::HelloPassword => (false, Next::HelloOption),
        Next::AclWord if arg.eq_ignore_ascii_case(b"setuser") => (true, Next::AclUser),
        Next::AclWord if arg.eq_ignore_ascii_case(b"dryrun") => (true, Next::AclUser),
        Next::AclWord if is_among(arg, &OPEN_ACL_WORDS) => (true, Next::Open),
        Next::AclUser => (true, Next::Secrets),
        Next::ConfigWord if arg.eq_ignore_ascii_case(b"set") => (true, Next::ConfigSetWord),
        Next::ConfigWord if arg.eq_ignore_ascii_case(b"get") => (true, Next::Open),
        Next::AclWord | Next::ConfigWord => (true, Next::Secrets),
        Next::ConfigSetWord if is_among(arg, &SECRET_FILES) => (true, Next::SecretPath),
        Next::SecretPath => (false, Next::ConfigSetWord),
        Next::ConfigSetWord if names_secret(arg) => (true, Next::Secrets),
        Next::ConfigSetWord => (true, Next::ConfigSetWord),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(command: &str, sent: &str) -> String {
        let args: Vec<&[u8]> = sent.split(' ').map(str::as_bytes).collect();
        let shown = redacted(command, args.into_iter());
        let words: Vec<_> = shown.map(|arg| String::from_utf8(arg.to_vec()).unwrap()).collect();
        words.join(" ").replace("(redacted)", "*")
    }

    #[test]
    fn passwords_are_hidden_and_nothing_else_is() {
        for (command, sent, expected) in [
            ("auth", "AUTH pw", "AUTH *"),
            ("auth", "AUTH default pw", "AUTH * *"),
            ("auth", "renamed pw more", "renamed * *"),
            ("hello", "HELLO", "HELLO"),
            ("hello", "HELLO 3", "HELLO 3"),
            ("hello", "hello 3 auth u pw setname n", "hello 3 auth * * setname n"),
            ("hello", "HELLO 2 SETNAME auth AUTH u pw", "HELLO 2 SETNAME auth AUTH * *"),
            ("config", "CONFIG SET requirepass pw", "CONFIG SET requirepass *"),
            ("config", "config set loglevel debug RequirePass pw", "config set loglevel debug RequirePass *"),
            ("config", "CONFIG SET cluster-secret s hz 5", "CONFIG SET cluster-secret * * *"),
            (
                "config",
                "CONFIG SET tls-key-file k tls-cert-file c",
                "CONFIG SET tls-key-file * tls-cert-file c",
            ),
            ("config", "CONFIG SET maxmemory 1gb", "CONFIG SET maxmemory 1gb"),
            ("config", "CONFIG GET requirepass", "CONFIG GET requirepass"),
            ("config", "CONFIG GET set requirepass x", "CONFIG GET set requirepass x"),
            ("acl", "ACL SETUSER ann on >pw ~q", "ACL SETUSER ann * * *"),
            ("acl", "ACL DRYRUN ann AUTH pw", "ACL DRYRUN ann * *"),
            ("acl", "ACL GETUSER ann", "ACL GETUSER ann"),
            ("addjob", "ADDJOB auth pw 0", "ADDJOB auth pw 0"),
        ] {
            assert_eq!(shown(command, sent), expected);
        }
    }

    #[test]
    fn arguments_after_a_syntax_error_are_hidden() {
        for (command, sent, expected) in [
            ("hello", "HELLO AUTH u pw", "HELLO * * *"),
            ("hello", "HELLO 3 SETNAME AUTH u pw", "HELLO 3 SETNAME AUTH * *"),
            ("hello", "HELLO 3 AUTH pw", "HELLO 3 AUTH *"),
            ("hello", "HELLO 3 AUTH u pw pw", "HELLO 3 AUTH * * *"),
            ("config", "CONFIG SET requirepass my pass word", "CONFIG SET requirepass * * *"),
            ("config", "CONFIG SET requirpass pw", "CONFIG SET requirpass *"),
            ("config", "CONFIG SET loglevel requirepass pw", "CONFIG SET loglevel requirepass *"),
        ] {
            assert_eq!(shown(command, sent), expected);
        }
    }
}
