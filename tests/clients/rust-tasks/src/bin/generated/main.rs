//! The Rust program of ../values/test_generated.py, which describes it.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::pin::Pin;

use disque::tasks::{Disque, Error, Failure, Task, Worker};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use serde_json::value::RawValue;

type Map<T> = BTreeMap<String, T>;
type Call = Pin<Box<dyn Future<Output = Result<String, Error>>>>;

#[derive(Serialize, Deserialize)]
struct Arguments<T> {
    value: T,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Pair<First, Second> {
    first: First,
    second: Second,
}

#[derive(Deserialize)]
struct Case {
    values: Box<RawValue>,
}

struct Program {
    disque: &'static Disque,
    worker: Worker,
    /// The role that makes each call, and its task.
    calls: Vec<(&'static str, &'static str, Call)>,
}

fn grade<T: PartialEq + Debug>(values: &[T], value: &T) -> String {
    values.iter().position(|each| each == value).map_or_else(|| format!("got {value:?}"), |at| at.to_string())
}

fn declare<T>(mut program: Program, number: usize, values: &str) -> Program
where
    T: Clone + Debug + PartialEq + Serialize + DeserializeOwned + Send + Sync + 'static,
{
    let values: &[T] = serde_json::from_str::<Vec<T>>(values).expect("values of this type").leak();
    let names = ["takes", "bare", "gives"].map(|name| &*format!("{name}-{number}").leak());
    let (takes, bare) = (Task::<Arguments<T>, String>::new(names[0]), Task::<T, String>::new(names[1]));
    let (gives, disque) = (Task::<Arguments<usize>, T>::new(names[2]), program.disque);
    program.worker = (program.worker)
        .task(takes, move |data, _| async move { Ok::<_, Failure>(grade(values, &data.value)) })
        .task(bare, move |value, _| async move { Ok::<_, Failure>(grade(values, &value)) })
        .task(gives, move |index, _| async move { Ok::<_, Failure>(values[index.value].clone()) });
    for (index, value) in values.iter().enumerate() {
        let data = Arguments { value: value.clone() };
        let send = async move { Ok(takes.enqueue(disque, &data).await?.id().to_string()) };
        let send_bare = async move { Ok(bare.enqueue(disque, value).await?.id().to_string()) };
        let ask = async move {
            let handle = gives.enqueue(disque, &Arguments { value: index }).await?;
            Ok(grade(values, &handle.result().await?))
        };
        program.calls.push(("send", names[0], Box::pin(send)));
        program.calls.push(("send", names[1], Box::pin(send_bare)));
        program.calls.push(("ask", names[2], Box::pin(ask)));
    }
    program
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let [_, role, url, file] = &Vec::from_iter(std::env::args())[..] else { panic!("give three arguments") };
    let cases: Vec<Case> = serde_json::from_str(&std::fs::read_to_string(file)?)?;
    let disque = &*Box::leak(Box::new(Disque::new(url)?));
    let mut program = Program { disque, worker: Worker::new(disque.clone()), calls: Vec::new() };
    let types: &[fn(Program, usize, &str) -> Program] = &include!("types.rs");
    for (number, (declare, case)) in types.iter().zip(cases).enumerate() {
        program = declare(program, number, case.values.get());
    }
    if role == "work" {
        return Ok(program.worker.run_until(std::future::pending::<()>()).await?);
    }
    let mut output = BTreeMap::<&str, Vec<String>>::new();
    for (_, task, call) in program.calls.into_iter().filter(|(caller, ..)| caller == role) {
        output.entry(task).or_default().push(call.await.unwrap_or_else(|error| error.to_string()));
    }
    println!("{}", serde_json::to_string(&output)?);
    Ok(())
}
