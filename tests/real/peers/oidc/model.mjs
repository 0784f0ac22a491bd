// A mock model server that answers every request with the same chat completion: node model.mjs PORT
import { createServer } from "node:http";

const completion = JSON.stringify({
  id: "chatcmpl-1",
  object: "chat.completion",
  created: 1,
  model: "smol",
  choices: [{ index: 0, message: { role: "assistant", content: "Hi" }, finish_reason: "stop" }],
  usage: { prompt_tokens: 1, completion_tokens: 1, total_tokens: 2 },
});

createServer((request, response) => {
  request.resume().on("end", () => response.setHeader("content-type", "application/json").end(completion));
}).listen(Number(process.argv[2]), "127.0.0.1");
