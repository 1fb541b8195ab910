//! The CONFIG command: reads the configuration, and passes a change of it to the subsystems.

use crate::config::{Configuration, SetError, Setting, SettingSet};
use crate::engine::{Control, Input, UsersChange};
use crate::net::connections::client_budget;
use crate::net::process::{self, os_text};
use crate::net::security::secrets;
use crate::net::server::Server;
use crate::net::storage::Purpose;
use crate::resp::Value;
use crate::types::Args;

/// The TLS parameters. They are validated together, because a key is useless without its certificate.
const TLS: [Setting; 7] = [
    Setting::TlsCluster,
    Setting::TlsHttp,
    Setting::TlsCertFile,
    Setting::TlsKeyFile,
    Setting::TlsCaCertFile,
    Setting::TlsAuthClients,
    Setting::TlsProtocols,
];
/// The parameters of the cluster bus's authentication and encryption, which are also applied together.
const BUS_SECURITY: [Setting; 4] =
    [Setting::ClusterName, Setting::ClusterSecret, Setting::ClusterSecretFile, Setting::ClusterAuth];

impl Server {
    pub(super) fn config_command(&mut self, slot: u32, args: &Args<'_>) {
        let word = args.at(1).to_ascii_lowercase();
        match (word.as_slice(), args.len()) {
            (b"get", 3..) => {
                let patterns = args.iter().skip(2);
                let pairs = match self.security.is_operator(self.connections.client_mut(slot)) {
                    true => self.config.get_all(patterns),
                    false => self.config.get_without_password(patterns),
                };
                let pairs =
                    pairs.into_iter().map(|(name, value)| (Value::bulk(name), Value::Bulk(value))).collect();
                self.connections.reply(slot, Value::Map(pairs));
            }
            (b"set", 4..) if args.len().is_multiple_of(2) => {
                let words: Vec<&[u8]> = args.iter().skip(2).collect();
                match self.config_set(words.as_chunks().0) {
                    Ok(()) => self.connections.reply_ok(slot),
                    Err(error) => self.connections.refuse(slot, format!("ERR {error}").as_bytes()),
                }
            }
            (b"resetstat", 2) => {
                self.telemetry.reset_stats();
                self.peers.reset_stats();
                self.connections.reply_ok(slot);
            }
            (b"rewrite", 2) => match self.config_file.rewrite(&self.storage.config_to_keep(&self.config)) {
                Ok(()) => self.connections.reply_ok(slot),
                Err(text) => self.connections.refuse(slot, format!("ERR {text}").as_bytes()),
            },
            (b"get" | b"set" | b"resetstat" | b"rewrite", _) => {
                self.connections
                    .refuse(slot, &[b"ERR Wrong number of arguments for CONFIG ", args.at(1)].concat());
            }
            _ => self
                .connections
                .refuse(slot, b"ERR CONFIG subcommand must be one of GET, SET, RESETSTAT, REWRITE"),
        }
    }

    /// Runs CONFIG SET. The values are first validated on a copy of the configuration, so an invalid one changes
    /// nothing. They are then applied in order: if the operating system refuses one, the earlier ones stay in effect.
    /// The password and those of [`TLS`] and [`BUS_SECURITY`] change only if the whole command succeeds.
    fn config_set(&mut self, pairs: &[[&[u8]; 2]]) -> Result<(), SetError> {
        let mut changed = self.config.clone();
        let mut parameters = SettingSet::default();
        let (mut security_pairs, mut other_pairs) = (Vec::new(), Vec::new());
        for pair @ [name, value] in pairs {
            let parameter = changed.set(name, value)?;
            parameters.insert(parameter);
            if TLS.contains(&parameter)
                || BUS_SECURITY.contains(&parameter)
                || parameter == Setting::RequirePass
            {
                security_pairs.push(pair);
            } else {
                other_pairs.push(pair);
            }
        }
        secrets::check_change(&changed, parameters)
            .and_then(|()| self.security.check_bus(&changed, &UsersChange::default(), &self.engine))
            .map_err(|reason| SetError::SecretFile { reason })?;
        if includes_any(parameters, &TLS) {
            self.load_certificates(&changed).map_err(|reason| SetError::SecretFile { reason })?;
        }
        let mut result = Ok(());
        if includes_any(parameters, &BUS_SECURITY) {
            result =
                self.configure_bus_encryption(&changed).map_err(|reason| SetError::SecretFile { reason });
        }
        let mut pairs = other_pairs.into_iter().chain(security_pairs);
        result
            .and_then(|()| pairs.try_for_each(|[name, value]| self.config_set_one(name, value)))
            .inspect_err(|_| self.restore_encryption(parameters))
    }

    /// Reloads the certificates and the cluster secret after a CONFIG SET of `parameters` has failed. Otherwise,
    /// the refused values could stay in effect, although CONFIG GET shows the old ones.
    fn restore_encryption(&mut self, parameters: SettingSet) {
        let config = self.config.clone();
        if includes_any(parameters, &TLS)
            && let Err(error) = self.load_certificates(&config)
        {
            tracing::error!(%error, "the TLS settings cannot be restored after a failed CONFIG SET");
        }
        if includes_any(parameters, &BUS_SECURITY)
            && let Err(error) = self.configure_bus_encryption(&config)
        {
            tracing::error!(%error, "the cluster secret cannot be restored after a failed CONFIG SET");
        }
    }

    /// Sets one parameter, and passes the new configuration to every subsystem that depends on it.
    fn config_set_one(&mut self, name: &[u8], value: &[u8]) -> Result<(), SetError> {
        let mut changed = self.config.clone();
        let parameter = changed.set(name, value)?;
        self.try_apply(parameter, &changed)?;
        let engine = changed.engine();
        let tell_engine = engine != self.config.engine();
        self.config = changed;
        self.config_file.note_change(parameter);
        self.telemetry.configure(&self.config);
        self.security.configure(&self.config, &mut self.connections);
        let budget = client_budget(&self.config);
        self.connections.set_budget(budget);
        self.effects.set_reply_limit(budget);
        if parameter == Setting::MaxMemory {
            process::warn_of_memory_limit(self.config.maxmemory.0);
        }
        self.http.iter().for_each(|http| http.configure(&self.config));
        self.update_http_logins(&[]);
        if let Some(warning) = self.config.lacks_http_port(parameter) {
            tracing::warn!("{warning}");
        }
        if let Some(warning) = self.config.lacks_unit(parameter) {
            tracing::warn!("{warning}");
        }
        if parameter == Setting::RequirePass {
            self.password_changed();
        }
        self.storage.change_sync_policy(&self.config);
        if matches!(
            parameter,
            Setting::ClusterFastTakeover
                | Setting::ClusterTakeoverTimeout
                | Setting::ClusterRestartHold
                | Setting::ClusterZone
        ) {
            self.configure_failure_handling();
        }
        if tell_engine {
            self.step(Input::Control(Control::Settings(engine)));
        }
        tracing::info!(parameter = parameter.name(), "configuration changed");
        Ok(())
    }

    pub(super) fn configure_failure_handling(&mut self) {
        self.step(Input::Control(Control::FastTakeover(self.config.cluster_fast_takeover)));
        self.step(Input::Control(Control::TakeoverTimeout(self.config.cluster_takeover_timeout)));
        self.step(Input::Control(Control::RestartHold(self.config.cluster_restart_hold)));
        self.step(Input::Control(Control::Zone(self.config.cluster_zone.as_str().as_bytes().into())));
    }

    /// Applies a change that the operating system may refuse.
    fn try_apply(&mut self, parameter: Setting, changed: &Configuration) -> Result<(), SetError> {
        match parameter {
            Setting::Dir => self
                .storage
                .check_new_dir(&self.engine, changed.dir.path())
                .and_then(|()| std::env::set_current_dir(changed.dir.path()).map_err(|error| os_text(&error)))
                .map_err(|reason| SetError::ChangingDirectory { reason }),
            Setting::MaxClients => match process::reserve_descriptors(changed.maxclients) {
                Ok(granted) if granted >= changed.maxclients => Ok(()),
                Ok(possible) => Err(SetError::TooManyClients { possible }),
                Err(_) => Err(SetError::TooManyClients { possible: self.config.maxclients }),
            },
            Setting::AppendOnly => self.switch_aof(changed),
            Setting::LogLevel => {
                self.telemetry.log().set_level(changed.loglevel);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn switch_aof(&mut self, changed: &Configuration) -> Result<(), SetError> {
        if !changed.appendonly {
            self.storage.watch_for_changes(&self.engine, changed);
            self.turn_off_aof();
            return Ok(());
        }
        self.turn_on_aof(Purpose::Permanent).map_err(|error| {
            tracing::error!(%error, "the append-only file cannot be turned on");
            SetError::AppendOnly
        })
    }
}

fn includes_any(parameters: SettingSet, group: &[Setting]) -> bool {
    group.iter().any(|parameter| parameters.contains(*parameter))
}
