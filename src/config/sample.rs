//! The sample `disque.conf`, printed from the table of parameters.

use super::reference::default_text;
use super::table::Group;
use super::{Change, Configuration, Setting};

/// The text of `disque.conf`: every parameter with its explanation and its default.
///
/// Prose begins with `# `; a directive that is better left out than set to its default begins with `#` alone.
pub fn sample() -> String {
    let mut text = String::from(SAMPLE_HEAD);
    for section in Setting::GROUPS {
        text += &sample_section(section);
    }
    text += SAMPLE_TAIL;
    text
}

const SAMPLE_HEAD: &str = "\
# disque.conf: all directives of disque-server, with their defaults.
#
# Usage: disque-server /path/to/disque.conf
# Unchanged, this file is equivalent to no file.
#
# Each line holds a directive and its values, separated by spaces. Quote values that are empty or contain
# spaces. Names and keywords are case-insensitive. Later lines override earlier ones, and command line
# options such as --port 7712 override the file. Comments must be on their own line. An unknown name or an
# invalid value prevents startup.
#
# Sizes take units: k, m and g are powers of 1000; kb, mb and gb, or Ki, Mi and Gi, are powers of 1024.
";

const SAMPLE_TAIL: &str = "
# ==== Other directives ====

# Read another file here. A relative path starts from the dir set above.
# Example:
#include /etc/disque/local.conf

# Rename a command, or disable it with \"\". May be repeated.
# Example:
#rename-command DEBUG \"\"
";

fn sample_section(section: &Group) -> String {
    let mut text = format!("\n# ==== {} ====\n", section.title);
    for parameter in section.parameters {
        text.push('\n');
        for line in parameter.doc() {
            text += &format!("#{line}\n");
        }
        text += match parameter.change() {
            Change::AtStart => "# Requires a restart.\n",
            Change::AtRunTime => "# Can be changed with CONFIG SET.\n",
        };
        // A default that is written by omitting the line, such as no password, is commented out.
        let comment = if Configuration::default().write(*parameter).is_none() { "#" } else { "" };
        text += &format!("{comment}{} {}\n", parameter.name(), default_text(*parameter));
    }
    text
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::super::retired;
    use super::super::tests::{load_text, start_dir};
    use super::*;

    /// With UPDATE_GOLDEN set, this regenerates the file. The other tests use the generated text, not the file.
    #[test]
    fn the_sample_file_is_up_to_date() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("disque.conf");
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            std::fs::write(&path, sample()).expect("the repository can be written");
        }
        let file = std::fs::read_to_string(&path).expect("disque.conf stands beside Cargo.toml");
        assert!(file == sample(), "make disque.conf anew: UPDATE_GOLDEN=1 cargo test sample");
    }

    /// The directives of the sample, including commented ones.
    fn directives(sample: &str) -> Vec<&str> {
        let is_prose = |line: &str| line.is_empty() || line == "#" || line.starts_with("# ");
        let lines = sample.lines().filter(|line| !is_prose(line));
        lines.map(|line| line.strip_prefix('#').unwrap_or(line)).collect()
    }

    #[test]
    fn sample_has_every_parameter_once_with_its_default_and_nothing_else() {
        let sample = sample();
        let mut names: Vec<&str> = Vec::new();
        for directive in directives(&sample) {
            let name = directive.split(' ').next().unwrap();
            names.push(name);
            if !retired::DIRECTIVES.contains(&name) {
                assert!(Setting::named(name.as_bytes()).is_some_and(|p| p.name() == name), "{name}");
                assert_eq!(load_text(directive).unwrap().config, load_text("").unwrap().config, "{name}");
            }
        }
        let parameters = Setting::ALL.iter().map(|parameter| parameter.name());
        let mut expected: Vec<&str> = parameters.chain(retired::DIRECTIVES.iter().copied()).collect();
        names.sort_unstable();
        expected.sort_unstable();
        assert_eq!(names, expected);
    }

    #[test]
    fn sample_means_the_same_as_no_file() {
        let sample = load_text(&sample()).unwrap();
        assert_eq!(sample.config, Configuration { dir: start_dir(), ..Configuration::default() });
        assert_eq!((sample.warnings.as_slice(), sample.renamed_commands.as_slice()), (&[][..], &[][..]));
    }

    #[test]
    fn sample_survives_a_rewrite() {
        let sample = sample();
        let rewritten = load_text(&sample).unwrap().config.rewrite(sample.as_bytes(), Default::default());
        assert_eq!(String::from_utf8(rewritten).unwrap(), sample);
    }

    #[test]
    fn sample_fits_a_screen() {
        assert!(sample().lines().all(|line| line.chars().count() <= 112));
    }
}
