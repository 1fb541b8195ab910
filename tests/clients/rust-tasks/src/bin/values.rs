//! The Rust program of ../values/test_values.py, which describes it.
//! The kinds of value are those of serde's manual.

use std::collections::{BTreeMap, HashSet};
use std::fmt::Debug;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::pin::Pin;
use std::time::Duration;

use disque::tasks::{Disque, Error, Failure, Task, Worker};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

macro_rules! with_derives {
    ($($item:item)*) => { $(#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)] $item)* };
}

with_derives! {
    struct Arguments<T> { value: T }
    struct User { id: u32 }
    struct Cents(u32);
    struct Tree { children: Vec<Tree> }
    #[serde(deny_unknown_fields)]
    struct Offer { name: String, currency: String, tags: Vec<String> }
    struct Patch { name: String, note: Option<String> }
    struct Sparse { name: String, #[serde(skip_serializing_if = "Option::is_none")] note: Option<String> }
    #[serde(rename_all = "camelCase")]
    struct Camel { first_name: String }
    struct Flat { #[serde(flatten)] user: User, #[serde(flatten)] rest: BTreeMap<String, Value> }
    #[serde(rename_all = "lowercase")]
    enum Colour { Red, Mixed(u8, u8) }
    #[serde(tag = "kind", rename_all = "lowercase")]
    enum Payment { Card { cents: u32 }, Cash { cents: u32 } }
    #[serde(tag = "kind", content = "content")]
    enum Adjacent { User(User) }
    #[serde(tag = "kind", rename = "refund")]
    struct Refund { cents: u32 }
    #[serde(untagged)]
    enum Either { User(User), Camel(Camel) }
}

type Case = Pin<Box<dyn Future<Output = Result<String, Error>>>>;

struct Table {
    disque: Disque,
    worker: Worker,
    cases: BTreeMap<&'static str, Case>,
}

fn grade<T: PartialEq + Debug>(value: &T, expected: &T) -> String {
    if value == expected { "exact".to_owned() } else { format!("got {value:?}") }
}

impl Table {
    fn row<T>(mut self, name: &str, value: T) -> Table
    where
        T: Clone + Debug + PartialEq + Serialize + DeserializeOwned + Send + Sync + 'static,
    {
        let [argument, result] = ["argument", "result"].map(|role| &*format!("{role}: {name}").leak());
        let (takes, gives) = (Task::<Arguments<T>, String>::new(argument), Task::<(), T>::new(result));
        let (disque, sent) = &*Box::leak(Box::new((self.disque.clone(), Arguments { value })));
        self.worker = (self.worker)
            .task(takes, move |data, _| async move { Ok::<_, Failure>(grade(&data, sent)) })
            .task(gives, move |(), _| async move { Ok::<_, Failure>(sent.value.clone()) });
        let send = async move { takes.enqueue(disque, sent).await?.result().await };
        let read = async move { Ok(grade(&gives.enqueue(disque, &()).await?.result().await?, &sent.value)) };
        self.cases.extend([(argument, Box::pin(send) as Case), (result, Box::pin(read))]);
        self
    }
}

fn rows(table: Table) -> Table {
    let a = || "a".to_owned();
    let offer = Offer { name: a(), currency: "EUR".to_owned(), tags: Vec::new() };
    table
        .row("text", "größe ✓ \"quoted\"".to_owned())
        .row("text that looks like a marker", ",\"$disque.unset\":[\"a\"] \" \t :".to_owned())
        .row("integer", -7)
        .row("large integer", 1_u128 << 70)
        .row("float", 0.1)
        .row("boolean", true)
        .row("null", None::<u8>)
        .row("address", Ipv4Addr::new(192, 0, 2, 1))
        .row("path", PathBuf::from("a/b"))
        .row("enum", Colour::Red)
        .row("list", vec![1, 2])
        .row("tuple", (1, a()))
        .row("set", HashSet::from(['a', 'b', 'c']))
        .row("map", BTreeMap::from([(a(), 1)]))
        .row("integer keys", BTreeMap::from([(1, a())]))
        .row("any json", json!({ "a": [1, null, { "b": "c" }] }))
        .row("model", User { id: 1 })
        .row("wider row", User { id: 1 })
        .row("camel case", Camel { first_name: a() })
        .row("recursive model", Tree { children: vec![Tree { children: Vec::new() }] })
        .row("unset default", offer.clone())
        .row("unset default, extra forbidden", offer.clone())
        .row("nested unset defaults", BTreeMap::from([(a(), vec![offer])]))
        .row("unset nullable field", Patch { name: a(), note: None })
        .row("unset optional field", Sparse { name: a(), note: None })
        .row("tagged union", Payment::Cash { cents: 5 })
        .row("untagged union", Either::Camel(Camel { first_name: a() }))
        .row("externally tagged enum", Colour::Mixed(1, 2))
        .row("adjacently tagged enum", Adjacent::User(User { id: 1 }))
        .row("tagged struct", Refund { cents: 5 })
        .row("flattened struct", Flat { user: User { id: 1 }, rest: BTreeMap::from([(a(), json!(1))]) })
        .row("newtype struct", Cents(5))
        .row("seconds and nanoseconds", Duration::from_millis(1500))
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let [_, role, url, window] = &Vec::from_iter(std::env::args())[..] else { panic!("give three arguments") };
    let disque = Disque::new(url)?;
    let worker = Worker::new(disque.clone()).deploy_window(Duration::from_secs(window.parse()?));
    let Table { worker, cases, .. } = rows(Table { disque, worker, cases: BTreeMap::new() });
    if role == "work" {
        println!("{}", Value::from_iter(cases.into_keys()));
        return Ok(worker.run_until(std::future::pending::<()>()).await?);
    }
    let names: HashSet<String> = serde_json::from_reader(std::io::stdin())?;
    let mut grades = json!({});
    for (name, case) in cases.into_iter().filter(|(name, _)| names.contains(*name)) {
        grades[name] = case.await.unwrap_or_else(|error| error.to_string()).into();
    }
    println!("{grades}");
    Ok(())
}
