//! Loopback ports for tests whose nodes must know their address before they listen.

use tokio::net::TcpSocket;

/// Keeps the kernel from giving a port to another socket. It is bound but does not listen, so a
/// node can listen on the port, and connections are refused while none does.
pub(crate) struct ReservedPort {
    _socket: TcpSocket,
}

/// Returns a free address and its reservation.
pub(crate) fn reserve_port() -> (String, ReservedPort) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    (socket.local_addr().unwrap().to_string(), ReservedPort { _socket: socket })
}
