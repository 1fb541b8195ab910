//! The certificate that the server uses.

use super::text::Samples;
use super::{Metric, MetricKind, head};
use crate::types::UnixMillis;

pub(super) const EXPIRY: Metric = Metric {
    name: "disque_tls_certificate_expiry_timestamp_seconds",
    kind: MetricKind::Gauge,
    labels: "",
    help: "When the certificate in use, or that of its issuer, expires, in seconds since 1970. No sample without TLS.",
};

/// The metrics of TLS.
pub(crate) fn tls_metrics(expiry: Option<UnixMillis>) -> String {
    let mut text = String::new();
    head(&EXPIRY, &mut text);
    if let Some(expiry) = expiry {
        Samples::new(EXPIRY.name, &mut text).float(expiry.secs() as f64);
    }
    text
}
