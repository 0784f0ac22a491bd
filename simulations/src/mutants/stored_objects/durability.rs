//! Stored responses at edges without a bucket that lose power right after an answer, or have no room.

use http::Method;

use super::drill::{Drill, EDGES, StepResult};

/// The edge that has deleted a response is down when one that had a copy returns.
pub(super) async fn power_loss(drill: &mut Drill) -> StepResult {
    let [first, absent, witness, _remote] = EDGES;
    drill.start(&[first, absent, witness], "").await?;
    let deleted = path(&drill.respond(absent, None).await?);
    drill.expect("retained", first, (Method::GET, &deleted), 200).await?;
    let kept = path(&drill.respond(absent, None).await?);
    drill.destroy(absent)?;
    drill.sleep(6).await;
    drill.expect("erased", first, (Method::DELETE, &deleted), 200).await?;
    drill.destroy(first)?;
    drill.destroy(witness)?;

    drill.start(&[witness], "").await?;
    for edge in [absent, first] {
        drill.start(&[edge], "").await?;
        drill.expect("erased", edge, (Method::GET, &deleted), 404).await?;
        drill.expect("retained", edge, (Method::GET, &kept), 200).await?;
    }
    Ok(())
}

/// The responses that no edge has room for return with their disk.
pub(super) async fn full_receiver(drill: &mut Drill) -> StepResult {
    let [stopping, full, ..] = EDGES;
    drill.start(&[stopping], "").await?;
    drill.start(&[full], "[responses]\nstored_bytes = 20000\n").await?;
    let own = path(&drill.respond(full, None).await?);
    let declined = path(&drill.respond(stopping, None).await?);
    drill.mesh.stop(stopping);
    drill.sleep(40).await;
    drill.destroy(stopping)?;
    drill.expect("retained", full, (Method::GET, &own), 200).await?;
    let status = drill.send(full, Method::GET, &declined).await?.status();
    drill.require("refused", status != 200, "a full edge has taken a response".to_owned());
    drill.start(&[stopping], "").await?;
    drill.expect("retained", stopping, (Method::GET, &declined), 200).await
}

fn path(id: &str) -> String {
    format!("/v1/responses/{id}")
}
