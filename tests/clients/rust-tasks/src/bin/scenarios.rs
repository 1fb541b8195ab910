//! The application of the kind `rust`; ../faults/scenarios/README.md has its contract. With the argument `produce`, it
//! is its producer.

use std::collections::HashSet;
use std::error::Error;
use std::fmt::Display;
use std::io::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use disque::tasks::{AddOptions, Disque, Failure, Job, Next, Periodic, Success, Task, Worker};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;

type Outcome<T> = Result<T, Box<dyn Error>>;

/// The argument of the tasks, without the field `added`.
#[derive(Serialize, Deserialize)]
struct OldOrder {
    name: String,
    steps: String,
}

struct App(Value);

#[tokio::main(worker_threads = 2)]
async fn main() -> Outcome<()> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let app = App(serde_json::from_str(&std::env::var("SCENARIO_APP")?)?);
    let disque = Disque::new(text(&app.0["url"]))?.queue_prefix(text(&app.0["queue_prefix"]));
    if std::env::args().nth(1).as_deref() == Some("produce") {
        for line in std::io::stdin().lines() {
            match app.call(&disque, &line?).await {
                Ok(value) => println!("ok {value}"),
                Err(error) => println!("error {:?}", error.to_string()),
            }
        }
        Ok(())
    } else if app.0["has_new_field"] == true {
        app.work::<Value>(disque).await
    } else {
        app.work::<OldOrder>(disque).await
    }
}

impl App {
    fn task<Order>(&self, name: &str) -> Task<Order> {
        let mut task = Task::new(name.to_owned().leak());
        for (option, value) in self.0["tasks"][name].as_object().into_iter().flatten() {
            let count = value.as_u64().unwrap_or_default();
            task = match option.as_str() {
                "backoff" => task.backoff(seconds(value), seconds(value)),
                "concurrency" => task.concurrency(count as usize),
                "lease" => task.lease(seconds(value)),
                "max_attempts" => task.max_attempts(count as u32),
                "partitioned" => task.partitioned(),
                "time_limit" => task.time_limit(seconds(value)),
                "ttl" => task.ttl(seconds(value)),
                // A handler in Rust applies these itself.
                "retry_on" | "give_up_on" => task,
                _ => panic!("there is no option {option}"),
            };
        }
        self.0.get("enqueue_timeout").map_or(task, |timeout| task.enqueue_timeout(seconds(timeout)))
    }

    fn order(&self, name: &str, steps: &str) -> Value {
        let mut order = json!({ "name": name, "steps": steps });
        if self.0["has_new_field"] == true {
            order["added"] = json!("new");
        }
        order
    }

    async fn call(&self, disque: &Disque, line: &str) -> Outcome<String> {
        let handle =
            |task, id: &str| -> Outcome<_> { Ok(self.task::<Value>(task).handle(disque, id.parse()?)) };
        Ok(match Vec::from_iter(line.split(' '))[..] {
            ["ping"] => "pong".to_owned(),
            ["enqueue", task, name, steps] => {
                self.task(task).enqueue(disque, &self.order(name, steps)).await?.id().to_string()
            }
            ["prepare", task, name, steps] => {
                let check_after = Duration::from_secs(600);
                self.task(task).prepare(disque, &self.order(name, steps), check_after).await?.id().to_string()
            }
            ["debounce", delay, task, name, steps] => {
                let options =
                    AddOptions::new().key("k").rerun().replace().delay(Duration::from_secs(delay.parse()?));
                self.task(task)
                    .enqueue_with(disque, &self.order(name, steps), &options)
                    .await?
                    .id()
                    .to_string()
            }
            ["cancel", task, id] => u8::from(handle(task, id)?.cancel().await?).to_string(),
            ["discard", task, id] => u8::from(handle(task, id)?.discard().await?).to_string(),
            ["status", task, id] => handle(task, id)?.status().await?.state.to_string(),
            ["await_result", task, id, seconds] => {
                let timeout = Duration::from_secs_f64(seconds.parse()?);
                handle(task, id)?.cast::<Value>().result_within(timeout).await?.to_string()
            }
            ["enqueue_at_once", count, task, name, steps] => {
                let (task, mut calls) = (self.task(task), JoinSet::new());
                for _ in 0..count.parse::<u32>()? {
                    let (disque, order) = (disque.clone(), self.order(name, steps));
                    calls.spawn(async move { task.enqueue(&disque, &order).await.map(|job| job.id()) });
                }
                calls.join_all().await.into_iter().collect::<Result<HashSet<_>, _>>()?.len().to_string()
            }
            _ => panic!("there is no command {line}"),
        })
    }

    async fn work<Order: Serialize + DeserializeOwned + Send + 'static>(
        &self,
        disque: Disque,
    ) -> Outcome<()> {
        let mut terminate = signal(SignalKind::terminate())?;
        let mut worker = Worker::new(disque)
            .around(report_errors)
            .concurrency(self.0["slots"].as_u64().ok_or("no slots")? as usize);
        if let Some(grace) = self.0.get("grace") {
            worker = worker.grace(seconds(grace));
        }
        for (name, options) in self.0["tasks"].as_object().ok_or("no tasks")? {
            let options = options.clone();
            worker = worker
                .task(self.task(name), move |order: Order, job| run(json!(order), job, options.clone()));
            if self.0["has_final_hook"] == true {
                worker = worker.on_final_failure(self.task(name), |order: Order, _, _| {
                    report("final", text(&json!(order)["name"]), "-");
                    async { Ok::<_, Failure>(()) }
                });
            }
        }
        for schedule in self.0["schedules"].as_array().into_iter().flatten() {
            let name = text(&schedule["name"]);
            let periodic = Periodic::every(seconds(&schedule["every"])).name(name);
            let order = self.order(name, text(&schedule["steps"]));
            worker = worker.schedule(self.task(text(&schedule["task"])), periodic, &order);
        }
        report("starting", "worker", "-");
        report("ready", "worker", "-");
        if self.0["drops_worker"] == true {
            return tokio::select! {
                outcome = worker.run_until(std::future::pending::<()>()) => Ok(outcome?),
                _ = terminate.recv() => Ok(()),
            };
        }
        Ok(worker.run_until(terminate.recv()).await?)
    }
}

async fn report_errors(job: Job, next: Next) -> Result<Success, Failure> {
    next.await.inspect_err(|_| report("error", &job.id().to_string(), "Failure"))
}

async fn run(order: Value, job: Job, options: Value) -> Result<(), Failure> {
    let name = text(&order["name"]);
    report("started", name, job.id());
    for step in text(&order["steps"]).split(',') {
        fail_with_cause(name, step)?;
        if let Err(kind) = perform(name, step, &job).await {
            let is_final =
                options["give_up_on"] == kind || options.get("retry_on").is_some_and(|only| only != kind);
            return Err(if is_final { Failure::from(kind).for_good() } else { Failure::from(kind) });
        }
    }
    report("done", name, order["added"].as_str().unwrap_or("-"));
    Ok(())
}

fn fail_with_cause(name: &str, step: &str) -> Result<(), Failure> {
    let (step, cause) = step.split_once(':').unwrap_or_default();
    let wrap = |message: &str| {
        Failure::from_error(&Wrapper(message.to_owned(), format!("Transient: {cause}").into()))
    };
    match step {
        "try-again" => Err(wrap("busy").try_again_in(Duration::from_secs(3600))),
        "give-up" => Err(wrap("no use").for_good()),
        "wrap" => Err(wrap(&format!("Permanent: cannot insert {}{name}", "column, ".repeat(80)))),
        _ => Ok(()),
    }
}

/// An error with its cause.
#[derive(Debug)]
struct Wrapper(String, Box<dyn Error>);

impl Display for Wrapper {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl Error for Wrapper {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(&*self.1)
    }
}

async fn perform(name: &str, step: &str, job: &Job) -> Result<(), &'static str> {
    let (step, value) = step.split_once(':').unwrap_or((step, ""));
    let span = || Duration::from_secs_f64(value.parse().expect("the step has seconds"));
    match step {
        "ok" => {}
        "sleep" => tokio::time::sleep(span()).await,
        "hold" => {
            while !file(name).exists() {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
        "release" => std::fs::write(file(value), "").expect("the directory is writable"),
        "hang" => std::future::pending().await,
        "block" => std::thread::sleep(span()),
        "spin" => loop {
            std::hint::spin_loop();
        },
        "thread" => {
            let (name, span, job) = (name.to_owned(), span(), job.clone());
            let work = tokio::task::spawn_blocking(move || {
                std::thread::sleep(span);
                report("returned", &name, job.id());
            });
            work.await.expect("no panic");
        }
        "crash" => std::process::exit(137),
        "fail" => return Err("Transient"),
        "reject" => return Err("Permanent"),
        _ => panic!("there is no step {step}"),
    }
    Ok(())
}

fn report(word: &str, name: &str, detail: impl Display) {
    let line = format!("{word} {name} {} {detail}\n", std::process::id());
    let log = std::fs::File::options().append(true).open(file("events.log"));
    log.and_then(|mut log| log.write_all(line.as_bytes())).expect("the log is writable");
}

fn file(name: &str) -> PathBuf {
    PathBuf::from(std::env::var_os("SCENARIO_DIR").expect("the scenario sets it")).join(name)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn seconds(value: &Value) -> Duration {
    Duration::from_secs_f64(value.as_f64().expect("it is a number"))
}
