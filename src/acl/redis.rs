//! The Redis categories and commands that do not exist in Disque, as in the ACL rules `-@scripting` and
//! `-flushall`.
//!
//! Rules with these names are accepted and have no effect. Any other unknown name is an error, because a
//! misspelled `-shutdown` must not pass. ROLE and the subscription commands exist, but have no permission of their
//! own (`command_set.rs`).

const NAMES: &str = "\
    @keyspace @string @list @set @sortedset @hash @bitmap @hyperloglog @geo @stream @pubsub @scripting \
    @json @search @timeseries @bloom @cuckoo @cms @topk @tdigest \
    flushall flushdb swapdb keys scan dbsize randomkey save bgsave lastsave migrate restore restore-asking dump sort sort_ro \
    replicaof slaveof replconf sync psync role failover wait waitaof asking module memory object lolwut pfdebug pfselftest \
    eval eval_ro evalsha evalsha_ro script function fcall fcall_ro \
    publish spublish subscribe psubscribe ssubscribe unsubscribe punsubscribe sunsubscribe pubsub \
    get set mget mset del unlink exists expire pexpire ttl pttl type rename renamenx \
    client|unblock client|caching client|getredir client|trackinginfo client|help \
    cluster|slots cluster|shards cluster|keyslot cluster|replicas cluster|slaves cluster|failover cluster|links \
    command|getkeys command|getkeysandflags command|help config|help latency|histogram latency|help slowlog|help \
    sentinel|myid sentinel|help sentinel|config sentinel|ckquorum sentinel|debug sentinel|failover sentinel|flushconfig \
    sentinel|info-cache sentinel|is-master-down-by-addr sentinel|monitor sentinel|pending-scripts sentinel|remove \
    sentinel|reset sentinel|set sentinel|simulate-failure";

/// Whether a rule names SENTINEL, or one of its subcommands that exist here.
pub(super) fn is_sentinel_form(name: &[u8]) -> bool {
    let name = name.to_ascii_lowercase();
    let forms = ["", "|get-master-addr-by-name", "|master", "|masters", "|sentinels", "|replicas", "|slaves"];
    name.strip_prefix(b"sentinel").is_some_and(|rest| forms.iter().any(|form| form.as_bytes() == rest))
}

/// Whether a category, command or subcommand exists only in Redis.
pub(super) fn is_only_in_redis(name: &[u8]) -> bool {
    // A listed command also covers its subcommands: `script` covers `script|flush`.
    let command = name.split(|byte| *byte == b'|').next().unwrap_or_default();
    NAMES
        .split(' ')
        .any(|known| [name, command].iter().any(|name| known.as_bytes().eq_ignore_ascii_case(name)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acl::Users;
    use crate::acl::category::members;
    use crate::acl::command_set::Form;

    #[test]
    fn none_of_the_names_exists_here() {
        for name in NAMES.split(' ').map(str::as_bytes) {
            assert!(
                Form::named(name).is_none() && name.strip_prefix(b"@").and_then(members).is_none(),
                "{name:?}"
            );
        }
    }

    #[test]
    fn rules_for_redis_change_nothing_and_typos_are_refused() {
        let rules = |line: &str| {
            let mut users = Users::default();
            users.set(b"u", line.split(' ').map(str::as_bytes)).map(|()| users.file())
        };
        assert_eq!(rules("+@all -@scripting -FLUSHALL -script|flush -client|unblock"), rules("+@all"));
        assert_eq!(rules("+@pubsub +cluster|slots +client|setname"), rules("+client|setname"));
        for typo in ["-@admn", "-shutdwn", "-debug|sleep"] {
            assert!(rules(typo).is_err(), "{typo}");
        }
    }
}
