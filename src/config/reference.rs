//! What `--help` and `--version` print.

use super::{Configuration, Setting};

/// What `--help` lists; the rest is in `disque.conf`.
const OFTEN_USED: &[Setting] = &[
    Setting::Port,
    Setting::Bind,
    Setting::RequirePass,
    Setting::Dir,
    Setting::AppendOnly,
    Setting::HttpPort,
    Setting::HttpPage,
    Setting::ClusterSeeds,
    Setting::LogFile,
    Setting::LogLevel,
    Setting::MaxMemory,
    Setting::MaxClients,
    Setting::ClusterNodeTimeout,
];

/// What `--version` prints.
pub(super) fn version() -> String {
    format!("Disque server v={} bits={}\n", env!("CARGO_PKG_VERSION"), usize::BITS)
}

/// What `--help` prints.
pub(super) fn help() -> String {
    let mut text = String::from(
        "Usage: disque-server [FILE | -] [--directive value ...] ...\n       \
         disque-server --check [FILE | -] [--directive value ...] ...\n       \
         disque-server -v | --version | -h | --help\n\n\
         Reads its configuration from FILE, or from standard input for '-'. Directives on the\n\
         command line override those in the file. With --check, it only reports whether a start\n\
         would accept the configuration, also while the node runs.\n\n\
         Common directives, with their defaults:\n\n",
    );
    for parameter in OFTEN_USED {
        let value = default_text(*parameter);
        text += &format!("  --{} {value}\n     {}\n", parameter.name(), parameter.doc()[0]);
    }
    text += "\nSee disque.conf for all directives.\n\n\
             Examples:\n  \
             disque-server                          (the defaults: port 7711 on all addresses)\n  \
             disque-server /etc/disque/disque.conf\n  \
             disque-server --appendonly yes --http-port 8711 --http-page yes\n  \
             disque-server --port 7712 --dir /var/lib/disque --bind 127.0.0.1 10.0.0.5\n";
    text
}

/// The default of `parameter`, as a file holds it.
pub(super) fn default_text(parameter: Setting) -> String {
    let value = Configuration::default().write(parameter).unwrap_or(b"\"\"".to_vec());
    String::from_utf8(value).expect("defaults are ASCII")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_fits_a_screen_and_shows_defaults() {
        assert!(help().lines().all(|line| line.chars().count() <= 110));
        for directive in ["--port 7711", "--appendonly yes", "--http-port 0", "--cluster-seeds \"\""] {
            assert!(help().lines().any(|line| line.trim() == directive), "{directive}");
        }
    }

    #[test]
    fn the_version_is_one_line() {
        assert_eq!(version().lines().count(), 1);
    }
}
