//! CONFIG GET and CONFIG SET. They keep RC1's behaviour.

use super::error::SetError;
use super::load::{first_word, without_value};
use super::{Change, Configuration, Setting};
use crate::types::glob;
use crate::types::pem::is_key_text;
use crate::types::value::ValueError;

/// The parameters that CONFIG GET lists first, in their released order. All others follow in the order of the table.
const ORDER: &[Setting] = &[
    Setting::RequirePass,
    Setting::UnixSocket,
    Setting::LogFile,
    Setting::PidFile,
    Setting::MaxMemory,
    Setting::Timeout,
    Setting::AutoAofRewritePercentage,
    Setting::AutoAofRewriteMinSize,
    Setting::SlowlogLogSlowerThan,
    Setting::LatencyMonitorThreshold,
    Setting::SlowlogMaxLen,
    Setting::Port,
    Setting::TcpBacklog,
    Setting::MaxClients,
    Setting::Hz,
    Setting::ClusterNodeTimeout,
    Setting::TcpKeepalive,
    Setting::NoAppendFsyncOnRewrite,
    Setting::Daemonize,
    Setting::AofRewriteIncrementalFsync,
    Setting::AofLoadTruncated,
    Setting::AofEnqueueJobsOnce,
    Setting::MaxMemoryPolicy,
    Setting::LogLevel,
    Setting::AppendFsync,
    Setting::AppendOnly,
    Setting::Dir,
    Setting::ClientOutputBufferLimit,
    Setting::UnixSocketPerm,
    Setting::Bind,
    Setting::AppendFileName,
    Setting::ClusterConfigFile,
    Setting::ClusterPort,
    Setting::ClusterSeeds,
    Setting::ClusterAnnounceIp,
    Setting::ClusterAnnouncePort,
    Setting::ClusterAnnounceBusPort,
    Setting::ClusterLinkSendbufLimit,
    Setting::LogFormat,
    Setting::HttpPort,
    Setting::HttpBind,
    Setting::HttpPage,
    Setting::HttpCommands,
    Setting::HttpMetricsQueues,
    Setting::DefaultReplicateMin,
    Setting::MaxMemoryClients,
    Setting::ProtectedMode,
    Setting::ClusterSecret,
    Setting::ClusterSecretFile,
    Setting::ClusterAuth,
    Setting::TlsPort,
    Setting::TlsCertFile,
    Setting::TlsKeyFile,
    Setting::TlsCaCertFile,
    Setting::TlsAuthClients,
    Setting::TlsProtocols,
    Setting::AclFile,
    Setting::AuditLog,
    Setting::TlsCluster,
    Setting::TlsHttp,
    Setting::ClusterName,
    Setting::RequirePassFile,
    Setting::CoreDumps,
];

/// The placeholder for the password in replies to glob patterns.
const PASSWORD_HIDDEN: &[u8] = b"(set; ask for requirepass by name)";
/// The placeholder for a secret that the client may not read.
const SECRET_HIDDEN: &[u8] = b"(set)";
const KEY_IN_FILE: &str = "put the key or certificate into a file, and give the path of that file";

impl Configuration {
    /// Returns the parameters whose names match the glob `pattern`, ignoring case, with their values.
    ///
    /// The password is returned only when requested by its exact name, because monitoring tools request `*` and store
    /// the result. The cluster secret is never returned. `save`, which redis-benchmark requests, is empty because the
    /// server takes no snapshots.
    pub fn get(&self, pattern: &[u8]) -> Vec<(&'static str, Vec<u8>)> {
        if pattern.eq_ignore_ascii_case(b"save") {
            return vec![("save", Vec::new())];
        }
        if pattern.eq_ignore_ascii_case(Setting::RequirePass.name().as_bytes()) {
            return vec![(Setting::RequirePass.name(), self.show(Setting::RequirePass))];
        }
        let others = Setting::ALL.iter().filter(|parameter| !ORDER.contains(parameter));
        let matching = ORDER
            .iter()
            .chain(others)
            .filter(|parameter| glob::matches_any_case(pattern, parameter.name().as_bytes()));
        matching.map(|parameter| (parameter.name(), self.show_publicly(*parameter))).collect()
    }

    /// Like `get`, but for several patterns. Each parameter appears once.
    pub fn get_all<'a>(&self, patterns: impl Iterator<Item = &'a [u8]>) -> Vec<(&'static str, Vec<u8>)> {
        let mut found: Vec<(&'static str, Vec<u8>)> = Vec::new();
        for (name, value) in patterns.flat_map(|pattern| self.get(pattern)) {
            if !found.iter().any(|(other, _)| *other == name) {
                found.push((name, value));
            }
        }
        found
    }

    /// Like `get_all`, for a user who is no operator, and so must not learn the password.
    pub(crate) fn get_without_password<'a>(
        &self,
        patterns: impl Iterator<Item = &'a [u8]>,
    ) -> Vec<(&'static str, Vec<u8>)> {
        let mut found = self.get_all(patterns);
        for (_, value) in
            found.iter_mut().filter(|(name, value)| *name == Setting::RequirePass.name() && !value.is_empty())
        {
            *value = SECRET_HIDDEN.to_vec();
        }
        found
    }

    /// Like `show`, but with a placeholder for the password and the cluster secret if they are set.
    fn show_publicly(&self, parameter: Setting) -> Vec<u8> {
        match parameter {
            Setting::RequirePass if self.requirepass.bytes().is_some() => PASSWORD_HIDDEN.to_vec(),
            Setting::ClusterSecret if self.cluster_secret.secrets().next().is_some() => {
                SECRET_HIDDEN.to_vec()
            }
            parameter => self.show(parameter),
        }
    }

    /// Sets a parameter at run time, and returns which one, so that the caller can apply the change.
    ///
    /// An error leaves the configuration unchanged. If applying the change can fail, the caller should call this on a
    /// clone, and keep the clone only on success.
    pub fn set(&mut self, name: &[u8], value: &[u8]) -> Result<Setting, SetError> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let Some(parameter) = Setting::named(name) else {
            // A name such as `requirepass=x` may contain a secret.
            let is_word = first_word(name) == name && !is_key_text(name);
            return Err(SetError::Unsupported {
                name: if is_word { text(name) } else { without_value(name) },
            });
        };
        if parameter.change() == Change::AtStart {
            return Err(SetError::NeedsRestart { name: text(name) });
        }
        let clears_prefixes = parameter == Setting::HttpMetricsPrefixes && value.trim_ascii().is_empty();
        let words: Vec<&[u8]> = if clears_prefixes {
            vec![b""]
        } else if parameter.takes_many_words() {
            value.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty()).collect()
        } else {
            vec![value]
        };
        if words.is_empty() {
            return Ok(parameter); // RC1 takes an empty list as no change.
        }
        self.assign(parameter, &words).map_err(|error| match error {
            _ if is_key_text(value) => SetError::Unavailable {
                name: text(name),
                value: "(not shown)".to_owned(),
                remedy: KEY_IN_FILE,
            },
            ValueError::Unavailable(remedy) => {
                SetError::Unavailable { name: text(name), value: text(value), remedy }
            }
            _ if Setting::OF_SECRETS.contains(&parameter) => {
                SetError::Invalid { name: text(name), value: "(not shown)".to_owned() }
            }
            _ => SetError::Invalid { name: text(name), value: text(value) },
        })?;
        Ok(parameter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn get(config: &Configuration, pattern: &str) -> Vec<(&'static str, String)> {
        let text = |value| String::from_utf8(value).expect("the tests' values are UTF-8");
        config.get(pattern.as_bytes()).into_iter().map(|(name, value)| (name, text(value))).collect()
    }

    fn set(config: &mut Configuration, name: &str, value: &str) -> Result<Setting, String> {
        config.set(name.as_bytes(), value.as_bytes()).map_err(|error| error.to_string())
    }

    fn owned(pairs: &[(&'static str, &str)]) -> Vec<(&'static str, String)> {
        pairs.iter().map(|(name, value)| (*name, (*value).to_owned())).collect()
    }

    #[test]
    fn a_star_lists_every_parameter_once_in_the_order_of_rc1() {
        let expected = owned(&[
            ("requirepass", ""),
            ("unixsocket", ""),
            ("logfile", ""),
            ("pidfile", ""),
            ("maxmemory", "1073741824"),
            ("timeout", "0"),
            ("auto-aof-rewrite-percentage", "100"),
            ("auto-aof-rewrite-min-size", "67108864"),
            ("slowlog-log-slower-than", "10000"),
            ("latency-monitor-threshold", "0"),
            ("slowlog-max-len", "128"),
            ("port", "7711"),
            ("tcp-backlog", "511"),
            ("maxclients", "10000"),
            ("hz", "10"),
            ("cluster-node-timeout", "15000"),
            ("tcp-keepalive", "60"),
            ("no-appendfsync-on-rewrite", "no"),
            ("daemonize", "no"),
            ("aof-rewrite-incremental-fsync", "yes"),
            ("aof-load-truncated", "yes"),
            ("aof-enqueue-jobs-once", "no"),
            ("maxmemory-policy", "acks"),
            ("loglevel", "notice"),
            ("appendfsync", "everysec"),
            ("appendonly", "yes"),
            ("dir", "."),
            ("client-output-buffer-limit", "normal 0 0 0"),
            ("unixsocketperm", "0"),
            ("bind", ""),
            ("appendfilename", "disque.aof"),
            ("cluster-config-file", "nodes.conf"),
            ("cluster-port", "0"),
            ("cluster-seeds", ""),
            ("cluster-announce-ip", ""),
            ("cluster-announce-port", "0"),
            ("cluster-announce-bus-port", "0"),
            ("cluster-link-sendbuf-limit", "268435456"),
            ("log-format", "plain"),
            ("http-port", "0"),
            ("http-bind", "127.0.0.1"),
            ("http-page", "no"),
            ("http-commands", "no"),
            ("http-metrics-queues", "1000"),
            ("default-replicate-min", "2"),
            ("maxmemory-clients", "25%"),
            ("protected-mode", "yes"),
            ("cluster-secret", ""),
            ("cluster-secret-file", ""),
            ("cluster-auth", "required"),
            ("tls-port", "0"),
            ("tls-cert-file", ""),
            ("tls-key-file", ""),
            ("tls-ca-cert-file", ""),
            ("tls-auth-clients", "yes"),
            ("tls-protocols", "TLSv1.2 TLSv1.3"),
            ("aclfile", ""),
            ("audit-log", ""),
            ("tls-cluster", "no"),
            ("tls-http", "no"),
            ("cluster-name", ""),
            ("requirepass-file", ""),
            ("core-dumps", "no"),
        ]);
        let all = get(&Configuration::default(), "*");
        assert_eq!(all[..expected.len()], expected);
        for parameter in Setting::ALL {
            assert_eq!(all.iter().filter(|(name, _)| *name == parameter.name()).count(), 1, "{parameter:?}");
        }
    }

    #[test]
    fn patterns_ignore_case_and_retired_names_are_unknown() {
        let config = Configuration::default();
        assert_eq!(get(&config, "MAXMEMORY-P*"), owned(&[("maxmemory-policy", "acks")]));
        assert_eq!(get(&config, "save"), owned(&[("save", "")]));
        assert_eq!(get(&config, "databases"), []);
        assert_eq!(get(&config, "s*").len(), 3);
    }

    #[test]
    fn the_password_is_shown_only_for_its_exact_name() {
        let mut config = Configuration::default();
        assert_eq!(set(&mut config, "requirepass", "sekret"), Ok(Setting::RequirePass));
        assert_eq!(get(&config, "RequirePass"), owned(&[("requirepass", "sekret")]));
        assert_eq!(get(&config, "require*")[0].1.as_bytes(), PASSWORD_HIDDEN);
        assert_eq!(set(&mut config, "requirepass", ""), Ok(Setting::RequirePass));
        assert_eq!(get(&config, "require*"), owned(&[("requirepass", ""), ("requirepass-file", "")]));
        assert!(set(&mut config, "requirepass", &"x".repeat(513)).is_err());
    }

    #[test]
    fn every_mutable_parameter_accepts_its_shown_value() {
        let mut config = Configuration::default();
        for parameter in Setting::ALL {
            let value = config.show(*parameter);
            let set = config.set(parameter.name().to_uppercase().as_bytes(), &value);
            match parameter.change() {
                Change::AtRunTime => assert_eq!(set, Ok(*parameter)),
                Change::AtStart => assert!(matches!(set, Err(SetError::NeedsRestart { .. }))),
            }
        }
        assert_eq!(config, Configuration::default());
    }

    #[test]
    fn set_is_as_lenient_as_files_are() {
        let mut config = Configuration::default();
        for (name, value, shown) in [
            ("auto-aof-rewrite-min-size", "32mb", "33554432"),
            ("maxmemory", "2GB", "2147483648"),
            ("maxmemory", "0", "0"),
            ("tcp-keepalive", "yes", "300"),
            ("tcp-keepalive", "60", "60"),
            ("slowlog-log-slower-than", "-1", "-1"),
            ("hz", "1000", "500"),
            ("client-output-buffer-limit", "normal 1kb 2kb 3", "normal 1024 2048 3"),
            ("client-output-buffer-limit", "", "normal 1024 2048 3"),
            ("Cluster-Node-Timeout", "3000", "3000"),
            ("no-appendfsync-on-rewrite", "yes", "yes"),
        ] {
            let parameter = set(&mut config, name, value).unwrap();
            assert_eq!(config.show(parameter), shown.as_bytes(), "{name} {value}");
        }
    }

    #[test]
    fn refusals_have_the_published_texts_and_change_nothing() {
        let mut config = Configuration::default();
        for (name, value, text) in [
            ("save", "", "Unsupported CONFIG parameter: save"),
            ("watchdog-period", "100", "Unsupported CONFIG parameter: watchdog-period"),
            ("MaxClients", "0", "Invalid argument '0' for CONFIG SET 'MaxClients'"),
            ("maxmemory", "5tb", "Invalid argument '5tb' for CONFIG SET 'maxmemory'"),
            ("cluster-node-timeout", "0", "Invalid argument '0' for CONFIG SET 'cluster-node-timeout'"),
            ("timeout", "1\0", "Invalid argument '1\0' for CONFIG SET 'timeout'"),
            (
                "port",
                "7712",
                "Unsupported CONFIG parameter: port (it cannot change at run time: \
                 change it in the config file or on the command line and restart)",
            ),
        ] {
            assert_eq!(set(&mut config, name, value), Err(text.to_owned()));
        }
        assert_eq!(config, Configuration::default());
    }
}
