//! Large messages are parsed on the compute pool.

use super::*;
use crate::large_bodies::{counting_edge, large_text};

#[tokio::test]
async fn only_large_calls_and_results_become_jobs() {
    let old = MockMcpServer::start(true).await;
    let new = MockMcpServer::start(false).await;
    let mut catalog = stage::catalog("");
    add_server(&mut catalog, "old", &old);
    add_server(&mut catalog, "new", &new);
    let (world, jobs) = Box::pin(counting_edge(catalog)).await;
    let _central = world.fund_all(&[]);
    let client = McpClient::when_ready(&world).await;
    for tool in ["old__echo", "new__echo"] {
        for (text, is_large) in [("hi".to_owned(), false), (large_text(), true)] {
            let response = client.send(client.tool_call(tool, &text)).await.text();
            let is_echoed = last_message(&response)["result"]["content"][0]["text"] == text;
            assert!(is_echoed, "{tool}: {response:.300}");
            assert_eq!(jobs.take() > 0, is_large, "{tool}");
        }
    }
    assert!(world.receipts(4).await.iter().all(|receipt| receipt.cost == NanoUsd(100)));
}
