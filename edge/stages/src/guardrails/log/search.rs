//! Searches a tenant's content log, one segment at a time from the newest.

use std::io;

use base::{RegionName, WallMs};
use memchr::memmem;
use telemetry::rotating::or_absent;
use wire::catalog::Tenant;
use wire::edge_query::{ContentLogQuery, ContentReply, MAX_CONTENT_ENTRIES};

use super::segments::retention;
use super::{Command, ContentLogger, StoredEntry, settings_of};

/// A reply ends with the entry that takes it beyond this size.
const MAX_REPLY_BYTES: usize = 2 << 20;

/// A search in progress.
struct LogSearch {
    query: ContentLogQuery,
    /// The time of the oldest entry that is wanted and has not expired.
    since: WallMs,
    /// The region of the node that asks; `None` if the tenant's current settings exclude it.
    reader: Option<RegionName>,
    reply: ContentReply,
    bytes: usize,
}

impl ContentLogger {
    /// The entries that match `query` and that a node in the region `reader` may read.
    pub async fn search(&self, query: &ContentLogQuery, reader: &RegionName) -> ContentReply {
        let _turn = self.searches.acquire().await;
        let failed =
            |error: io::Error| ContentReply { error: Some(error.to_string()), ..ContentReply::default() };
        self.read(query, reader).await.unwrap_or_else(failed)
    }

    async fn read(&self, query: &ContentLogQuery, reader: &RegionName) -> io::Result<ContentReply> {
        let tenant = self.snapshots.load().catalog().tenants.get(&query.tenant).map(Tenant::id);
        let Some((settings, tenant)) = tenant.and_then(|id| Some((settings_of(&self.snapshots, &id)?, id)))
        else {
            return Ok(ContentReply::default());
        };
        let expired = self.host.wall().as_millis().saturating_sub(retention(&settings).as_secs() * 1_000);
        let mut search = LogSearch {
            query: query.clone(),
            since: query.since.unwrap_or_default().max(WallMs::from_millis(expired)),
            reader: settings.regions.contains(reader).then(|| reader.clone()),
            reply: ContentReply::default(),
            bytes: 0,
        };
        for segment in self.ask(|reply| Command::List(tenant, reply)).await? {
            if search.reply.more || (query.request.is_some() && !search.reply.entries.is_empty()) {
                break;
            }
            if segment.end >= search.since {
                let lines = or_absent(self.host.disk().read(&segment.path).await)?;
                search = self
                    .host
                    .compute(move || search.scan(&lines))
                    .await
                    .map_err(|_stopped| io::ErrorKind::Interrupted)?;
            }
        }
        Ok(search.reply)
    }
}

impl LogSearch {
    /// Adds the matches of one segment. A line that a crash has cut is skipped.
    fn scan(mut self, lines: &[u8]) -> Self {
        let request = self.query.request.map(|request| request.to_string());
        if request.as_ref().is_some_and(|request| memmem::find(lines, request.as_bytes()).is_none()) {
            return self;
        }
        let limit = self.query.limit.min(MAX_CONTENT_ENTRIES) as usize;
        for line in lines.rsplit(|byte| *byte == b'\n') {
            let Ok(StoredEntry { regions, entry }) = serde_json::from_slice(line) else { continue };
            let is_match = entry.at >= self.since
                && self.query.until.is_none_or(|until| entry.at < until)
                && self.query.key.as_ref().is_none_or(|key| *key == entry.key)
                && request.as_ref().is_none_or(|request| *request == entry.request);
            if !is_match {
                continue;
            }
            // Pages are addressed by time, so the next one could not continue the newest millisecond.
            let is_full = self.reply.entries.len() >= limit
                && self.reply.entries.first().is_none_or(|newest| entry.at < newest.at);
            if self.reader.as_ref().is_none_or(|reader| !regions.contains(reader)) {
                self.reply.withheld += 1;
            } else if is_full || self.bytes >= MAX_REPLY_BYTES {
                self.reply.more = true;
                break;
            } else {
                self.bytes += line.len();
                self.reply.entries.push(entry);
            }
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_has_all_entries_of_its_newest_millisecond() {
        let line = |at: u64| {
            format!(
                r#"{{"regions":["eu"],"entry":{{"request":"r","at":{at},"node":"n","key":"k","model":"m","input":[],"output":[],"truncated":false}}}}"#
            )
        };
        let tenant = "acme".parse().unwrap();
        let search = LogSearch {
            query: ContentLogQuery { tenant, request: None, key: None, since: None, until: None, limit: 2 },
            since: WallMs::default(),
            reader: "eu".parse().ok(),
            reply: ContentReply::default(),
            bytes: 0,
        };
        let reply = search.scan([4, 5, 5, 5].map(line).join("\n").as_bytes()).reply;
        assert_eq!((reply.entries.len(), reply.more), (3, true));
    }
}
