//! A web server that enqueues a task for each request, and a worker in the same process.

use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use disque::tasks::{Disque, Error, Failure, Job, JobId, Task, Worker};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Mail {
    to: String,
}

const SEND: Task<Mail, String> = Task::new("emails").max_attempts(3).time_limit(Duration::from_secs(30));

async fn send(mail: Mail, job: Job) -> Result<String, Failure> {
    if !mail.to.contains('@') {
        return Err(Failure::from(format!("{} is no address", mail.to)).for_good());
    }
    job.progress("sending");
    tracing::info!(to = mail.to, "sending a mail");
    // A real application would talk to its mail server here.
    tokio::time::sleep(Duration::from_secs(1)).await;
    Ok(format!("sent to {}", mail.to))
}

type Response = (StatusCode, String);

/// Answers with the job's ID.
async fn create_mail(State(disque): State<Disque>, Json(mail): Json<Mail>) -> Response {
    match SEND.enqueue(&disque, &mail).await {
        Ok(handle) => (StatusCode::ACCEPTED, handle.id().to_string()),
        Err(error) => (StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
    }
}

/// Answers with the job's result, and waits a while for it.
async fn read_result(State(disque): State<Disque>, Path(id): Path<String>) -> Response {
    let Ok(id) = JobId::parse(id.as_bytes()) else { return (StatusCode::NOT_FOUND, "no such job".into()) };
    match SEND.handle(&disque, id).result_within(Duration::from_secs(10)).await {
        Ok(receipt) => (StatusCode::OK, receipt),
        Err(error @ Error::TimedOut(_)) => (StatusCode::ACCEPTED, error.to_string()),
        Err(error @ Error::Failed { .. }) => (StatusCode::UNPROCESSABLE_ENTITY, error.to_string()),
        Err(error @ Error::ResultExpired(_)) => (StatusCode::NOT_FOUND, error.to_string()),
        Err(error) => (StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt::init();
    let setting = |name, default: &str| std::env::var(name).unwrap_or_else(|_| default.to_owned());
    let disque = Disque::new(&setting("DISQUE_URL", "localhost:7711"))?;

    // The channel closes at SIGTERM or Ctrl-C.
    let (running, mut stopped) = watch::channel(());
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::spawn(async move {
        tokio::select! { _ = terminate.recv() => {}, _ = tokio::signal::ctrl_c() => {} }
        drop(running);
    });

    let listener = TcpListener::bind(setting("LISTEN", "127.0.0.1:3000")).await?;
    tracing::info!("listening on {}", listener.local_addr()?);
    // A job's ID may contain a slash.
    let routes = Router::new().route("/mails", post(create_mail)).route("/mails/{*id}", get(read_result));
    let mut web_stopped = stopped.clone();
    let web = axum::serve(listener, routes.with_state(disque.clone()))
        .with_graceful_shutdown(async move { _ = web_stopped.changed().await });
    let worker = Worker::new(disque).concurrency(50).task(SEND, send).run_until(stopped.changed());

    tokio::try_join!(async { Ok::<_, Box<dyn std::error::Error>>(web.await?) }, async { Ok(worker.await?) })?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_request_enqueues_a_mail() {
        let (disque, mail) = (Disque::capture(), || Mail { to: "alice@example.com".into() });
        create_mail(State(disque.clone()), Json(mail())).await;
        assert_eq!(SEND.captured(&disque), [mail()]);
    }

    #[tokio::test]
    async fn a_mail_needs_an_address() {
        let outcome = send(Mail { to: "bob".into() }, Job::for_test(&Disque::capture())).await;
        assert_eq!(outcome, Err(Failure::from("bob is no address").for_good()));
    }
}
