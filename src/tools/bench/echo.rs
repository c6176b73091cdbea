//! `ottla bench echo`: runs the open-loop load of `ottla bench latency` against a server that only
//! responds.
//!
//! The result is the part of a broker's latency that is due to the machine itself: sockets,
//! wake-ups and scheduling.

use std::process;
use std::sync::Arc;

use bytes::BytesMut;
use ottla_cli_common::connect::{Connect, DEFAULT_TIMEOUT, Failure};
use ottla_cli_common::login::Login;
use ottla_cli_common::output::print_product;
use ottla_client::{ClientError, Stream, newest, read_frame};
use ottla_notation::value;
use ottla_protocol::api::ApiKey;
use serde_json::json;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::blocking::BlockingStream;
use crate::frame::{ProduceFrames, ProduceParams};
use crate::latency::{FixedRateArgs, ProducerConnection, start};
use crate::meter::{Meter, TimingArgs, watch};
use crate::noise::Noise;
use crate::produce::seed;
use crate::schedule::Schedule;
use crate::setup::runtime;

/// The size of an echo response, which matches the size of a Produce response.
const RESPONSE_BYTES: usize = 64;

/// Measure the baseline latency of this machine.
///
/// Times the responses of a server that does no work, to show how much of `ottla bench latency` is
/// due to the machine.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Without --serve or --connect, a server process is started for the \
                  run.\n\nExamples:\n  ottla bench echo --rate 5000\n  ottla bench echo --serve \
                  0.0.0.0:7000\n  ottla bench echo --connect other-host:7000"
)]
pub struct Args {
    /// Run only the server, on this address. Port 0 picks a free port.
    #[arg(long, value_name = "ADDR", conflicts_with = "connect_to", value_parser = value::address)]
    serve: Option<String>,
    /// Connect to a running server at this address.
    #[arg(long = "connect", value_name = "HOST:PORT", value_parser = value::address)]
    connect_to: Option<String>,
    #[command(flatten)]
    pace: FixedRateArgs,
    #[command(flatten)]
    timing: TimingArgs,
}

pub(super) fn run(args: &Args) -> Result<(), Failure> {
    if let Some(address) = &args.serve {
        return runtime()?.block_on(serve(address));
    }

    let server = match &args.connect_to {
        Some(address) => Server {
            address: address.clone(),
            process: None,
        },
        None => Server::spawn()?,
    };
    let lanes = runtime()?.block_on(open(args, &server.address))?;
    let meter = Arc::new(Meter::default());
    let schedule = Schedule::new(args.pace.rate, lanes.len());
    let workers = start(lanes, schedule, &meter, |_, _, _, _| Ok(()), true)?;

    let mut timing = args.timing.clone();
    timing
        .broker_pid
        .extend(server.process.as_ref().map(process::Child::id));
    let connect = Connect {
        brokers: Vec::new(),
        timeout: DEFAULT_TIMEOUT,
        login: Login::default(),
    };
    let measured = watch(&meter, workers, &timing, &connect)?;
    let settings = json!({
        "rate": args.pace.rate, "connections": args.pace.connections, "record_size": args.pace.record_size,
    });
    measured.print("echo", &settings, args.timing.format)
}

/// The echo server for a run. If a child process was started for it, the process is killed on drop.
struct Server {
    address: String,
    process: Option<process::Child>,
}

impl Server {
    /// Starts the server in a child process, so that its CPU time is measured separately.
    fn spawn() -> Result<Self, Failure> {
        let io = |source| Failure::Io {
            what: "starting the server",
            source,
        };
        let program = std::env::current_exe().map_err(io)?;
        let mut command = process::Command::new(program);
        command
            .args(["bench", "echo", "--serve", "127.0.0.1:0"])
            .stdout(process::Stdio::piped());
        let mut server = Self {
            address: String::new(),
            process: Some(command.spawn().map_err(io)?),
        };

        let stdout = server
            .process
            .as_mut()
            .and_then(|process| process.stdout.take());
        let mut line = String::new();
        std::io::BufRead::read_line(
            &mut std::io::BufReader::new(stdout.expect("stdout is piped")),
            &mut line,
        )
        .map_err(io)?;
        server.address = line.trim().to_owned();
        Ok(server)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Some(process) = &mut self.process {
            // The process may have exited already.
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

async fn open(args: &Args, server: &str) -> Result<Vec<ProducerConnection>, Failure> {
    let connect = |source| ClientError::Connect {
        broker: server.to_owned(),
        source,
    };
    let shape = ProduceParams {
        topic: "ottla-bench",
        version: newest(ApiKey::Produce),
        acks: -1,
        timeout_ms: 0,
        record_bytes: args.pace.record_size as usize,
        batch_bytes: 0,
        producer: None,
    };
    let mut lanes = Vec::new();
    for at in 0..args.pace.connections {
        let stream = TcpStream::connect(server).await.map_err(connect)?;
        stream.set_nodelay(true).map_err(connect)?;
        let frames = ProduceFrames::new(&shape, &[0], Noise::new(seed() ^ u64::from(at))).map_err(
            |source| ClientError::Encode {
                broker: server.to_owned(),
                source,
            },
        )?;
        lanes.push(ProducerConnection {
            stream: BlockingStream::new(Stream::Plain(stream))?,
            broker: server.to_owned(),
            frames,
            version: shape.version,
        });
    }
    Ok(lanes)
}

async fn serve(address: &str) -> Result<(), Failure> {
    let io = |source| Failure::Io {
        what: "listening",
        source,
    };
    let listener = TcpListener::bind(address).await.map_err(io)?;
    print_product(&format!("{}\n", listener.local_addr().map_err(io)?))?;
    let mut connections = JoinSet::new();
    loop {
        let (stream, _) = listener.accept().await.map_err(io)?;
        connections.spawn(serve_connection(stream));
        while connections.try_join_next().is_some() {}
    }
}

/// Responds to every frame with a fixed-size frame that starts with the request's correlation id.
async fn serve_connection(mut stream: TcpStream) {
    let _ = stream.set_nodelay(true);
    let mut reply = BytesMut::zeroed(4 + RESPONSE_BYTES);
    reply[..4].copy_from_slice(
        &u32::try_from(RESPONSE_BYTES)
            .expect("a small number")
            .to_be_bytes(),
    );
    let mut spare = None;
    // The loop ends when the client disconnects or sends an invalid frame.
    while let Ok(Some(frame)) = read_frame(&mut stream, spare.take()).await {
        if let Some(id) = frame.get(4..8) {
            reply[4..8].copy_from_slice(id);
        }
        spare = Some(frame);
        if stream.write_all(&reply).await.is_err() {
            return;
        }
    }
}
