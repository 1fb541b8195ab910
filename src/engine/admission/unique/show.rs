//! Converts between job details and job images, so that SHOW KEY and SHOW … GLOBAL work on a node that does not hold
//! the job.
//!
//! *Details* are the fields of the reply to SHOW. The node that has the job calls `image_for_show` for its
//! answer to the key search, and the node of the client calls `details_of_image`. Of an ended job only the
//! outcome is left, which has no queue and no body.

use crate::engine::api::reply::JobDetails;
use crate::engine::api::{Effects, JobState, Reply};
use crate::engine::local::Local;
use crate::engine::store::Store;
use crate::types::extras::ENDED;
use crate::types::{Body, BodyArg, JobId, JobImage, Span32};

/// Builds the image of a job or its outcome, for a client of another node.
pub(super) fn image_for_show(local: &Local, id: JobId, out: &mut Effects) -> Option<JobImage<'static>> {
    let Reply::Job(details) = local.show(Some(id)) else { return None };
    Some(image_of_details(&local.store, *details, out))
}

/// Builds an image from this node's details of a job. If the body is on disk, the message waits until it has been read.
pub(crate) fn image_of_details(store: &Store, details: JobDetails, out: &mut Effects) -> JobImage<'static> {
    store.jobs.request_body_for_details(&details, out);
    JobImage {
        id: details.id,
        state: details.state as u8,
        flags: 0,
        replicate: details.replicate,
        expires_at: store.now + details.ttl,
        ctime: details.ctime,
        delay: Span32::new(details.delay),
        retry: Span32::new(details.retry),
        nacks: details.nacks,
        additional_deliveries: details.additional_deliveries,
        queue: details.queue.map(Vec::from).unwrap_or_default().into(),
        body: BodyArg::Kept(details.body.unwrap_or_else(|| Body::copied(b""))),
        nodes: details.nodes_delivered.into(),
        extras: details.extras,
    }
}

/// Builds the reply to SHOW from another node's image. The next requeue time is omitted, because only holders
/// know it.
pub(crate) fn details_of_image(store: &Store, image: &JobImage<'_>) -> JobDetails {
    let is_over = image.extras.get(ENDED).is_some();
    let mut extras = image.extras.to_static();
    if !is_over {
        store.show_retry_rules(&image.queue, &mut extras);
    }
    JobDetails {
        id: image.id,
        queue: (!is_over).then(|| (*image.queue).into()),
        state: JobState::ALL.get(usize::from(image.state)).copied().unwrap_or(JobState::Active),
        replicate: image.replicate,
        ttl: image.expires_at.since(store.now),
        ctime: image.ctime,
        delay: image.delay.millis(),
        retry: image.retry.millis(),
        nacks: image.nacks,
        additional_deliveries: image.additional_deliveries,
        nodes_delivered: image.nodes.to_vec(),
        nodes_confirmed: Vec::new(),
        next_requeue: None,
        next_awake: None,
        body: (!is_over).then(|| image.body.clone().into_body()),
        extras,
        in_flight: false,
    }
}
