//! Dispatches all requests but commands, and checks their authentication and method.

use std::net::SocketAddr;

use super::request::{Method, Request};
use super::response::Response;
use super::{App, access, dashboard, health, scaling};

pub(super) async fn respond(request: &Request, peer: SocketAddr, app: &App) -> Response {
    route(request, peer, app).await.unwrap_or_else(|refusal| refusal)
}

async fn route(request: &Request, peer: SocketAddr, app: &App) -> Result<Response, Response> {
    if health::is_health_check(request) {
        only(Method::Get, request)?;
        return health::respond(request, app).await;
    }
    let settings = app.settings();
    let caller = app.caller(request, peer).ok_or_else(access::ask_for_password)?;
    if app.shared.authenticator.read().shuts_out(&caller) {
        return Err(access::refuse_other_machine());
    }
    if request.path() == "/metrics" {
        only(Method::Get, request)?;
        caller.check_command("info")?;
        // The metrics cover all queues.
        caller.check_queue(None)?;
        return Ok(Response::new(200, "text/plain; version=0.0.4; charset=utf-8", app.metrics().await?));
    }
    if request.path() == "/metrics/queue" {
        only(Method::Get, request)?;
        return scaling::queue_counts(request, &caller, app).await;
    }
    if !settings.dashboard {
        return Err(not_found(request, "; http-page yes turns on the dashboard at /"));
    }
    access::check_host(request, caller.password.as_deref())?;
    let response = dashboard::respond(request, &caller, app).await?;
    let hint = ", and the dashboard at /. The paths below /api/ serve only its pages; programs use commands or /metrics";
    response.ok_or_else(|| not_found(request, hint))
}

/// Builds the 404 response. `dashboard` ends its text with a hint about the dashboard.
fn not_found(request: &Request, dashboard: &str) -> Response {
    let path: String = request.path().chars().take(100).collect();
    let text = format!("there is no {path}. There are /metrics, /health/live and /health/ready{dashboard}\n");
    Response::text(404, text)
}

/// Refuses other methods. GET includes HEAD.
pub(super) fn only(method: Method, request: &Request) -> Result<(), Response> {
    let fits = request.method == method || (method == Method::Get && request.method == Method::Head);
    if fits && method == Method::Post && request.query_words().next().is_some() {
        return Err(Response::text(400, "an action takes no query; put all arguments into the body\n"));
    }
    if fits {
        return Ok(());
    }
    let allowed = if method == Method::Get { "GET, HEAD" } else { "POST" };
    Err(Response::text(405, format!("this path takes {allowed}\n")).with("allow", allowed))
}
