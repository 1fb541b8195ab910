//! The names of the files that make up the append-only file (AOF), and the order in which they are loaded.
//! There is no manifest: the directory listing is the only source.
//!
//! With the name `disque.aof` configured, the files are
//!
//! | name                      | what                                                                        |
//! |---------------------------|-----------------------------------------------------------------------------|
//! | `disque.aof.N.base`       | a snapshot of all jobs when log N began; gets this name once it is complete |
//! | `disque.aof.N.log`        | the changes since then; continued by log N+1                                |
//! | `disque.aof.N.base.tmp`   | a base that is being written                                                |
//! | `disque.aof.N.incomplete` | an empty marker: changes before log N were not logged, so base N is needed  |
//! | `disque.aof.N.stale`      | an empty marker: the AOF was turned off before log N, and the node ran on   |
//! | `disque.aof.live`         | a mark: the files have the last state of the jobs; it names the newest log  |
//! | `disque.aof.off`          | a mark: the node has run on without the files                               |
//! | `disque.aof.N.bodies`     | a segment with spilled bodies; segments are numbered separately             |
//! | `disque.aof`              | a file of Disque 1.0-rc1 (RC1), used as base 0; only a torn tail is removed |
//! | `disque.aof.rc1`          | the same file, after a base has taken over its jobs; never read again       |
//!
//! The AOF is the base with the highest number, plus the logs from that number on, without a gap. Files with
//! lower numbers are obsolete. Finishing a base is therefore one atomic rename, and there is no manifest that
//! could be lost or disagree with the files. The mark only reveals that the newest log is missing.
//!
//! An AOF that is turned on while the server runs is *incomplete* until its first base is finished: it can be loaded,
//! but lacks jobs. Its marker has the number of its first log, so the rename of a base makes that obsolete too.
//! An AOF that is turned off is *stale*: it is whole up to that moment. Its marker ends in the same way, or when a
//! server continues the AOF.

use std::fmt;

use super::frame::FileKind;

/// The files that make up the AOF, in the order in which they are loaded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Chain {
    /// The snapshot that the logs continue.
    pub base: Option<Base>,
    /// The numbers of the logs, consecutive and ascending.
    pub logs: Vec<u64>,
    /// Obsolete files and unfinished bases, which can be removed.
    pub leftovers: Vec<String>,
}

/// The first file to load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Base {
    /// The base with this number, in this server's own format.
    Framed(u64),
    /// A file of RC1.
    Rc1,
}

/// An empty file that says why the AOF differs from the node's jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Marker {
    /// The AOF was turned on, and lacks the jobs from before.
    Incomplete,
    /// The AOF was turned off, and lacks the changes since.
    Stale,
}

impl Marker {
    const fn extension(self) -> &'static str {
        match self {
            Marker::Incomplete => "incomplete",
            Marker::Stale => "stale",
        }
    }
}

/// The error for a gap in the chain of files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingFile {
    /// The name of the first missing file.
    pub name: String,
    /// The name of a file that depends on it.
    pub needed_by: String,
}

impl fmt::Display for MissingFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the file {} is missing, and {} goes on from it; restore both from the same copy",
            self.name, self.needed_by
        )
    }
}

impl std::error::Error for MissingFile {}

/// Builds and parses the file names of one AOF.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Names {
    prefix: String,
}

impl Names {
    /// Creates the names for `prefix`, the configured file name without a directory.
    pub fn new(prefix: &str) -> Names {
        Names { prefix: prefix.to_owned() }
    }

    /// Returns the name of the base with this number.
    pub fn base(&self, number: u64) -> String {
        format!("{}.{number}.base", self.prefix)
    }

    /// Returns the temporary name of a base that is being written.
    pub fn unfinished_base(&self, number: u64) -> String {
        format!("{}.{number}.base.tmp", self.prefix)
    }

    /// Returns the name of the log with this number.
    pub fn log(&self, number: u64) -> String {
        format!("{}.{number}.log", self.prefix)
    }

    /// Returns the name of a marker which says that changes before the log with this number were not logged.
    pub(crate) fn marker(&self, marker: Marker, number: u64) -> String {
        format!("{}.{number}.{}", self.prefix, marker.extension())
    }

    /// Returns the name of the marker of this kind that applies to `chain`, if a directory listing has one.
    pub(crate) fn find_marker(&self, marker: Marker, names: &[String], chain: &Chain) -> Option<String> {
        let is_marker = |name: &&String| self.parse(name).is_some_and(|(_, kind)| kind == marker.extension());
        names.iter().filter(is_marker).find(|name| !chain.leftovers.contains(name)).cloned()
    }

    /// Returns whether the AOF in a directory listing, whose chain is `chain`, lacks jobs until it has a new base.
    pub(crate) fn is_incomplete(&self, names: &[String], chain: &Chain) -> bool {
        self.find_marker(Marker::Incomplete, names, chain).is_some()
    }

    /// Returns the name of the segment with this number.
    pub fn segment(&self, number: u32) -> String {
        format!("{}.{number}.bodies", self.prefix)
    }

    /// Returns the number in a segment's name, or `None` for any other name.
    pub(crate) fn segment_number(&self, name: &str) -> Option<u32> {
        self.parse(name).filter(|(_, kind)| *kind == "bodies")?.0.try_into().ok()
    }

    /// Returns the name of the file in RC1's format.
    pub fn rc1(&self) -> String {
        self.prefix.clone()
    }

    /// Returns the name that an RC1 file gets once a base has replaced it. The file is kept to allow a
    /// downgrade.
    pub fn replaced_rc1(&self) -> String {
        format!("{}.rc1", self.prefix)
    }

    /// Returns the name of the mark of files that have the last state of their jobs.
    pub fn live_mark(&self) -> String {
        format!("{}.live", self.prefix)
    }

    /// Returns the name of the mark of files that their node has run on without.
    pub(crate) fn off_mark(&self) -> String {
        format!("{}.off", self.prefix)
    }

    /// Returns the name of the lock file, which a process locks before it uses the other files.
    pub fn lock(&self) -> String {
        format!("{}.lock", self.prefix)
    }

    /// Selects the files of this AOF from a directory listing, in the order in which they must be moved. The
    /// base comes first, so that the remainder of an interrupted move is not mistaken for a complete AOF.
    pub fn all(&self, names: &[String]) -> Vec<String> {
        // Each name has a sort key: a log's number, 0 for the files that go before all logs, or the highest for markers.
        let mut found: Vec<(u64, String)> = Vec::new();
        for name in names {
            match self.parse(name) {
                Some((_, "base" | "base.tmp" | "bodies")) => found.push((0, name.clone())),
                Some((number, "log")) => found.push((number, name.clone())),
                Some((_, "incomplete" | "stale")) => found.push((u64::MAX, name.clone())),
                None if *name == self.rc1() => found.push((0, name.clone())),
                _ => {}
            }
        }
        found.sort();
        found.into_iter().map(|(_, name)| name).collect()
    }

    /// Returns the name that a file of this AOF has under the prefix of `to`.
    pub fn renamed(&self, name: &str, to: &Names) -> String {
        format!("{}{}", to.prefix, name.strip_prefix(&self.prefix).unwrap_or(name))
    }

    /// Finds an AOF with another prefix in a directory listing.
    pub fn another(&self, names: &[String]) -> Option<Names> {
        let mut others = names.iter().filter_map(|name| {
            let (rest, _) =
                name.strip_suffix(".log").or_else(|| name.strip_suffix(".base"))?.rsplit_once('.')?;
            let other = Names::new(rest);
            (rest != self.prefix && other.parse(name).is_some()).then_some(other)
        });
        others.next()
    }

    /// Returns the names of the AOF that a base, log or segment belongs to.
    pub(crate) fn of_file(name: &str) -> Option<Names> {
        let kinds = [".base", ".base.tmp", ".log", ".bodies"];
        let (prefix, _) = kinds.iter().find_map(|kind| name.strip_suffix(kind))?.rsplit_once('.')?;
        Some(Names::new(prefix)).filter(|names| names.parse(name).is_some())
    }

    /// Returns the kind and number that the name of a base or log of any AOF gives.
    pub(crate) fn kind_and_number(name: &str) -> Option<(FileKind, u64)> {
        match Names::of_file(name)?.parse(name)? {
            (number, "base") => Some((FileKind::Base, number)),
            (number, "log") => Some((FileKind::Log, number)),
            _ => None,
        }
    }

    /// Returns whether `name` is a base, a log or the RC1 file of this AOF.
    pub(crate) fn has_records_in(&self, name: &str) -> bool {
        name == self.prefix || matches!(self.parse(name), Some((_, "base" | "log")))
    }

    /// Parses a file name into its number and its extension.
    fn parse<'a>(&self, name: &'a str) -> Option<(u64, &'a str)> {
        let (number, kind) = name.strip_prefix(&self.prefix)?.strip_prefix('.')?.split_once('.')?;
        // Accepts only numbers as the server writes them: without a sign or a leading zero.
        let canonical = !number.starts_with('0') && number.bytes().all(|digit| digit.is_ascii_digit());
        // Rejects `u64::MAX`, so that the next number cannot overflow.
        Some((number.parse().ok().filter(|number| canonical && *number < u64::MAX)?, kind))
    }

    /// Determines the chain from a directory listing. Fails if a file is missing.
    pub fn chain(&self, names: &[String]) -> Result<Chain, MissingFile> {
        let of_kind = |wanted: &str| {
            let parsed = names.iter().filter_map(|name| self.parse(name));
            let mut numbers: Vec<u64> =
                parsed.filter(|(_, kind)| *kind == wanted).map(|(number, _)| number).collect();
            numbers.sort_unstable();
            numbers
        };
        let (bases, logs) = (of_kind("base"), of_kind("log"));
        let newest = bases.last().copied();
        // Logs are numbered from 1, and are removed only once a base replaces them.
        if let (None, Some(log)) = (newest, logs.first().filter(|log| **log > 1)) {
            return Err(MissingFile { name: self.base(*log), needed_by: self.log(*log) });
        }
        let first = newest.unwrap_or(1);
        let mut leftovers: Vec<String> =
            of_kind("base.tmp").into_iter().map(|n| self.unfinished_base(n)).collect();
        leftovers.extend(bases.iter().filter(|n| **n < first).map(|n| self.base(*n)));
        leftovers.extend(logs.iter().filter(|n| **n < first).map(|n| self.log(*n)));
        let logs: Vec<u64> = logs.into_iter().filter(|n| *n >= first).collect();
        for (expected, number) in (first..).zip(&logs) {
            if expected != *number {
                return Err(MissingFile { name: self.log(expected), needed_by: self.log(*number) });
            }
        }
        // A marker applies from its log on, or just before that is created. Obsolete markers are removed last, so that no
        // listing has the logs of an incomplete AOF without their marker.
        let applying = newest.map_or(1, |base| base + 1)..=logs.last().map_or(1, |last| last + 1);
        for marker in [Marker::Incomplete, Marker::Stale] {
            let obsolete =
                of_kind(marker.extension()).into_iter().filter(|number| !applying.contains(number));
            leftovers.extend(obsolete.map(|number| self.marker(marker, number)));
        }
        let base = match newest {
            // A rewrite creates log N before base N, so a base always has its log.
            Some(number) if logs.is_empty() => {
                return Err(MissingFile { name: self.log(number), needed_by: self.base(number) });
            }
            Some(number) => Some(Base::Framed(number)),
            None => names.contains(&self.rc1()).then_some(Base::Rc1),
        };
        Ok(Chain { base, logs, leftovers })
    }

    /// Returns the names of the files to load, in order.
    pub fn files(&self, chain: &Chain) -> Vec<String> {
        let base = chain.base.map(|base| match base {
            Base::Framed(number) => self.base(number),
            Base::Rc1 => self.rc1(),
        });
        base.into_iter().chain(chain.logs.iter().map(|number| self.log(*number))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chain(names: &[&str]) -> Result<Chain, MissingFile> {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        Names::new("d.aof").chain(&names)
    }

    #[test]
    fn the_log_is_the_newest_base_and_what_follows_it() {
        let found = chain(&["d.aof.2.log", "x", "d.aof.3.log", "d.aof.2.base", "d.aof.1.log", "nodes.conf"]);
        let expected = Chain {
            base: Some(Base::Framed(2)),
            logs: vec![2, 3],
            leftovers: vec!["d.aof.1.log".to_owned()],
        };
        assert_eq!(found, Ok(expected.clone()));
        assert_eq!(Names::new("d.aof").files(&expected), ["d.aof.2.base", "d.aof.2.log", "d.aof.3.log"]);
    }

    #[test]
    fn an_unfinished_base_is_listed_as_a_leftover() {
        let found = chain(&["d.aof.1.log", "d.aof.2.log", "d.aof.2.base.tmp"]).expect("a chain");
        assert_eq!((found.base, found.logs), (None, vec![1, 2]));
        assert_eq!(found.leftovers, ["d.aof.2.base.tmp"]);
    }

    #[test]
    fn a_marker_applies_until_there_is_a_base_with_its_number_or_a_higher_one() {
        for (names, is_incomplete) in [
            (&["d.aof.1.incomplete"][..], true),
            (&["d.aof.1.incomplete", "d.aof.1.log", "d.aof.2.log", "d.aof.2.base.tmp"], true),
            (&["d.aof.3.incomplete", "d.aof.2.base", "d.aof.2.log"], true),
            (&["d.aof.3.incomplete", "d.aof.3.base", "d.aof.3.log"], false),
            (&["d.aof.1.incomplete", "d.aof.1.log", "d.aof.2.log", "d.aof.2.base"], false),
            // The files of this marker were deleted.
            (&["d.aof.3.incomplete", "d.aof.1.log"], false),
        ] {
            let found = chain(names).expect("a chain");
            let listed: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            assert_eq!(Names::new("d.aof").is_incomplete(&listed, &found), is_incomplete, "{names:?}");
            assert_eq!(found.leftovers.last() == Some(&listed[0]), !is_incomplete, "{names:?}");
        }
    }

    #[test]
    fn a_file_of_rc1_is_the_base_until_there_is_one() {
        assert_eq!(chain(&["d.aof"]).expect("a chain").base, Some(Base::Rc1));
        assert_eq!(chain(&["d.aof", "d.aof.1.log"]).expect("a chain").base, Some(Base::Rc1));
        let later = chain(&["d.aof", "d.aof.2.base", "d.aof.2.log"]).expect("a chain");
        assert_eq!(
            (later.base, later.leftovers.len()),
            (Some(Base::Framed(2)), 0),
            "it is not ours to remove"
        );
        assert_eq!(chain(&[]), Ok(Chain::default()));
    }

    #[test]
    fn a_gap_is_reported_with_the_missing_file() {
        for (names, name, needed_by) in [
            (&["d.aof.2.log"][..], "d.aof.2.base", "d.aof.2.log"),
            (&["d.aof.3.log", "d.aof.4.log"], "d.aof.3.base", "d.aof.3.log"),
            (&["d.aof.1.log", "d.aof.3.log"], "d.aof.2.log", "d.aof.3.log"),
            (&["d.aof.5.base"], "d.aof.5.log", "d.aof.5.base"),
            (&["d.aof.5.base", "d.aof.6.log"], "d.aof.5.log", "d.aof.6.log"),
        ] {
            let missing = MissingFile { name: name.to_owned(), needed_by: needed_by.to_owned() };
            assert_eq!(chain(names), Err(missing));
        }
    }

    #[test]
    fn a_log_can_be_moved_and_found_under_another_name() {
        let (old, new) = (Names::new("d.aof"), Names::new("d.aof.kept-7"));
        let listed = ["d.aof.3.log", "d.aof.2.base", "d.aof.2.log", "d.aof.lock", "d.aof", "e.aof.1.log"];
        let listed: Vec<String> = listed.map(str::to_owned).to_vec();
        let all = old.all(&listed);
        assert_eq!(all, ["d.aof", "d.aof.2.base", "d.aof.2.log", "d.aof.3.log"]);
        let moved: Vec<String> = all.iter().map(|name| old.renamed(name, &new)).collect();
        assert_eq!(moved[..2], ["d.aof.kept-7", "d.aof.kept-7.2.base"]);
        assert_eq!(new.chain(&moved).expect("it is whole").logs, [2, 3]);
        assert_eq!(old.chain(&moved), Ok(Chain::default()));
        assert_eq!(old.another(&moved), Some(new));
        assert_eq!(old.another(&listed), Some(Names::new("e.aof")));
        assert_eq!(old.another(&listed[..5]), None);
    }

    #[test]
    fn names_that_the_server_never_writes_are_ignored() {
        let found = chain(&[
            "d.aof.01.log",
            "d.aof.+1.log",
            "d.aof..log",
            "d.aof.1.logs",
            "e.aof.1.log",
            "d.aof.x.base",
            "d.aof.18446744073709551615.base",
            "d.aof.18446744073709551615.log",
            "d.aof.18446744073709551616.log",
        ]);
        assert_eq!(found, Ok(Chain::default()));
    }
}
