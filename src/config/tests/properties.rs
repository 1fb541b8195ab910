//! Properties of the parameter table: printed values can be read back, and no text makes it panic.
//!
//! The helpers that load files come from `tests.rs`.

use super::*;

/// Any value that the parameter takes, as a file holds it.
fn value(parameter: Setting) -> BoxedStrategy<String> {
    use Setting as P;
    let yes_no = || prop_oneof![Just("yes"), Just("No")].prop_map(String::from).boxed();
    let number = |range: std::ops::Range<u32>| range.prop_map(|n| n.to_string()).boxed();
    let quoted = |pattern: &str| {
        let pattern = prop::string::string_regex(pattern).expect("a regular expression");
        let quote = |text: String| String::from_utf8(words::quote(text.as_bytes())).expect("was UTF-8");
        pattern.prop_map(quote).boxed()
    };
    match parameter {
        P::Daemonize | P::AppendOnly | P::AofEnqueueJobsOnce => Just("no".to_owned()).boxed(),
        P::NoAppendFsyncOnRewrite | P::AofRewriteIncrementalFsync | P::AofLoadTruncated => yes_no(),
        P::Port => number(1..55536),
        P::ClusterPort | P::ClusterAnnounceBusPort => number(0..65536),
        P::ClusterAnnouncePort => number(0..55536),
        P::ClusterSeeds => prop_oneof![
            Just("\"\"".to_owned()),
            prop::collection::vec("([a-z0-9._-]{1,9}|\\[::1\\]):[1-9][0-9]{0,3}", 1..=64)
                .prop_map(|all| all.join(" ")),
        ]
        .boxed(),
        P::ClusterAnnounceIp => {
            prop_oneof![Just("\"\"".to_owned()), Just("10.0.0.7".to_owned()), Just("2001:db8::7".to_owned())]
                .boxed()
        }
        P::Hz => number(0..600),
        P::MaxClients | P::ClusterNodeTimeout => number(1..i32::MAX as u32),
        P::TcpBacklog
        | P::Timeout
        | P::AutoAofRewritePercentage
        | P::SlowlogMaxLen
        | P::LatencyMonitorThreshold => number(0..i32::MAX as u32),
        P::TcpKeepalive => prop_oneof![yes_no(), number(0..100_000)].boxed(),
        P::SlowlogLogSlowerThan => prop_oneof![number(0..100_000), Just("-5".to_owned())].boxed(),
        P::MaxMemory | P::AutoAofRewriteMinSize | P::ClusterLinkSendbufLimit => size().boxed(),
        P::MaxMemoryClients => prop_oneof![size(), (0..=100u8).prop_map(|part| format!("{part}%"))].boxed(),
        P::MaxMemoryPolicy => prop_oneof!["acks", "noeviction"].boxed(),
        P::LogFormat => prop_oneof!["plain", "JSON"].boxed(),
        P::EnableDebugCommand => prop_oneof!["no", "Local", "yes"].boxed(),
        P::HttpPort => number(0..65_536),
        P::HttpPage | P::TlsHttp | P::CoreDumps | P::HttpCommands | P::ProtectedMode => yes_no(),
        P::HttpMetricsPrefixes => {
            prop_oneof![Just("\"\"".to_owned()), "[a-z./]{0,9}\\*( [a-z./]{1,9}\\*){0,3}"].boxed()
        }
        P::HttpMetricsQueues => number(0..100_001),
        P::DefaultReplicateMin => number(1..4),
        P::LogLevel => prop_oneof!["debug", "verbose", "notice", "WARNING"].boxed(),
        P::AppendFsync => prop_oneof!["always", "everysec", "no"].boxed(),
        P::UnixSocketPerm => "[0-7]{1,3}".boxed(),
        P::Bind | P::HttpBind => prop_oneof![
            Just("\"\"".to_owned()),
            prop::collection::vec(any::<std::net::IpAddr>(), 1..=16).prop_map(|all| all
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join(" ")),
        ]
        .boxed(),
        P::ClientOutputBufferLimit => {
            (size(), size(), 0..1000u32).prop_map(|(h, s, t)| format!("normal {h} {s} {t}")).boxed()
        }
        P::ClusterSecret => "[a-z0-9]{16,40}(,[A-Z\"'\\\\]{16,20})?"
            .prop_map(|text| String::from_utf8(words::quote(text.as_bytes())).expect("was UTF-8"))
            .boxed(),
        P::ClusterAuth => prop_oneof!["off", "Optional", "required"].boxed(),
        P::TlsCluster => prop_oneof!["no", "Accept", "connect", "yes"].boxed(),
        P::RequirePass | P::ClusterName => quoted("(?s).{0,40}"),
        P::TlsPort => number(0..55536),
        P::TlsAuthClients => prop_oneof!["yes", "NO", "optional"].boxed(),
        P::TlsProtocols => {
            let lines = vec!["TLSv1.2", "tlsv1.3", "TLSv1.2 TLSv1.3", "\"TLSv1.3 TLSv1.2\""];
            prop::sample::select(lines).prop_map(String::from).boxed()
        }
        P::AclFile | P::RequirePassFile | P::AuditLog | P::TlsCertFile | P::TlsKeyFile | P::TlsCaCertFile => {
            quoted("[^\0]{0,20}")
        }
        P::UnixSocket | P::LogFile | P::PidFile | P::ClusterSecretFile => quoted("[^\0]{0,20}"),
        P::Dir | P::ClusterConfigFile => quoted("[^\0]{1,20}"),
        P::AppendFileName => quoted("[^\0/.]{1,20}"),
        P::ClusterAnnounceHostname => quoted("[a-z0-9.-]{0,20}"),
        // A parameter without a generator of its own is tested with its default.
        other => Just(super::super::reference::default_text(other)).boxed(),
    }
}

fn size() -> impl Strategy<Value = String> {
    let unit =
        prop_oneof![Just(""), Just("b"), Just("k"), Just("KB"), Just("m"), Just("mb"), Just("g"), Just("gb")];
    (0..100_000u32, unit).prop_map(|(number, unit)| format!("{number}{unit}"))
}

fn line() -> impl Strategy<Value = String> {
    line_of(Setting::ALL)
}

/// Generates a valid line: usually one that sets one of `parameters`, otherwise a comment or another
/// directive.
fn line_of(parameters: &'static [Setting]) -> impl Strategy<Value = String> {
    let assignment = prop::sample::select(parameters)
        .prop_flat_map(|parameter| value(parameter).prop_map(move |value| (parameter, value)))
        .prop_map(|(parameter, value)| format!("{} {value}", parameter.name()));
    prop_oneof![
        8 => assignment,
        1 => prop_oneof!["", " \t", "# port 5", "#timeout", "# Generated by CONFIG REWRITE"],
        1 => prop_oneof!["databases 3", "rename-command A B", "syslog-enabled no"],
    ]
}

/// A small set of parameters, so that generated lines often set the same one. It includes those that can be unset.
const FEW: &[Setting] = &[Setting::Bind, Setting::RequirePass, Setting::Dir, Setting::Hz];

proptest! {
    #[test]
    fn every_value_that_loads_reads_back_from_get_and_from_files(
        lines in prop::collection::vec(line(), 0..20)
    ) {
        let config = load_text(&lines.join("\n")).expect("the lines are valid").config;
        let mut by_show = config.clone();
        let mut by_write = config.clone();
        for parameter in Setting::ALL {
            let shown = config.show(*parameter);
            if parameter.change() == Change::AtRunTime {
                prop_assert_eq!(by_show.set(parameter.name().as_bytes(), &shown), Ok(*parameter));
            }
            let written = config.write(*parameter).unwrap_or(b"\"\"".to_vec());
            let words = crate::resp::split_quoted(&written).expect("what is written is balanced");
            let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
            prop_assert_eq!(by_write.assign(*parameter, &words), Ok(()));
        }
        prop_assert_eq!(&by_show, &config);
        prop_assert_eq!(&by_write, &config);
    }

    #[test]
    fn changes_survive_a_rewrite_and_a_second_one_changes_nothing(
        above in prop::collection::vec(line_of(FEW), 0..5),
        included in prop::collection::vec(line_of(FEW), 0..5),
        below in prop::collection::vec(line_of(FEW), 0..5),
        wanted in prop::collection::vec(line(), 0..20),
    ) {
        let main = format!("{}\ninclude /inc\n{}", above.join("\n"), below.join("\n"));
        let mut files = files(&[("/start/main", &main), ("/inc", &included.join("\n"))]);
        let mut config = loaded(run(&["main"], &files).expect("the lines are valid")).config;
        let wanted = load_text(&wanted.join("\n")).expect("the lines are valid").config;
        let mut changed = SettingSet::default();
        for parameter in Setting::ALL.iter().filter(|parameter| parameter.change() == Change::AtRunTime) {
            if config.show(*parameter) != wanted.show(*parameter) {
                prop_assert!(config.set(parameter.name().as_bytes(), &wanted.show(*parameter)).is_ok());
                changed.insert(*parameter);
            }
        }
        let text = config.rewrite(main.as_bytes(), changed);
        prop_assert_eq!(&config.rewrite(&text, changed), &text);
        files.insert("/start/main".into(), text);
        let again = loaded(run(&["main"], &files).expect("what is written loads")).config;
        for parameter in Setting::ALL {
            prop_assert_eq!(config.show(*parameter), again.show(*parameter), "{:?}", parameter);
        }
    }

    #[test]
    fn any_bytes_load_or_are_refused(text: Vec<u8>) {
        if let Err(error) = load_bytes(&text) {
            let _ = error.to_string();
        }
        let _ = Configuration::default().rewrite(&text, SettingSet::default());
    }

    #[test]
    fn almost_valid_files_load_or_are_refused(
        lines in prop::collection::vec(line(), 1..5), at: prop::sample::Index, byte: u8
    ) {
        let mut text = lines.join("\n").into_bytes();
        if !text.is_empty() {
            let at = at.index(text.len());
            text[at] = byte;
        }
        let _ = load_bytes(&text);
    }

    #[test]
    fn any_set_works_or_changes_nothing(index: prop::sample::Index, value: Vec<u8>) {
        let parameter = Setting::ALL[index.index(Setting::ALL.len())];
        let mut config = Configuration::default();
        if config.set(parameter.name().as_bytes(), &value).is_err() {
            prop_assert_eq!(config, Configuration::default());
        }
    }
}
