//! Keeps a secret out of errors if it was given in place of the path of its file.

use std::path::Path;

/// Returns the path of a file of secrets for an error. `given` is the setting's value, and `path` the result of resolving it.
///
/// The value may be the secret itself, so it is shown only if it names a file, or a directory in which the file is missing.
pub(crate) fn shown_secret_path(given: &Path, path: &Path) -> String {
    let names_directory = given.parent().is_some_and(|parent| parent.file_name().is_some());
    if path.exists() || (names_directory && path.parent().is_some_and(Path::is_dir)) {
        return path.display().to_string();
    }
    "(not shown, since it may be a secret in place of a path)".to_owned()
}
