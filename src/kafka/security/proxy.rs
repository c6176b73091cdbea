//! Reads the PROXY protocol header, versions 1 and 2, with which a load balancer names its client.

use std::io;
use std::net::{IpAddr, SocketAddr};

use ppp::{v1, v2};
use tokio::io::{AsyncRead, AsyncReadExt as _};

const V1_PREFIX: &[u8] = b"PROX";
const V1_BYTES_MAX: usize = 107;
const V2_PREFIX: &[u8] = b"\r\n\r\n";
const V2_FIXED_BYTES: usize = 16;
/// Enough for the addresses and the extensions that load balancers add.
const V2_BYTES_MAX: usize = 4 << 10;

/// Returns whether the first four bytes of a connection are those of a PROXY header.
#[must_use]
pub fn is_header(front: &[u8]) -> bool {
    front.starts_with(V1_PREFIX) || front.starts_with(V2_PREFIX)
}

/// Reads a header, and nothing after it. Returns the client's address, or `None` if the proxy has
/// opened the connection for itself, as for a health check.
///
/// # Errors
/// Returns the reader's errors, or `InvalidData` if the connection starts with anything else.
pub async fn read_header(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<SocketAddr>> {
    let invalid = |why: &str| io::Error::new(io::ErrorKind::InvalidData, why);
    let malformed = || invalid("the PROXY header is malformed or too long");
    let mut header = vec![0; V1_PREFIX.len()];
    reader.read_exact(&mut header).await?;

    let source: Option<(IpAddr, u16)> = if header == V1_PREFIX {
        while !header.ends_with(b"\n") && header.len() < V1_BYTES_MAX {
            header.push(reader.read_u8().await?);
        }
        let line = str::from_utf8(&header)
            .ok()
            .filter(|it| it.is_ascii() && it.ends_with("\r\n"));
        match line
            .and_then(|it| v1::Header::try_from(it).ok())
            .ok_or_else(malformed)?
            .addresses
        {
            v1::Addresses::Tcp4(it) => Some((it.source_address.into(), it.source_port)),
            v1::Addresses::Tcp6(it) => Some((it.source_address.into(), it.source_port)),
            v1::Addresses::Unknown => None,
        }
    } else if header == V2_PREFIX {
        header.resize(V2_FIXED_BYTES, 0);
        reader.read_exact(&mut header[V2_PREFIX.len()..]).await?;
        let length = V2_FIXED_BYTES + usize::from(u16::from_be_bytes([header[14], header[15]]));
        if length > V2_BYTES_MAX || !header.starts_with(v2::PROTOCOL_PREFIX) {
            return Err(malformed());
        }
        header.resize(length, 0);
        reader.read_exact(&mut header[V2_FIXED_BYTES..]).await?;
        let parsed = v2::Header::try_from(&header[..]).map_err(|_| malformed())?;
        match (parsed.command, parsed.addresses) {
            (v2::Command::Proxy, v2::Addresses::IPv4(it)) => {
                Some((it.source_address.into(), it.source_port))
            }
            (v2::Command::Proxy, v2::Addresses::IPv6(it)) => {
                Some((it.source_address.into(), it.source_port))
            }
            _ => None,
        }
    } else {
        return Err(invalid(
            "the address is among the listener's proxies, but sent no PROXY header: enable the \
             PROXY protocol in the load balancer, or use another listener",
        ));
    };
    Ok(source.map(|(address, port)| SocketAddr::new(address.to_canonical(), port)))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    fn v2(command: u8, family: u8, body: &[u8]) -> Vec<u8> {
        let length = u16::try_from(body.len()).unwrap().to_be_bytes();
        [v2::PROTOCOL_PREFIX, &[command, family], &length, body].concat()
    }

    #[test]
    fn a_header_names_the_client_and_leaves_the_following_bytes() {
        let addresses = [192, 0, 2, 7, 10, 0, 0, 1, 0, 80, 35, 132];
        let with_extension = [&addresses[..], &[0xea, 0, 1, 9]].concat();
        for (header, client) in [
            (
                b"PROXY TCP4 192.0.2.7 10.0.0.1 80 9092\r\n".to_vec(),
                Some("192.0.2.7:80"),
            ),
            (
                b"PROXY TCP6 ::ffff:192.0.2.7 ::1 80 9092\r\n".to_vec(),
                Some("192.0.2.7:80"),
            ),
            (b"PROXY UNKNOWN\r\n".to_vec(), None),
            (v2(0x21, 0x11, &with_extension), Some("192.0.2.7:80")),
            (v2(0x20, 0x11, &addresses), None),
            (v2(0x20, 0, &[]), None),
        ] {
            let bytes = [&header[..], b"next"].concat();
            let mut reader = &bytes[..];
            let read = read_header(&mut reader).now_or_never().unwrap().unwrap();
            assert_eq!(
                (read, reader),
                (client.map(|it| it.parse().unwrap()), &b"next"[..])
            );
        }
    }

    #[test]
    fn anything_else_is_refused() {
        for bytes in [
            b"\0\0\0\x20a Kafka request".to_vec(),
            b"PROXY TCP4 192.0.2.7 10.0.0.1 80\r\n".to_vec(),
            b"PROXY TCP4 192.0.2.7 10.0.0.1 80 9092\n".to_vec(),
            [&b"PROXY UNKNOWN "[..], &[b'x'; 200]].concat(),
            v2(0x21, 0x11, &[1, 2, 3]),
            v2(0x21, 0x11, &[0; 5000]),
        ] {
            let error = read_header(&mut &bytes[..])
                .now_or_never()
                .unwrap()
                .unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{bytes:?}");
        }
    }
}
