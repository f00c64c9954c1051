// Uses the MCP server through the TypeScript SDK: 1.12 for revision 2025-03-26, else the current one.
import assert from "node:assert/strict";

const [revision, transport, job, python] = process.argv.slice(2);
const isOld = revision === "2025-03-26";
const modules = isOld
  ? ["index", "streamableHttp", "stdio"].map((name) => `mcp-sdk-1.12/client/${name}.js`)
  : ["@modelcontextprotocol/client", "@modelcontextprotocol/client/stdio"];
const sdk = Object.assign({}, ...(await Promise.all(modules.map((name) => import(name)))));

function connection() {
  if (transport === "stdio") {
    return new sdk.StdioClientTransport({ command: python, args: ["-m", "croncord", "mcp"], env: process.env });
  }
  const headers = { Authorization: `Bearer ${process.env.CRONCORD_TOKEN}` };
  return new sdk.StreamableHTTPClientTransport(new URL("/mcp", process.env.CRONCORD_URL), { requestInit: { headers } });
}

async function call(name, args, isError = false) {
  const result = await client.callTool({ name, arguments: args });
  assert.equal(result.isError, isError, result.content[0].text);
  return JSON.parse(result.content[0].text);
}

const options = revision === "2026-07-28" ? { versionNegotiation: { mode: "auto" } } : {};
const client = new sdk.Client({ name: "test", version: "1" }, options);
const errors = [];
client.onerror = (error) => errors.push(error);
await client.connect(connection());
// 1.12 does not report the revision, but refuses any later one.
if (!isOld) assert.equal(client.getNegotiatedProtocolVersion(), revision);

const { tools } = await client.listTools();
assert.equal(tools.find((tool) => tool.name === "run_job").annotations.readOnlyHint, false);

const start = { job, key: "run-1", parameters: { RATE: 0.5 }, business_date: null };
let run = await call("run_job", start);
while (!run.finished_at) run = await call("get_run", { run: run.id, wait: 15 });
assert.equal(run.state, "succeeded");
assert.equal((await call("read_output", { run: run.id })).untrusted_output, "rate 0.5\n");
assert.equal((await call("run_job", start)).id, run.id);
assert.match((await call("list_runs", { job: `${job}x` }, true)).error, /not found/);
await assert.rejects(client.callTool({ name: "nope", arguments: {} }), { code: -32602 });

assert.deepEqual(errors, []);
await client.close();
