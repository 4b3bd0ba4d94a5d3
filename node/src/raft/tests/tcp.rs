//! An election over real sockets, on the real clock. It may take any number of attempts.

use super::replicas::{Node, machines, tuning};
use farshore_core::catalogue::{Command, Reply};
use farshore_core::host::real::TcpNet;
use farshore_core::id::ClusterId;
use farshore_core::testing::HANG_LIMIT;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpSocket;
use tokio::time::{Instant, sleep};

/// Keeps the kernel from giving a port to another socket. This one does not listen, so a node can.
fn reserve_port() -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    socket
}

async fn retry<T>(what: &str, attempt: impl AsyncFn() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(found) = attempt().await {
            return found;
        }
        assert!(began.elapsed() < HANG_LIMIT, "never came true: {what}");
        sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_leader_is_elected_over_tcp() {
    let mut machines = machines(3, Arc::new(TcpNet));
    let ports = [(); 3].map(|()| reserve_port());
    for (machine, port) in machines.iter_mut().zip(&ports) {
        machine.addr = port.local_addr().unwrap().to_string();
    }
    let mut nodes = Vec::new();
    for machine in &machines {
        nodes.push(machine.start(&machines, tuning()).await);
    }
    let voters: Vec<_> = machines.iter().map(|machine| (machine.id, machine.addr.clone())).collect();
    nodes[0].raft.bootstrap(&voters).await.unwrap();
    let form = Command::FormCluster { cluster: ClusterId([7; 16]) };
    retry("the cluster forms", async || nodes[0].raft.propose(form.clone()).await.ok()).await;

    let leader = retry("one leads", async || nodes.iter().position(|node| node.raft.is_leader())).await;
    nodes.remove(leader).kill().await;
    let reply = retry("the others commit", async || nodes[0].put(&machines[0], 0).await.ok()).await;
    assert_eq!(reply, Reply::Done);
    let has_record = |node: &Node| node.raft.catalogue().view().unwrap().nodes().unwrap().len() == 1;
    retry("both apply it", async || nodes.iter().all(has_record).then_some(())).await;
}
