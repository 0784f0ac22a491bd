//! Reads the header of the PROXY protocol, versions 1 and 2, and no byte beyond it.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use tokio::io::{AsyncRead, AsyncReadExt as _};

const V2_SIGNATURE: [u8; 12] = *b"\r\n\r\n\0\r\nQUIT\n";

/// The protocol's limit on a line of version 1.
const MAX_V1_BYTES: usize = 107;

/// Room for the addresses and the extensions that load balancers add.
const MAX_V2_BYTES: usize = 4_096;

/// The client's address; `None` for a connection that has no IP client, such as the proxy's health check.
///
/// # Errors
/// If the stream does not begin with a valid header.
pub(super) async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<IpAddr>> {
    // The shortest header of version 1 has 15 bytes.
    let mut start = [0; 12];
    stream.read_exact(&mut start).await?;
    if start == V2_SIGNATURE {
        let mut head = [0; 4];
        stream.read_exact(&mut head).await?;
        let [command, family, high, low] = head;
        let length =
            Some(usize::from(u16::from_be_bytes([high, low]))).filter(|length| *length <= MAX_V2_BYTES);
        let mut block = vec![0; length.ok_or_else(malformed)?];
        stream.read_exact(&mut block).await?;
        return binary_source(command, family, &block).ok_or_else(malformed);
    }
    let mut line = start.to_vec();
    while !line.ends_with(b"\r\n") {
        if !line.starts_with(b"PROXY ") || line.len() >= MAX_V1_BYTES {
            return Err(malformed());
        }
        line.push(stream.read_u8().await?);
    }
    text_source(&line).ok_or_else(malformed)
}

fn malformed() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "a trusted proxy sent no valid PROXY header")
}

/// The outer `None` means malformed.
fn binary_source(command: u8, family: u8, block: &[u8]) -> Option<Option<IpAddr>> {
    const LOCAL: u8 = 0x20;
    const PROXY: u8 = 0x21;
    // A block begins with two addresses and two ports.
    match (command, family >> 4) {
        (LOCAL, _) | (PROXY, 0 | 3) => Some(None),
        (PROXY, 1) if block.len() >= 12 => Some(Some(IpAddr::from(*block.first_chunk::<4>()?))),
        (PROXY, 2) if block.len() >= 36 => Some(Some(IpAddr::from(*block.first_chunk::<16>()?))),
        _other => None,
    }
}

/// The outer `None` means malformed.
fn text_source(line: &[u8]) -> Option<Option<IpAddr>> {
    let words: Vec<_> = std::str::from_utf8(line).ok()?.trim_end().split(' ').collect();
    match words.as_slice() {
        ["PROXY", "UNKNOWN", ..] => Some(None),
        ["PROXY", "TCP4", source, _, _, _] => Some(Some(source.parse::<Ipv4Addr>().ok()?.into())),
        ["PROXY", "TCP6", source, _, _, _] => Some(Some(source.parse::<Ipv6Addr>().ok()?.into())),
        _other => None,
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use proptest::prelude::*;

    use super::*;

    /// The address and the number of unread bytes; `None` for an error.
    fn parse(mut bytes: &[u8]) -> Option<(Option<IpAddr>, usize)> {
        let Some(result) = read(&mut bytes).now_or_never() else { panic!("reading a slice does not wait") };
        Some((result.ok()?, bytes.len()))
    }

    fn binary(head: [u8; 4], block: &[u8]) -> Vec<u8> {
        [&V2_SIGNATURE[..], &head[..], block, &b"GET"[..]].concat()
    }

    #[test]
    fn both_versions_give_the_source_and_leave_the_request_unread() {
        let v4 = Some(IpAddr::from([192, 0, 2, 1]));
        let v6 = "2001:db8::1".parse::<Ipv6Addr>().unwrap();
        assert_eq!(parse(b"PROXY TCP4 192.0.2.1 10.0.0.1 5000 443\r\nGET"), Some((v4, 3)));
        assert_eq!(parse(b"PROXY TCP6 2001:db8::1 ::1 5000 443\r\nGET"), Some((Some(v6.into()), 3)));
        assert_eq!(parse(b"PROXY UNKNOWN\r\nGET"), Some((None, 3)));
        let with_extension = [192, 0, 2, 1, 10, 0, 0, 1, 0, 1, 0, 2, 4, 0, 0];
        assert_eq!(parse(&binary([0x21, 0x11, 0, 15], &with_extension)), Some((v4, 3)));
        let block = [&v6.octets()[..], &[0; 20][..]].concat();
        assert_eq!(parse(&binary([0x21, 0x21, 0, 36], &block)), Some((Some(v6.into()), 3)));
        assert_eq!(parse(&binary([0x20, 0, 0, 0], &[])), Some((None, 3)));
    }

    #[test]
    fn a_missing_short_or_endless_header_is_an_error() {
        assert_eq!(parse(b"GET / HTTP/1.1\r\n\r\n"), None);
        assert_eq!(parse(b"PROXY TCP4 ::1 ::1 1 2\r\n"), None);
        assert_eq!(parse(format!("PROXY UNKNOWN {}\r\n", "x".repeat(200)).as_bytes()), None);
        assert_eq!(parse(&binary([0x21, 0x11, 0, 4], &[192, 0, 2, 1])), None);
        assert_eq!(parse(&binary([0x21, 0x11, 0x20, 0], &[0; 0x2000])), None);
    }

    proptest! {
        #[test]
        fn a_binary_header_consumes_exactly_its_stated_length(
            command in 0x1f_u8..0x23, family: u8, block in prop::collection::vec(any::<u8>(), 0..48),
        ) {
            let bytes = binary([command, family, 0, u8::try_from(block.len()).unwrap()], &block);
            prop_assert!(parse(&bytes).is_none_or(|(_address, unread)| unread == 3));
        }
    }

    #[test]
    fn a_mutated_text_header_ends_at_its_first_line_break() {
        let samples = ["PROXY TCP4 192.0.2.1 10.0.0.1 5000 443\r\nGET", "PROXY TCP6 ::2 ::1 1 2\r\n\r\n"];
        fuzzing::check(&samples, |bytes| {
            let Some((_address, unread)) = parse(bytes) else { return };
            let header = &bytes[..bytes.len() - unread];
            assert_eq!(header.windows(2).position(|pair| pair == b"\r\n"), Some(header.len() - 2));
        });
    }
}
