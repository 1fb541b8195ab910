//! Tests of files, command lines and rewriting, using in-memory files.
//!
//! RC1, also called the reference, is Disque 1.0-rc1. The server starts in the directory `/start`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use proptest::prelude::*;

use super::*;
use crate::engine::EvictionPolicy;
use crate::types::Millis;

pub(super) fn start_dir() -> Directory {
    Directory::new(Path::new("/start"))
}

/// Files by their absolute path; the empty path is the standard input.
type Files = BTreeMap<PathBuf, Vec<u8>>;

fn run(args: &[&str], files: &Files) -> Result<Invocation, ConfigError> {
    let mut read = |source: &Source| {
        let path = match source {
            Source::File(path) => path.as_path(),
            _ => Path::new(""),
        };
        files.get(path).cloned().ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "no such file"))
    };
    parse(args.iter().map(OsString::from), Path::new("/start"), &mut read)
}

fn loaded(action: Invocation) -> Startup {
    match action {
        Invocation::Run(loaded) => *loaded,
        Invocation::Print(text) => panic!("printed {text}"),
    }
}

fn load_args(args: &[&str]) -> Result<Startup, ConfigError> {
    run(args, &Files::new()).map(loaded)
}

fn load_bytes(text: &[u8]) -> Result<Startup, ConfigError> {
    run(&["disque.conf"], &Files::from([("/start/disque.conf".into(), text.to_vec())])).map(loaded)
}

pub(super) fn load_text(text: &str) -> Result<Startup, ConfigError> {
    load_bytes(text.as_bytes())
}

fn files(files: &[(&str, &str)]) -> Files {
    files.iter().map(|(path, text)| (PathBuf::from(path), text.as_bytes().to_vec())).collect()
}

/// The last line of the error that `text` gives.
fn complaint(text: &str) -> String {
    let error = load_text(text).expect_err(text).to_string();
    error.lines().last().expect("errors have lines").to_owned()
}

mod lines {
    use super::*;

    #[test]
    fn no_arguments_give_the_defaults_and_a_warning() {
        let loaded = load_args(&[]).unwrap();
        assert_eq!(loaded.config, Configuration { dir: start_dir(), ..Configuration::default() });
        assert_eq!((loaded.file, loaded.warnings), (None, vec![Warning::NoConfigFile]));
    }

    #[test]
    fn engine_settings_follow_the_configuration() {
        assert_eq!(Configuration::default().engine(), EngineSettings::default());
        let text = "port 7712\nmaxmemory 2gb\nmaxmemory-policy noeviction\ncluster-node-timeout 3000\n\
                    default-replicate-min 1";
        let expected = EngineSettings {
            port: 7712,
            bus_port: 17712,
            announce_ip: None,
            maxmemory: 2 << 30,
            maxmemory_policy: EvictionPolicy::NoEviction,
            node_timeout: Millis(3000),
            default_replicate_min: 1,
        };
        assert_eq!(load_text(text).unwrap().config.engine(), expected);
    }

    #[test]
    fn ports_are_announced_as_they_are_unless_others_are_given() {
        let ports = |text: &str| {
            let config = load_text(text).unwrap().config;
            let engine = config.engine();
            (config.bus_port(), engine.port, engine.bus_port)
        };
        assert_eq!(ports("port 7712"), (Some(17712), 7712, 17712));
        assert_eq!(ports("port 7712\ncluster-port 9"), (Some(9), 7712, 9));
        let announced = "cluster-announce-port 80\ncluster-announce-bus-port 81";
        assert_eq!(ports(announced), (Some(17711), 80, 81));
        assert_eq!(ports("cluster-announce-port 80"), (Some(17711), 80, 17711));
        assert_eq!(ports("port 0\nunixsocket x"), (None, 0, 0));
        assert_eq!(ports("port 55535").0, Some(65535));
        let ip = load_text("cluster-announce-ip 203.0.113.7").unwrap().config.engine().announce_ip;
        assert_eq!(ip, Some("203.0.113.7".parse().unwrap()));
    }

    #[test]
    fn comments_blanks_and_case_do_not_matter_and_later_lines_win() {
        let text = "# port 1\n\n \t PORT 7712 \t\r\n  # a comment\r\nLogLevel DEBUG\nport 7713";
        let config = load_text(text).unwrap().config;
        assert_eq!((config.port, config.loglevel), (7713, LogLevel::Debug));
    }

    #[test]
    fn a_file_of_the_reference_loads() {
        // What the file that RC1 ships sets, with the values that operators must change left out. The line for
        // tcp-keepalive has the default of this server.
        let text = "daemonize no\npidfile /var/run/disque.pid\nport 7711\ntcp-backlog 511\ntimeout 0\n\
            tcp-keepalive 60\nloglevel notice\nlogfile \"\"\ndir ./\nappendonly no\n\
            appendfilename \"disque.aof\"\nappendfsync everysec\nauto-aof-rewrite-percentage 100\n\
            auto-aof-rewrite-min-size 64mb\naof-load-truncated yes\naof-enqueue-jobs-once no\n\
            slowlog-log-slower-than 10000\nslowlog-max-len 128\nlatency-monitor-threshold 0\n\
            client-output-buffer-limit normal 0 0 0\nhz 10\naof-rewrite-incremental-fsync yes\n";
        let loaded = load_text(text).unwrap();
        let pidfile = Some("/var/run/disque.pid".into());
        assert_eq!(
            loaded.config,
            Configuration { dir: start_dir(), pidfile, appendonly: false, ..Configuration::default() }
        );
        assert_eq!(loaded.warnings, []);
    }

    #[test]
    fn every_other_directive_of_the_reference_loads() {
        let text = "bind 127.0.0.1 ::1\nunixsocket /tmp/d.sock\nunixsocketperm 700\nsyslog-enabled no\n\
            requirepass sekret\nmaxclients 5000\nmaxmemory 512mb\nmaxmemory-policy noeviction\n\
            no-appendfsync-on-rewrite yes\ncluster-config-file nodes-7711.conf\ncluster-node-timeout 5000\n\
            rename-command DEBUG \"\"";
        let loaded = load_text(text).unwrap();
        assert_eq!(loaded.warnings, []);
        assert_eq!(loaded.config.bind.addresses().len(), 2);
        assert_eq!(loaded.config.unixsocketperm, FileMode(0o700));
        assert_eq!(loaded.config.requirepass.bytes(), Some(b"sekret".as_slice()));
        assert_eq!(
            loaded.config.path_of(loaded.config.cluster_config_file.path()),
            Path::new("/start/nodes-7711.conf")
        );
        let [renamed] = loaded.renamed_commands.as_slice() else { panic!("one command is renamed") };
        assert_eq!((renamed.from.as_slice(), renamed.to.as_slice()), (b"DEBUG".as_slice(), b"".as_slice()));
        let error = renamed.error(Problem::NoSuchCommand).to_string();
        assert!(
            error.ends_with(">>> 'rename-command \"DEBUG\" \"\"'\nNo such command in rename-command"),
            "{error}"
        );
    }

    #[test]
    fn the_port_may_be_given_as_for_the_clients_and_other_short_options_get_a_hint() {
        for args in [&["-p", "7712"][..], &["--appendonly", "yes", "-p", "7712"]] {
            assert_eq!(load_args(args).unwrap().config.port, 7712);
        }
        let error = load_args(&["-port", "7712"]).unwrap_err().to_string();
        assert!(error.contains("options begin with two dashes"), "{error}");
    }

    #[test]
    fn variables_and_timeouts_without_a_unit_warn() {
        for (line, start) in [
            ("logfile ${HIDDEN}", "logfile is taken literally"),
            ("logfile $HIDDEN", "logfile is taken literally"),
            ("logfile /var/log/$(POD_NAME).log", "logfile is taken literally"),
            ("cluster-node-timeout 15", "cluster-node-timeout is only 15 milliseconds"),
            ("cluster-restart-hold 60", "cluster-restart-hold is only 60 milliseconds"),
        ] {
            let warnings = load_text(line).unwrap().value_warnings;
            assert!(
                matches!(&warnings[..], [one] if one.starts_with(start) && !one.contains("HIDDEN")),
                "{warnings:?}"
            );
        }
        let likely = "logfile pa$$w{o}rd\ncluster-node-timeout 500\ncluster-restart-hold 0";
        assert_eq!(load_text(likely).unwrap().value_warnings, [""; 0]);
    }

    #[test]
    fn http_features_without_a_port_warn() {
        let warnings =
            |text| load_text(text).unwrap().warnings.iter().map(Warning::to_string).collect::<Vec<_>>();
        let warning = |name| format!("{name} has no effect: http-port is not set; add http-port 8711");
        assert_eq!(warnings("http-page yes\nhttp-commands yes"), ["http-page", "http-commands"].map(warning));
        assert_eq!(warnings("http-page yes\nhttp-port 8711"), [""; 0]);
    }

    #[test]
    fn directives_without_effect_warn_once_each() {
        let text = "databases 16\nmaxmemory-samples 5\nactiverehashing yes\nDATABASES 16\nhz 100\n\
            syslog-ident disque\nsyslog-facility local0\nmaxmemory 1000000";
        let warnings: Vec<String> =
            load_text(text).unwrap().warnings.iter().map(Warning::to_string).collect();
        let starts = [
            "databases has no effect: there are no databases",
            "maxmemory-samples has no effect",
            "activerehashing has no effect",
            "syslog-ident has no effect",
            "syslog-facility has no effect",
            "maxmemory is only 1000000 bytes",
            "hz has no effect",
        ];
        assert_eq!(warnings.len(), starts.len());
        for (warning, start) in warnings.iter().zip(starts) {
            assert!(warning.starts_with(start), "{warning}");
        }
    }

    #[test]
    fn unsupported_directives_are_refused_with_a_remedy() {
        for (line, remedy) in [("daemonize yes", "setsid disque-server"), ("syslog-enabled yes", "journald")]
        {
            assert!(complaint(line).contains(remedy), "{line}");
        }
    }

    #[test]
    fn errors_name_the_valid_values() {
        for (line, text) in [
            ("timeout abc", "timeout must be a whole number from 0 to 2147483647"),
            ("port 55536", "port must be a whole number from 0 to 55535"),
            ("cluster-node-timeout 0", "cluster-node-timeout must be a whole number from 1 to 2147483647"),
            ("loglevel loud", "loglevel must be one of debug, verbose, notice, warning"),
            ("timeout", "timeout must be a whole number from 0 to 2147483647"),
            ("port 1 2", "port must be a whole number from 0 to 55535"),
            ("logfile 'a", "Unbalanced quotes in configuration line"),
            (
                "prot 7711",
                "Bad directive or wrong number of arguments: there is no 'prot'; did you mean 'port'?",
            ),
            ("save 60 1", "Bad directive or wrong number of arguments: there is no 'save'"),
            (
                "watchdog-period 0",
                "Bad directive or wrong number of arguments: there is no 'watchdog-period'",
            ),
            ("include", "Bad directive or wrong number of arguments: write include PATH"),
            (
                "rename-command a",
                "Bad directive or wrong number of arguments: \
                 write rename-command OLD NEW, with \"\" for NEW to remove OLD",
            ),
            ("port 0", "port is 0: set unixsocket, tls-port, or a port from 1 to 55535"),
        ] {
            assert_eq!(complaint(line), text);
        }
        assert_eq!(load_text("port 55535").unwrap().config.port, 55535);
        assert_eq!(load_text("port 0\nunixsocket /s").unwrap().config.port, 0);
    }

    #[test]
    fn errors_show_file_line_and_text() {
        let error = load_text("port 7712\n\n  timeout  soon\n").unwrap_err();
        assert_eq!(
            error.to_string(),
            "*** FATAL CONFIG FILE ERROR ***\n\
             Reading the configuration file, at line 3 of '/start/disque.conf'\n\
             >>> 'timeout  soon'\n\
             timeout must be a whole number from 0 to 2147483647"
        );
    }

    #[test]
    fn errors_show_no_password_and_no_endless_line() {
        for line in
            ["requirepass sekret x", "RequirePass \"sekret", "\"requirepass\" 'sekret", "requirpass sekret"]
        {
            let error = load_text(line).unwrap_err().to_string();
            assert!(!error.contains("sekret"), "{error}");
        }
        let error = load_args(&["--requirepas=sekret"]).unwrap_err().to_string();
        assert!(!error.contains("sekret"), "{error}");
        let error = load_text(&"x".repeat(100_000)).unwrap_err().to_string();
        assert!(error.len() < 1000);
    }
}

mod includes {
    use super::*;

    #[test]
    fn an_included_file_counts_where_it_is_included() {
        let files = files(&[
            ("/start/main", "port 1\ndir sub\ninclude a.conf\ntimeout 7"),
            ("/start/sub/a.conf", "port 2\ntimeout 5\nINCLUDE /b.conf"),
            ("/b.conf", "maxclients 3"),
        ]);
        let loaded = loaded(run(&["main"], &files).unwrap());
        let config = &loaded.config;
        assert_eq!((config.port, config.timeout, config.maxclients), (2, Seconds(7), 3));
        assert!(config.set_by_includes.contains(Setting::Port));
        assert!(config.set_by_includes.contains(Setting::Timeout), "though overridden");
        assert!(!config.set_by_includes.contains(Setting::Dir));
        assert_eq!(loaded.file, Some("/start/main".into()));
    }

    #[test]
    fn errors_name_the_included_file_and_a_missing_one() {
        let bad = files(&[("/start/main", "include /a"), ("/a", "port 1\nport x")]);
        let error = run(&["main"], &bad).unwrap_err().to_string();
        assert!(error.contains("at line 2 of '/a'\n>>> 'port x'\n"), "{error}");
        let error = load_text("port 1\ninclude /b").unwrap_err().to_string();
        assert_eq!(
            error,
            "Fatal error, can't open config file '/b': no such file\n\
             Reading the configuration file, at line 2 of '/start/disque.conf', which includes it"
        );
        let error = load_args(&["gone"]).unwrap_err().to_string();
        assert_eq!(error, "Fatal error, can't open config file '/start/gone': no such file");
    }

    #[test]
    fn sixteen_levels_are_enough_and_a_file_that_includes_itself_is_refused() {
        let chain = |levels: usize| {
            let file = |n: usize| match n {
                n if n == levels => (format!("/{n}").into(), b"port 99".to_vec()),
                n => (format!("/{n}").into(), format!("include /{}", n + 1).into_bytes()),
            };
            (0..=levels).map(file).collect::<Files>()
        };
        assert_eq!(loaded(run(&["/0"], &chain(16)).unwrap()).config.port, 99);
        assert!(run(&["/0"], &chain(17)).is_err());
        let error = load_text("include disque.conf").unwrap_err().to_string();
        assert!(error.ends_with("does a file include itself?"), "{error}");
    }

    #[test]
    fn exponentially_growing_includes_are_refused() {
        let file = |n: usize| (PathBuf::from(format!("/{n}")), format!("include /{0}\ninclude /{0}", n + 1));
        let mut files: Files = (0..15).map(file).map(|(path, text)| (path, text.into_bytes())).collect();
        files.insert("/15".into(), Vec::new());
        let error = run(&["/0"], &files).unwrap_err().to_string();
        assert!(error.ends_with("does a file include itself?"), "{error}");
    }
}

mod command_line {
    use super::*;

    #[test]
    fn options_win_over_the_file_and_take_several_values() {
        let files = files(&[("/start/d.conf", "port 1\ntimeout 5\n")]);
        let args = ["d.conf", "--port", "7777", "--bind", "127.0.0.1", "10.0.0.1", "--loglevel", "verbose"];
        let loaded = loaded(run(&args, &files).unwrap());
        let config = &loaded.config;
        assert_eq!((config.port, config.timeout, config.loglevel), (7777, Seconds(5), LogLevel::Verbose));
        assert_eq!(config.bind.addresses().len(), 2);
        assert_eq!(loaded.warnings, []);
    }

    #[test]
    fn values_may_hold_blanks_dashes_and_equal_signs() {
        let loaded = load_args(&[
            "--requirepass",
            "a b\"c\n",
            "--slowlog-log-slower-than",
            "-1",
            "--logfile=/a b=c",
            "--port 7712",
            "--unixsocket=",
        ])
        .unwrap();
        let config = &loaded.config;
        assert_eq!(config.requirepass.bytes(), Some(b"a b\"c\n".as_slice()));
        assert_eq!(config.slowlog_log_slower_than, SlowerThan(None));
        assert_eq!(config.logfile, Some("/a b=c".into()));
        assert_eq!((config.port, config.unixsocket.as_ref(), &loaded.file), (7712, None, &None));
    }

    #[test]
    fn a_dash_reads_the_standard_input_and_names_no_file() {
        let files = files(&[("", "port 7712\nprt 1")]);
        let error = run(&["-"], &files).unwrap_err().to_string();
        assert!(error.contains("at line 2 of the standard input\n"), "{error}");
        let loaded = loaded(run(&["-", "--port", "5"], &super::files(&[("", "timeout 9")])).unwrap());
        assert_eq!((loaded.config.port, loaded.config.timeout, loaded.file), (5, Seconds(9), None));
    }

    #[test]
    fn errors_give_the_position_of_a_command_line_option() {
        let line = |args: &[&str], files: &Files| match run(args, files).unwrap_err() {
            ConfigError::BadLine { place, .. } => (place.source, place.line),
            error => panic!("{error}"),
        };
        let no_files = Files::new();
        assert_eq!(line(&["--port", "x"], &no_files), (Source::CommandLine, 1));
        assert_eq!(line(&["--port", "1", "--port", "x"], &no_files), (Source::CommandLine, 2));
        let ended = files(&[("/start/f", "port 1\nport 2\n")]);
        assert_eq!(line(&["f", "--port", "x"], &ended), (Source::CommandLine, 1));
        let not_ended = files(&[("/start/f", "port 1\nport 2")]);
        assert_eq!(line(&["f", "stray"], &not_ended), (Source::CommandLine, 1));
    }

    #[test]
    fn version_and_help_are_printed_as_first_arguments_only() {
        for args in [["-v"], ["--version"]] {
            let Ok(Invocation::Print(text)) = run(&args, &Files::new()) else { panic!("{args:?}") };
            assert!(text.starts_with("Disque server v="), "{text}");
        }
        for args in [["-h"], ["--help"]] {
            let Ok(Invocation::Print(text)) = run(&args, &Files::new()) else { panic!("{args:?}") };
            assert!(text.starts_with("Usage: disque-server [FILE | -]"), "{text}");
        }
        assert!(load_args(&["--port", "1", "--help"]).is_err());
    }

    #[test]
    fn arguments_need_not_be_text() {
        let args = [OsString::from("--requirepass"), OsString::from_vec(vec![0xff, 0xfe])];
        let mut read = |_: &Source| Ok(Vec::new());
        let Ok(Invocation::Run(loaded)) = parse(args, Path::new("/"), &mut read) else { panic!("runs") };
        assert_eq!(loaded.config.requirepass.bytes(), Some([0xff, 0xfe].as_slice()));
    }
}

mod rewriting {
    use super::*;

    /// Loads `old`, applies `changes` as CONFIG SET does, and rewrites.
    fn rewritten(old: &str, changes: &[(&str, &str)]) -> String {
        rewrite(load_text(old).unwrap().config, old, changes)
    }

    fn rewrite(mut config: Configuration, old: &str, changes: &[(&str, &str)]) -> String {
        let mut changed = SettingSet::default();
        for (name, value) in changes {
            changed.insert(config.set(name.as_bytes(), value.as_bytes()).unwrap());
        }
        String::from_utf8(config.rewrite(old.as_bytes(), changed)).unwrap()
    }

    #[test]
    fn a_second_rewrite_changes_no_line_ending() {
        let once = rewritten("port 7811\nrequirepass \"a\rb\"\r\r\r\n", &[]);
        assert_eq!(rewritten(&once, &[]), once);
    }

    #[test]
    fn what_was_not_changed_stays_as_it_was_written() {
        let old = "port 7811\ndir ./d\nLogFile  log2.txt\n# a comment\n\n\n\nbind 127.0.0.1\ntimeout 1\ntimeout 2\n";
        assert_eq!(rewritten(old, &[]), old);
        let signed = "# Generated by CONFIG REWRITE\ncluster-node-timeout 3000\n";
        assert_eq!(rewritten(old, &[("cluster-node-timeout", "3000")]), format!("{old}{signed}"));
    }

    #[test]
    fn what_the_command_line_sets_is_not_written() {
        let config = load_args(&["--port", "7712", "--requirepass", "sekret"]).unwrap().config;
        assert_eq!(rewrite(config.clone(), "", &[]), "");
        let signed = "# Generated by CONFIG REWRITE\nmaxmemory 2gb\n";
        assert_eq!(rewrite(config, "", &[("maxmemory", "2048mb")]), signed);
    }

    #[test]
    fn the_first_mention_is_replaced_and_further_ones_go() {
        let old = "dir /x\nTIMEOUT 1\n# between\ntimeout 2\n\ntimeout 3\n# end";
        let expected = "dir /x\ntimeout 9\n# between\n\n# end\n";
        assert_eq!(rewritten(old, &[("timeout", "9")]), expected);
        let defaulted = expected.replace('9', "0");
        assert_eq!(rewritten(old, &[("timeout", "0")]), defaulted, "a mentioned default stays");
    }

    #[test]
    fn other_lines_stay_and_a_removed_password_goes() {
        let old = "dir /\nrename-command DEBUG \"\"\nrequirepass \"a b\"\n  # odd   comment\ndatabases 4\n";
        let expected = old.replace("requirepass \"a b\"\n", "");
        assert_eq!(rewritten(old, &[("requirepass", "")]), expected);
        let expected = old.replace("a b", "\\\"\\x01");
        assert_eq!(rewritten(old, &[("requirepass", "\"\u{1}")]), expected);
    }

    #[test]
    fn new_lines_go_below_an_earlier_signature() {
        let old = "# Generated by CONFIG REWRITE\nmaxclients 9\n";
        assert_eq!(rewritten(old, &[("timeout", "9")]), format!("{old}timeout 9\n"));
    }

    #[test]
    fn a_rewrite_overrides_only_changed_values_of_an_included_file() {
        let main = "dir /\ntimeout 4\ninclude /inc\n";
        let mut files =
            files(&[("/start/main", main), ("/inc", "requirepass secret\ntimeout 5\nmaxclients 9")]);
        let config = loaded(run(&["main"], &files).unwrap()).config;
        let text = rewrite(config.clone(), main, &[("timeout", "0")]);
        assert_eq!(text, "dir /\ninclude /inc\n# Generated by CONFIG REWRITE\ntimeout 0\n");
        files.insert("/start/main".into(), text.into_bytes());
        files.insert("/inc".into(), b"requirepass rotated\ntimeout 6".to_vec());
        let again = loaded(run(&["main"], &files).unwrap()).config;
        assert_eq!((again.timeout.0, again.requirepass.bytes()), (0, Some(b"rotated".as_slice())));
        let text = rewrite(config, main, &[("requirepass", "")]);
        assert_eq!(text, format!("{main}# Generated by CONFIG REWRITE\nrequirepass \"\"\n"));
    }
}

mod properties;
