//! The worker program `rust` of the fault matrix. README.md has its contract.

use std::env;
use std::error::Error;
use std::io::{Write as _, stdin};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use disque::client::{AddOptions, Client, Config, Failure, Job, JobContext, Worker};
use signal_hook::consts::SIGTERM;
use signal_hook::iterator::Signals;

fn main() -> Result<(), Box<dyn Error>> {
    let mut config = Config::new(&env::var("FAULTS_URL")?)?;
    if let Ok(authority) = env::var("FAULTS_CA") {
        config = config.authorities(authority).certificate(env::var("FAULTS_CERT")?, env::var("FAULTS_KEY")?);
    }
    match &*env::var("FAULTS_ROLE")? {
        "add" => produce(config),
        "serve" => serve(&config),
        _ => work(&config),
    }
}

/// The worker installs no signal handler, so the application's own one stops it and ends the server with the process.
fn serve(config: &Config) -> Result<(), Box<dyn Error>> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    std::thread::spawn(move || {
        for mut socket in listener.incoming().flatten() {
            let _ = socket.write_all(b"HTTP/1.0 204 No Content\r\n\r\n");
        }
    });
    work(config)
}

fn produce(config: Config) -> Result<(), Box<dyn Error>> {
    let mut client = Client::new(config);
    let options = AddOptions::new().retry(Duration::from_secs(env::var("FAULTS_RETRY")?.parse()?));
    for line in stdin().lines() {
        let line = line?;
        let (queue, body) = line.split_once(' ').ok_or("no body")?;
        let (name, _) = body.split_once(' ').ok_or("no action")?;
        let added = client.add_job_with(queue, body, &options).inspect_err(|error| eprintln!("{error}"));
        println!("{} {name}", if added.is_ok() { "added" } else { "failed" });
    }
    Ok(())
}

fn work(config: &Config) -> Result<(), Box<dyn Error>> {
    // Backtraces would slow the poison jobs down.
    std::panic::set_hook(Box::new(|panic| eprintln!("{panic}")));
    let mut signals = Signals::new([SIGTERM])?;
    let workers = [(); 2].map(|()| Worker::new(config.clone(), ["first", "second"]));
    let stops = workers.each_ref().map(Worker::stop_handle);
    std::thread::spawn(move || signals.forever().for_each(|_| stops.iter().for_each(|stop| stop.stop())));
    for thread in workers.map(|worker| std::thread::spawn(move || worker.run_with(handle))) {
        thread.join().map_err(|_| "a worker panicked")??;
    }
    Ok(())
}

fn handle(job: &Job, context: &mut JobContext) -> Result<(), Failure> {
    let (name, action) = std::str::from_utf8(&job.body)?.split_once(' ').ok_or("no action")?;
    println!("started {name}");
    match action {
        "ok" => {}
        "sleep" => std::thread::sleep(Duration::from_secs(2)),
        "hold" => {
            let file = Path::new(&env::var("FAULTS_DIR")?).join(name);
            while !file.exists() {
                std::thread::sleep(Duration::from_millis(20));
            }
        }
        "exit" => panic!("this job always panics"),
        "big" => assert!(!context.set_result(vec![b'x'; 70_000])),
        "fork" => {
            let mut producer = Command::new(env::current_exe()?);
            let mut child =
                producer.env("FAULTS_ROLE", "add").stdin(Stdio::piped()).stdout(Stdio::null()).spawn()?;
            writeln!(child.stdin.take().ok_or("no pipe")?, "first {name}.child ok")?;
            child.wait()?;
        }
        _ => return Err("this job always fails".into()),
    }
    println!("done {name}");
    Ok(())
}
