//! An HTTP/1.1 client that sends exactly what a test asks for, and scripts of requests.
//!
//! Each line of a script is `METHOD TARGET [BODY] -> EXPECTED`, or a comment that starts with `#`.
//! `EXPECTED` is either a JSON pattern for a response with status 200, or `error CODE [PATTERN]`.
//! An object pattern ignores the members that it does not name. In a pattern, `"*"` is any value,
//! `"-"` is an absent member, and `"~text"` is a string that contains the text.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::ClientConfig;
use serde_json::Value;

use crate::security::kit::{HOST, through_tls};

const PATIENCE: Duration = Duration::from_secs(90);

/// A port, and the headers to send to it. Each request has its own connection.
#[derive(Clone)]
pub struct Http {
    address: SocketAddr,
    headers: BTreeMap<String, String>,
    tls: Option<Arc<ClientConfig>>,
    /// The JSON strings that `$NAME` stands for in scripts.
    variables: BTreeMap<String, String>,
}

impl Http {
    pub fn new(address: SocketAddr) -> Self {
        let http = Self {
            address,
            headers: BTreeMap::new(),
            tls: None,
            variables: BTreeMap::new(),
        };
        http.with("host", &address.to_string())
            .with("connection", "close")
            .typed("application/json")
    }

    /// Sets a header, whose name is in lower case.
    pub fn with(&self, name: &str, value: &str) -> Self {
        let mut http = self.clone();
        http.headers.insert(name.to_owned(), value.to_owned());
        http
    }

    pub fn typed(&self, media_type: &str) -> Self {
        self.with("content-type", media_type)
    }

    pub fn basic(&self, user: &str, password: &str) -> Self {
        let encoded = STANDARD.encode(format!("{user}:{password}"));
        self.with("authorization", &format!("Basic {encoded}"))
    }

    pub fn over_tls(&self, config: Arc<ClientConfig>) -> Self {
        Self {
            tls: Some(config),
            ..self.clone()
        }
    }

    /// Makes `$name` in scripts stand for `text` as a JSON string.
    pub fn define(&self, name: &str, text: &str) -> Self {
        let mut http = self.clone();
        http.variables
            .insert(format!("${name}"), Value::from(text).to_string());
        http
    }

    /// Sends a request without waiting for its response. `line` is the method and the target.
    pub fn begin(&self, line: &str, body: impl AsRef<[u8]>) -> Exchange {
        let mut stream = match &self.tls {
            None => TcpStream::connect(self.address).unwrap(),
            Some(config) => {
                let client = through_tls(self.address, Arc::clone(config), HOST).unwrap();
                client.connection.stream().try_clone().unwrap()
            }
        };
        stream.set_read_timeout(Some(PATIENCE)).unwrap();

        let (mut headers, body) = (self.headers.clone(), body.as_ref());
        if !headers.contains_key("transfer-encoding") {
            headers
                .entry("content-length".to_owned())
                .or_insert(body.len().to_string());
        }
        let headers: String = headers
            .iter()
            .map(|(name, value)| format!("{name}: {value}\r\n"))
            .collect();
        let head = format!("{line} HTTP/1.1\r\n{headers}\r\n");
        stream.write_all(&[head.as_bytes(), body].concat()).unwrap();
        Exchange {
            stream: BufReader::new(stream),
            events: String::new(),
        }
    }

    pub fn send(&self, line: &str, body: impl AsRef<[u8]>) -> Response {
        self.begin(line, body).response()
    }

    pub fn get(&self, target: &str) -> Response {
        self.send(&format!("GET {target}"), "")
    }

    /// Runs a script to its end, and then reports every line that failed.
    #[track_caller]
    pub fn run(&self, script: &str) {
        let mut failures = Vec::new();
        for line in script
            .lines()
            .map(str::trim)
            .filter(|it| !it.is_empty() && !it.starts_with('#'))
        {
            // In reverse order, a name comes before the names that are its prefixes.
            let variables = self.variables.iter().rev();
            let expanded = variables.fold(line.to_owned(), |line, (name, text)| {
                line.replace(name, text)
            });
            let (request, expected) = expanded.rsplit_once(" -> ").unwrap();
            let mut words = request.splitn(3, ' ');
            let head = format!("{} {}", words.next().unwrap(), words.next().unwrap());
            let response = self.send(&head, words.next().unwrap_or_default());
            if !response.is(expected) {
                failures.push(format!("{line}\n    got {}", response.summary()));
            }
        }
        assert!(failures.is_empty(), "{}", failures.join("\n"));
    }
}

/// A request whose response has not been read to its end.
pub struct Exchange {
    stream: BufReader<TcpStream>,
    /// The part of an event stream that was received but not parsed yet.
    events: String,
}

/// A Server-Sent Event.
#[derive(Debug)]
pub struct Event {
    pub name: String,
    pub id: String,
    pub data: Value,
}

impl Event {
    /// Returns the offsets of the id, without the tag that names the topic.
    pub fn position(&self) -> &str {
        self.id.split_once('@').unwrap().0
    }
}

impl Exchange {
    pub fn socket(&self) -> &TcpStream {
        self.stream.get_ref()
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        assert_ne!(
            self.stream.read_line(&mut line).unwrap(),
            0,
            "the connection was closed"
        );
        line.trim_end().to_owned()
    }

    fn text(&mut self, length: usize) -> String {
        let mut bytes = vec![0; length];
        self.stream.read_exact(&mut bytes).unwrap();
        String::from_utf8(bytes).unwrap()
    }

    /// Reads the head, and the body unless it is a stream.
    pub fn response(&mut self) -> Response {
        let status = self.line().split(' ').nth(1).unwrap().parse().unwrap();
        let mut headers = BTreeMap::new();
        while let Some((name, value)) = self.line().split_once(':') {
            headers.insert(name.to_ascii_lowercase(), value.trim().to_owned());
        }
        let body = self.text(
            headers
                .get("content-length")
                .map_or(0, |it| it.parse().unwrap()),
        );
        Response {
            status,
            headers,
            body,
        }
    }

    /// Waits for the next event that has data.
    pub fn event(&mut self) -> Event {
        loop {
            let Some(end) = self.events.find("\n\n") else {
                let length = usize::from_str_radix(&self.line(), 16).unwrap();
                assert_ne!(length, 0, "the stream has ended");
                let chunk = self.text(length + 2);
                self.events.push_str(&chunk[..length]);
                continue;
            };
            let block: String = self.events.drain(..end + 2).collect();
            let fields: BTreeMap<_, _> =
                block.lines().filter_map(|it| it.split_once(": ")).collect();
            if let Some(data) = fields.get("data") {
                return Event {
                    name: (*fields.get("event").unwrap_or(&"message")).to_owned(),
                    id: (*fields.get("id").unwrap_or(&"")).to_owned(),
                    data: data.parse().unwrap(),
                };
            }
        }
    }
}

pub struct Response {
    pub status: u16,
    headers: BTreeMap<String, String>,
    pub body: String,
}

impl Response {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(String::as_str)
    }

    /// Returns the body, after checking the response like a line of a script.
    #[track_caller]
    pub fn assert(&self, expected: &str) -> Value {
        assert!(
            self.is(expected),
            "expected {expected}\n    got {}",
            self.summary()
        );
        self.body.parse().unwrap()
    }

    fn summary(&self) -> String {
        format!("{} {:.1500}", self.status, self.body)
    }

    fn is(&self, expected: &str) -> bool {
        let Ok(body) = self.body.parse::<Value>() else {
            return false;
        };
        let pattern = |text: &str| {
            text.parse()
                .unwrap_or_else(|error| panic!("{text}: {error}"))
        };
        let Some(error) = expected.strip_prefix("error ") else {
            return self.status == 200 && matches(&pattern(expected), &body);
        };
        let (code, more) = error.split_once(' ').unwrap_or((error, r#""*""#));
        self.status.to_string() == code[..3]
            && body["error_code"] == pattern(code)
            && body["message"].as_str().is_some_and(|it| !it.is_empty())
            && matches(&pattern(more), &body)
    }
}

pub fn matches(pattern: &Value, value: &Value) -> bool {
    match (pattern, value) {
        (Value::String(any), _) if any == "*" => true,
        (Value::String(part), Value::String(text)) if part.starts_with('~') => {
            text.contains(&part[1..])
        }
        (Value::Object(patterns), Value::Object(members)) if !patterns.is_empty() => {
            patterns.iter().all(|(name, pattern)| {
                members
                    .get(name)
                    .map_or(pattern == "-", |it| matches(pattern, it))
            })
        }
        (Value::Array(patterns), Value::Array(items)) => {
            patterns.len() == items.len()
                && patterns
                    .iter()
                    .zip(items)
                    .all(|(pattern, item)| matches(pattern, item))
        }
        _ => pattern == value,
    }
}
