//! A proxy that hands one chosen request to the test instead of the broker.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread;

use ottla_protocol::api::ApiKey;
use ottla_protocol::batch::HEADER_BYTES;

struct Trap {
    api: ApiKey,
    requests_to_pass: usize,
    sender: Sender<HeldRequest>,
}

/// A request whose client is still waiting for the response.
pub struct HeldRequest {
    client: TcpStream,
    broker: TcpStream,
    frame: Vec<u8>,
}

impl HeldRequest {
    pub fn disconnect_client(&self) {
        self.client.shutdown(Shutdown::Both).unwrap();
    }

    /// Lets the broker handle the request, and discards the response.
    pub fn deliver(&mut self) {
        self.broker.write_all(&self.frame).unwrap();
        read_frame(&mut self.broker).unwrap();
    }
}

#[derive(Clone, Default)]
pub struct Proxy(Arc<Mutex<Option<Trap>>>);

impl Proxy {
    pub fn start(listener: TcpListener, broker: SocketAddr) -> Self {
        let proxy = Self::default();
        let shared = proxy.clone();
        thread::spawn(move || {
            for client in listener.incoming() {
                let proxy = shared.clone();
                thread::spawn(move || proxy.relay(client?, TcpStream::connect(broker)?));
            }
        });
        proxy
    }

    pub fn hold(&self, api: ApiKey, requests_to_pass: usize) -> Receiver<HeldRequest> {
        let (sender, receiver) = channel();
        *self.0.lock().unwrap() = Some(Trap {
            api,
            requests_to_pass,
            sender,
        });
        receiver
    }

    fn relay(&self, mut client: TcpStream, mut broker: TcpStream) -> io::Result<()> {
        loop {
            let frame = read_frame(&mut client)?;
            let api_key = i16::from_be_bytes([frame[4], frame[5]]);
            // A Produce request without records only asks for the throttle time.
            let is_empty = api_key == ApiKey::Produce.key() && frame.len() < HEADER_BYTES;
            if !is_empty && let Some(trap) = self.take_trap(api_key) {
                let held = HeldRequest {
                    client,
                    broker,
                    frame,
                };
                return trap.sender.send(held).map_err(io::Error::other);
            }
            broker.write_all(&frame)?;
            client.write_all(&read_frame(&mut broker)?)?;
        }
    }

    fn take_trap(&self, api_key: i16) -> Option<Trap> {
        let mut slot = self.0.lock().unwrap();
        let trap = slot.as_mut().filter(|it| it.api.key() == api_key)?;
        if trap.requests_to_pass == 0 {
            return slot.take();
        }
        trap.requests_to_pass -= 1;
        None
    }
}

fn read_frame(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut size = [0; 4];
    stream.read_exact(&mut size)?;
    let mut frame = size.to_vec();
    frame.resize(4 + u32::from_be_bytes(size) as usize, 0);
    stream.read_exact(&mut frame[4..])?;
    Ok(frame)
}
