//! Clients of the nodes: commands as people type them, replies as text.

use disque::command::reply::ReplyContext;
use disque::command::{CommandTable, Runs, encode_reply};
use disque::engine::{ClientId, Control, Effects, Input, Reply, Request, Wait};
use disque::resp::{Next, Output, Protocol, RequestReader};
use disque::types::Millis;

use crate::net::{Net, NodeNumber};

/// A reply as RESP2 with blanks for line ends: `$5 hello`, `*-1`, `+OK`.
pub fn text_of(reply: &Reply, effects: &Effects) -> String {
    if let Reply::FoundQueues(found) = reply {
        return format!("{} found, {} unresolved", found.queues.len(), found.unresolved.len());
    }
    let context = ReplyContext { protocol: Protocol::Resp2, local_ip: None, port: 7711 };
    let mut output = Output::new();
    encode_reply(reply, effects, &context, &mut output);
    let mut bytes = Vec::new();
    while !output.is_empty() {
        let mut slices = [std::io::IoSlice::new(&[]); 16];
        let count = output.slices(&mut slices);
        slices[..count].iter().for_each(|slice| bytes.extend_from_slice(slice));
        let written = slices[..count].iter().map(|slice| slice.len()).sum();
        output.consume(written);
    }
    String::from_utf8_lossy(&bytes).trim_end().replace("\r\n", " ")
}

impl Net {
    /// A client connects to a node and sends a command; what it is answered is found with [`Net::answer`].
    pub fn send(&mut self, place: NodeNumber, line: &str) -> ClientId {
        self.try_send(place, line).unwrap_or_else(|error| panic!("{line}: {error}"))
    }

    /// The same for a command that may have wrong arguments.
    pub fn try_send(&mut self, place: NodeNumber, line: &str) -> Result<ClientId, String> {
        let client = self.new_client();
        self.submit(place, client, line, false)
    }

    /// Sends a command on one fixed connection, without awaiting its earlier replies.
    pub fn send_pipelined(&mut self, place: NodeNumber, line: &str) -> ClientId {
        let client = ClientId(self.new_client().0 << 24);
        self.submit(place, client, line, false).expect("the arguments are right")
    }

    /// A command as EXEC runs it, and its answer.
    pub fn call_in_transaction(&mut self, place: NodeNumber, line: &str) -> String {
        let client = self.new_client();
        self.submit(place, client, line, true).expect("the arguments are right");
        self.answer(place, client).expect("a transaction does not wait")
    }

    fn submit(
        &mut self,
        place: NodeNumber,
        client: ClientId,
        line: &str,
        is_in_transaction: bool,
    ) -> Result<ClientId, String> {
        // A last argument in quotes may have blanks.
        let (plain, quoted) = line.strip_suffix('"').and_then(|line| line.split_once(" \"")).unzip();
        let words: Vec<&[u8]> = plain.unwrap_or(line).split(' ').chain(quoted).map(str::as_bytes).collect();
        let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
        for word in &words {
            bytes.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
            bytes.extend_from_slice(word);
            bytes.extend_from_slice(b"\r\n");
        }
        let mut reader = RequestReader::new();
        assert!(matches!(reader.next(&bytes), Ok(Next::Request { .. })));
        let args = reader.args(&bytes);
        let spec = disque::command::resolve(&CommandTable::new(), &args).expect("the command exists");
        let Runs::InEngine(parse) = spec.runs else { panic!("{line} runs in the shell") };
        let mut request =
            parse(args).map_err(|error| String::from_utf8_lossy(error.text().as_ref()).into_owned())?;
        if let Request::GetJob(fetch) = &mut request
            && is_in_transaction
        {
            fetch.wait = Wait::No;
        }
        self.step(place, Input::Request { client, request });
        Ok(client)
    }

    /// The client's oldest answer that was not asked for yet.
    pub fn answer(&mut self, place: NodeNumber, client: ClientId) -> Option<String> {
        let answers = self.nodes[place].clients.get_mut(&client)?;
        (!answers.is_empty()).then(|| answers.remove(0))
    }

    /// A command and its answer, which must come within a second.
    pub fn call(&mut self, place: NodeNumber, line: &str) -> String {
        self.call_within(place, line, Millis(1000))
    }

    /// A command and its answer, which must come within `limit`.
    pub fn call_within(&mut self, place: NodeNumber, line: &str, limit: Millis) -> String {
        let client = self.send(place, line);
        self.await_answer(place, client, limit).unwrap_or_else(|| panic!("no answer to {line}"))
    }

    /// The client's answer, if it comes in time.
    pub fn await_answer(&mut self, place: NodeNumber, client: ClientId, limit: Millis) -> Option<String> {
        let there =
            |net: &mut Net| net.nodes[place].clients.get(&client).is_some_and(|answers| !answers.is_empty());
        self.run_until(limit, there)?;
        self.answer(place, client)
    }

    /// Adds a job; its ID.
    pub fn add_job(&mut self, place: NodeNumber, line: &str) -> String {
        let answer = self.call(place, line);
        answer.strip_prefix('+').unwrap_or_else(|| panic!("{line}: {answer}")).to_owned()
    }

    /// Takes a job from a queue, if there is one: its ID.
    pub fn take(&mut self, place: NodeNumber, queue: &str) -> Option<String> {
        let answer = self.call(place, &format!("GETJOB NOHANG FROM {queue}"));
        job_in(&answer)
    }

    /// The client's connection ends.
    pub fn hang_up(&mut self, place: NodeNumber, client: ClientId) {
        self.step(place, Input::ClientGone { client });
    }

    /// A field of SHOW, `None` if the node does not know the job.
    pub fn show(&mut self, place: NodeNumber, job: &str, field: &str) -> Option<String> {
        let answer = self.call(place, &format!("SHOW {job}"));
        let words: Vec<&str> = answer.split(' ').collect();
        let at = words.iter().position(|word| *word == field)?;
        let value = words[at + 1];
        Some(if let Some(number) = value.strip_prefix(':') {
            number.to_owned()
        } else if let Some(len) = value.strip_prefix('*') {
            len.to_owned()
        } else {
            words[at + 2].to_owned()
        })
    }

    /// The job's state at each node, `-` where it is not known.
    pub fn states(&mut self, job: &str) -> Vec<String> {
        let places: Vec<NodeNumber> = (0..self.nodes.len()).filter(|place| self.nodes[*place].up).collect();
        places.iter().map(|place| self.show(*place, job, "state").unwrap_or_else(|| "-".to_owned())).collect()
    }

    /// How many nodes know the job.
    pub fn holders(&mut self, job: &str) -> usize {
        self.states(job).iter().filter(|state| *state != "-").count()
    }

    /// How many jobs all living nodes know.
    pub fn jobs(&self) -> usize {
        self.nodes.iter().filter(|node| node.up).map(|node| node.engine.job_count()).sum()
    }

    pub fn set_default_replicate_min(&mut self, place: NodeNumber, copies: u16) {
        self.nodes[place].settings.default_replicate_min = copies;
        self.control(place, Control::Settings(self.nodes[place].settings.clone()));
    }

    /// Makes a node short of memory, so that it keeps no new copies, or ends that.
    pub fn set_short_of_memory(&mut self, place: NodeNumber, short: bool) {
        self.nodes[place].settings.maxmemory = if short { 1 << 20 } else { 0 };
        let settings = self.nodes[place].settings.clone();
        self.control(place, Control::Settings(settings));
        self.control(place, Control::ShellMemory(if short { (1 << 20) * 4 / 5 } else { 0 }));
    }

    /// The node's append-only file cannot be written, so that it refuses every replica, or can again.
    pub fn set_disk_failing(&mut self, place: NodeNumber, fails: bool) {
        self.nodes[place].disk_fails = fails;
        self.control(place, Control::DiskFailing(fails));
    }
}

/// The first job ID in an answer.
pub fn job_in(answer: &str) -> Option<String> {
    answer.split(' ').find(|word| word.len() == 40 && word.starts_with("D-")).map(str::to_owned)
}
