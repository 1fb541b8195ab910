//! The section `health` of INFO.

use super::{InfoSource, Page};
use crate::admin::conditions::Condition;

pub(super) fn write(source: &InfoSource<'_>, page: &mut Page) {
    let Some(health) = source.health else { return };
    page.section("Health");
    page.field("health_conditions", health.conditions.len());
    page.field("under_replicated_jobs", health.under_replicated_jobs);
    page.flag("counting_replicas", health.is_counting_replicas);
    page.field("unreplicated_jobs", health.unreplicated_jobs);
    page.flag("bootstrapping", health.is_bootstrapping);
    page.field("unverified_nodes", health.unverified_nodes);
    if !health.zone.is_empty() {
        page.field("cluster_zone", health.zone);
    }
    for Condition { code, cause, remedy, since } in health.conditions {
        let [cause, remedy] = [cause, remedy].map(|text| {
            // Clients split such a value at each comma and equals sign, and txredisapi 1.4 splits a line at each
            // colon. A client that names this section can be expected to read it, and gets exact addresses.
            let text = text.replace(',', "").replace('=', " ");
            if page.is_section_named { text } else { text.replace(": ", " - ").replace(':', " ") }
        });
        let name = format!("condition_{}", code.word().replace('-', "_"));
        page.field(&name, format_args!("since={},cause={cause},remedy={remedy}", since.secs()));
    }
}
