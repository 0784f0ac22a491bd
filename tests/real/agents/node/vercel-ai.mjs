// A tool loop with the Vercel AI SDK and its default OpenAI provider, which uses the Responses API.
// Usage: vercel-ai.mjs MODEL PROMPT, with OPENAI_BASE_URL and OPENAI_API_KEY set.
import { readFile } from "node:fs/promises";
import { basename } from "node:path";
import process from "node:process";
import { openai } from "@ai-sdk/openai";
import { stepCountIs, streamText, tool } from "ai";
import { z } from "zod";

/**
 * Reads a file of the working directory.
 * @param {{file_path: string}} input
 * @returns {Promise<string>}
 */
function read(input) {
  return readFile(basename(input.file_path), "utf8");
}

const [model, prompt] = process.argv.slice(2);
const inputSchema = z.object({ file_path: z.string() });
const result = streamText({
  model: openai(model),
  providerOptions: { openai: { forceReasoning: true, reasoningEffort: "medium" } },
  tools: { read_file: tool({ description: "Reads a file.", inputSchema, execute: read }) },
  stopWhen: stepCountIs(8),
  prompt,
});
process.stdout.write(`${await result.text}\n`);
