//! Administrative requests outside the measured load, in each server's protocol: creates and removes queues, and
//! counts jobs and blocked clients.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::time::Duration;

use redis_protocol::resp2::types::OwnedFrame;
use serde_json::{Value, json};

use super::adapter::{Adapter, CONSUMER, hello};
use super::control::Control;
use super::endpoint::{Endpoint, Stream};
use super::fault::Fault;
use super::peer::{Peer, Protocol};

/// How many queues are prepared with one round trip.
const CHUNK: usize = 1_000;
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);
/// The NATS redelivery timeout in nanoseconds, longer than any run.
const ACK_WAIT: u64 = 36_000_000_000_000;
/// How many NATS pull requests may wait at a time.
const MAX_WAITING: u32 = 65_536;
/// The subject to which NATS sends the replies for this connection.
const INBOX: &str = "_INBOX.side";

/// A blocking connection for administrative requests.
pub(super) enum AdminConnection {
    Resp(Control),
    Beanstalkd(Lines),
    Nats(Lines),
}

impl AdminConnection {
    pub(super) fn open(address: &Endpoint, peer: Peer) -> Result<AdminConnection, Fault> {
        Ok(match peer.protocol() {
            Protocol::Resp => AdminConnection::Resp(Control::open(address)?),
            Protocol::Beanstalkd => AdminConnection::Beanstalkd(Lines::open(address)?),
            Protocol::Nats => {
                let mut lines = Lines::open(address)?;
                // Skips the INFO line with which a NATS server greets.
                lines.line()?;
                lines.send(&hello(INBOX.as_bytes()))?;
                AdminConnection::Nats(lines)
            }
        })
    }

    /// Makes sure that the queues exist and are empty. Fails if a queue already has jobs.
    pub(super) fn prepare(&mut self, adapter: &Adapter) -> Result<(), Fault> {
        let in_use = |queue: &[u8], jobs: i64| match jobs {
            0 => Ok(()),
            jobs => Err(Fault::QueueInUse { queue: String::from_utf8_lossy(queue).into_owned(), jobs }),
        };
        match self {
            AdminConnection::Resp(control) => {
                let lengths = of_every_queue(control, adapter, Adapter::write_len)?;
                for (queue, length) in adapter.queues.iter().zip(lengths) {
                    match length {
                        OwnedFrame::Integer(jobs) => in_use(queue, jobs)?,
                        other => return Err(Fault::Malformed(format!("{other:?}"))),
                    }
                }
                of_every_queue(control, adapter, Adapter::write_create).map(drop)
            }
            AdminConnection::Beanstalkd(lines) => {
                let queue = &adapter.queues[0];
                let name = String::from_utf8_lossy(queue).into_owned();
                let jobs = ["current-jobs-ready", "current-jobs-reserved", "current-jobs-delayed"];
                let stats = lines.yaml(&format!("stats-tube {name}"))?;
                in_use(queue, jobs.iter().filter_map(|field| yaml_number(&stats, field)).sum())
            }
            AdminConnection::Nats(lines) => {
                let stream = String::from_utf8_lossy(&adapter.queues[0]).into_owned();
                let info = lines.api(&format!("STREAM.INFO.{stream}"), &json!({}))?;
                in_use(&adapter.queues[0], info["state"]["messages"].as_i64().unwrap_or(0))?;
                self.remove(adapter)?;
                self.create_stream(&stream, adapter)
            }
        }
    }

    /// Creates the NATS stream that serves as the queue, and its consumer.
    fn create_stream(&mut self, stream: &str, adapter: &Adapter) -> Result<(), Fault> {
        let AdminConnection::Nats(lines) = self else { return Ok(()) };
        let config = json!({
            "name": stream, "subjects": [stream], "retention": "workqueue", "num_replicas": adapter.replicate.unwrap_or(1),
            "storage": if adapter.file_store { "file" } else { "memory" },
        });
        accepted(&lines.api(&format!("STREAM.CREATE.{stream}"), &config)?)?;
        let consumer = json!({"stream_name": stream, "config": {
            "durable_name": CONSUMER, "ack_policy": "explicit", "ack_wait": ACK_WAIT, "max_ack_pending": -1,
            "max_waiting": MAX_WAITING,
        }});
        accepted(&lines.api(&format!("CONSUMER.DURABLE.CREATE.{stream}.{CONSUMER}"), &consumer)?)
    }

    /// Removes the queues on servers that keep empty ones.
    pub(super) fn remove(&mut self, adapter: &Adapter) -> Result<(), Fault> {
        match self {
            AdminConnection::Resp(control) => {
                of_every_queue(control, adapter, Adapter::write_remove).map(drop)
            }
            AdminConnection::Beanstalkd(_) => Ok(()),
            AdminConnection::Nats(lines) => {
                let stream = String::from_utf8_lossy(&adapter.queues[0]).into_owned();
                lines.api(&format!("STREAM.DELETE.{stream}"), &json!({})).map(drop)
            }
        }
    }

    /// Returns how many clients are blocked waiting for jobs.
    pub(super) fn waiting_clients(&mut self, adapter: &Adapter) -> Result<u64, Fault> {
        Ok(match self {
            AdminConnection::Resp(control) => control.info("blocked_clients")?.unwrap_or(0),
            AdminConnection::Beanstalkd(lines) => {
                yaml_number(&lines.yaml("stats")?, "current-waiting").unwrap_or(0).unsigned_abs()
            }
            AdminConnection::Nats(lines) => {
                let stream = String::from_utf8_lossy(&adapter.queues[0]).into_owned();
                let info = lines.api(&format!("CONSUMER.INFO.{stream}.{CONSUMER}"), &json!({}))?;
                info["num_waiting"].as_u64().unwrap_or(0)
            }
        })
    }
}

/// Sends the requests that `write` produces for each queue, pipelined in chunks, and returns all replies.
fn of_every_queue(
    control: &mut Control,
    adapter: &Adapter,
    write: fn(&Adapter, &mut Vec<u8>, u32) -> usize,
) -> Result<Vec<OwnedFrame>, Fault> {
    let mut replies = Vec::new();
    let queues = adapter.queues.len();
    for start in (0..queues).step_by(CHUNK) {
        let mut bytes = Vec::new();
        let chunk = start..queues.min(start + CHUNK);
        let requests = chunk.map(|queue| write(adapter, &mut bytes, queue as u32)).sum();
        control.send(&bytes)?;
        for _ in 0usize..requests {
            replies.push(control.reply()?);
        }
    }
    Ok(replies)
}

/// A blocking connection for a line-based protocol: beanstalkd or NATS.
pub(super) struct Lines {
    reader: BufReader<Stream>,
}

impl Lines {
    fn open(address: &Endpoint) -> Result<Lines, Fault> {
        let stream = address.connect()?;
        stream.socket.set_read_timeout(Some(REPLY_TIMEOUT))?;
        Ok(Lines { reader: BufReader::new(stream) })
    }

    fn send(&mut self, bytes: &[u8]) -> Result<(), Fault> {
        Ok(self.reader.get_mut().write_all(bytes)?)
    }

    fn line(&mut self) -> Result<String, Fault> {
        let mut line = String::new();
        if self.reader.read_line(&mut line)? == 0 {
            return Err(Fault::Closed);
        }
        Ok(line.trim_end().to_string())
    }

    /// Reads the payload that follows `line`, whose last field is the payload's length.
    fn data(&mut self, line: &str) -> Result<Vec<u8>, Fault> {
        let len: usize = line
            .rsplit(' ')
            .next()
            .and_then(|digits| digits.parse().ok())
            // A length of 16 MiB or more counts as malformed.
            .filter(|len| *len < 1 << 24)
            .ok_or_else(|| Fault::Malformed(line.to_string()))?;
        let mut data = vec![0; len + 2];
        self.reader.read_exact(&mut data)?;
        data.truncate(len);
        Ok(data)
    }

    /// Sends a beanstalkd statistics command and returns its YAML, which is empty for an unknown tube.
    fn yaml(&mut self, command: &str) -> Result<String, Fault> {
        self.send(format!("{command}\r\n").as_bytes())?;
        match self.line()?.as_str() {
            "NOT_FOUND" => Ok(String::new()),
            line if line.starts_with("OK ") => Ok(String::from_utf8_lossy(&self.data(line)?).into_owned()),
            other => Err(Fault::Refused(other.to_string())),
        }
    }

    /// Sends a JetStream API request and returns the JSON response, which may describe an error.
    fn api(&mut self, subject: &str, request: &Value) -> Result<Value, Fault> {
        let payload = request.to_string();
        let publish = format!("PUB $JS.API.{subject} {INBOX} {}\r\n{payload}\r\n", payload.len());
        self.send(publish.as_bytes())?;
        loop {
            let line = self.line()?;
            if line == "PING" {
                self.send(b"PONG\r\n")?;
            } else if line.starts_with("MSG ") {
                let data = self.data(&line)?;
                return serde_json::from_slice(&data).map_err(|error| Fault::Malformed(error.to_string()));
            } else if line.starts_with("HMSG ") {
                self.data(&line)?;
                return Err(Fault::Refused("no answer; does the server run with --jetstream?".to_string()));
            } else if line.starts_with("-ERR") {
                return Err(Fault::Refused(line));
            }
        }
    }
}

/// Turns a JetStream response that describes an error into a `Fault`.
fn accepted(answer: &Value) -> Result<(), Fault> {
    match answer.get("error") {
        None => Ok(()),
        Some(error) => Err(Fault::Refused(error.to_string())),
    }
}

fn yaml_number(text: &str, field: &str) -> Option<i64> {
    text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(": ")?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_of_beanstalkd_are_found_by_their_whole_name() {
        let text = "---\nname: q\ncurrent-jobs-ready-x: 9\ncurrent-jobs-ready: 3\n";
        assert_eq!(yaml_number(text, "current-jobs-ready"), Some(3));
        assert_eq!(yaml_number(text, "current-jobs"), None);
    }

    #[test]
    fn errors_of_jetstream_are_refusals() {
        assert!(accepted(&json!({"config": {}})).is_ok());
        assert!(matches!(accepted(&json!({"error": {"code": 400}})), Err(Fault::Refused(_))));
    }
}
