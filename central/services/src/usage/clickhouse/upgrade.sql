ALTER TABLE {table}
    ADD COLUMN IF NOT EXISTS requested_model String,
    ADD COLUMN IF NOT EXISTS cache_write_1h UInt64,
    ADD COLUMN IF NOT EXISTS image_output UInt64,
    ADD COLUMN IF NOT EXISTS web_searches UInt32,
    ADD COLUMN IF NOT EXISTS service_tier String,
    ADD COLUMN IF NOT EXISTS rule String,
    ADD COLUMN IF NOT EXISTS rollout String,
    ADD COLUMN IF NOT EXISTS arm String,
    ADD COLUMN IF NOT EXISTS tool String,
    ADD COLUMN IF NOT EXISTS cache String,
    ADD COLUMN IF NOT EXISTS saved_nano UInt64,
    ADD COLUMN IF NOT EXISTS prompt_cache_saved_nano Int64,
    ADD COLUMN IF NOT EXISTS tool_uses String,
    ADD COLUMN IF NOT EXISTS reported_cost_nano Nullable(UInt64),
    ADD COLUMN IF NOT EXISTS environment String,
    ADD COLUMN IF NOT EXISTS labels Array(String),
    ADD COLUMN IF NOT EXISTS tags Array(String);
CREATE OR REPLACE VIEW {view} AS SELECT * FROM {table} FINAL;
