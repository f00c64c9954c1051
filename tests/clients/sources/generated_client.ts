// Calls a node with the types that openapi-typescript generated.
import createClient from "openapi-fetch";
import type { components, paths } from "./api.js";

declare const process: { env: Record<string, string> };

const client = createClient<paths>({
  baseUrl: process.env.CRONCORD_URL,
  headers: { Authorization: `Bearer ${process.env.CRONCORD_TOKEN}` },
});

function dataOf<T>(result: { data?: T; error?: unknown }): T {
  if (result.data === undefined) throw new Error(JSON.stringify(result.error));
  return result.data;
}

function expect(actual: unknown, expected: unknown): void {
  const [left, right] = [actual, expected].map((value) => JSON.stringify(value));
  if (left !== right) throw new Error(`${left} is not ${right}`);
}

const job: components["schemas"]["DesiredJob"] = { name: "ts", script: "true", schedule: "@yearly", retries: { count: 2 } };
const checked = dataOf(await client.POST("/api/v1/jobs:check", { body: { save: [job] } }));
expect(checked.items[0].error, null);
const plan = dataOf(await client.POST("/api/v1/jobs:plan", { body: { jobs: [job] } }));
expect(typeof plan !== "string" && plan.items[0].change, "create");
expect(dataOf(await client.POST("/api/v1/jobs:apply", { body: { jobs: [job] } })).applied, true);
dataOf(await client.POST("/api/v1/jobs:apply", { body: { jobs: [{ ...job, name: "ts-2", renamed_from: "ts" }] } }));

const path = { job: "ts-2" };
const headers = { "Content-Type": "application/merge-patch+json" };
const patched = dataOf(await client.PATCH("/api/v1/jobs/{job}", { params: { path }, headers, body: { owner: "ada" } }));
expect([patched.owner, patched.retries?.count], ["ada", 2]);
const run = dataOf(await client.POST("/api/v1/jobs/{job}/run", { params: { path, query: { wait: 120 } }, body: {} }));
expect(run.state, "succeeded");
expect((await client.GET("/api/v1/jobs/{job}", { params: { path: { job: "ts" } } })).error?.status, 404);

const shortForms = { jobs: [{ name: "short", script: "true", retries: 2, timeout: "5 min" }] };
expect(dataOf(await client.POST("/api/v1/jobs:apply", { body: shortForms })).applied, true);

expect(dataOf(await client.POST("/api/v1/jobs", { body: { name: "ts-one", script: "true", tags: ["a"] } })).tags, ["a"]);
// @ts-expect-error The multipart form does not make a JSON body of wrong types valid.
expect((await client.POST("/api/v1/jobs", { body: { name: "two", script: "true", tags: 1 } })).error?.status, 422);
