"""The hand-written part of the page of the HTTP API."""

from typing import Final

INTRODUCTION: Final = """
You can use the HTTP API to manage jobs, runs, nodes and users from your own programs. For examples, see
[API with curl](../automate/curl.md). Every member serves the API under `/api/v1` and publishes an OpenAPI document at
`/api/v1/openapi.json`. Workers do not.
"""
CONVENTIONS: Final = """
## Authentication

Send an API token in the `Authorization` header. On a node, you can use the admin token from the data directory. To call
the API from another host, create a token in the web UI or with `croncord token create NAME`.

```
DATA=/var/lib/croncord
TOKEN=$(cat $DATA/admin.token)
CURL_CA_BUNDLE=$DATA/ca.pem curl -H "Authorization: Bearer $TOKEN" "$(cat $DATA/address)/api/v1/jobs"
```

Each endpoint states the role that it requires. See [Access control](../secure/users.md#roles) for roles and scopes.

## Request and response format

- Request and response bodies are JSON, encoded as UTF-8, unless an endpoint lists another media type.
- Timestamps are in ISO 8601 format, in UTC with milliseconds, for example `2027-01-01T02:30:00.000Z`.
- The query parameters `since` and `until` also accept [relative times](runs.md#relative-times) such as `12h`, in UTC.
  Each request resolves them again, so use timestamps for a range that must not move between pages.
- A request that contains an unknown field is rejected.
- You can repeat a query parameter whose type is a list, as in `?tag=a&tag=b` or `?tag[]=a&tag[]=b`. A job must match
  every `tag` and `node`; all other lists match any of their values. Any other query parameter is rejected if it has two
  different values.

## Consistency and failover

You can send any request to any member. The node forwards writes to the leader and checks with the leader
that reads are up to date. Every response has two headers that identify nodes: `Croncord-Node` is the node that
responded, and `Croncord-Leader` is the current leader.

While the cluster has no leader:

- Reads are served from the node's local copy of the replicated state, which may be out of date. The response has the
  header `Croncord-Stale: SECONDS`, the time since the node last heard from a leader or, as the leader, from a quorum.
- Writes fail with status 503 and a `Retry-After` header.

To read a node's local copy even when there is a leader, add `?stale=allow` to the URL.

## Conditional requests

The `ETag` of a job names the version of its definition and the job's ID, such as `"3-9f2c41d07be6a583"`. Send it back
unchanged to avoid overwriting another user's changes.

| Request | Header | Effect |
|---|---|---|
| Write | `If-Match: ETAG` | Changes the job only if it is the same job at the same version. Otherwise returns 412. |
| Write | `If-None-Match: *` | Creates the job only if it does not exist. Otherwise returns 412. |
| `GET` | `If-None-Match: ETAG` | Returns 304 if it is the same job at the same version, even if its runs or state have changed. |

Both `If-Match` and `If-None-Match` also accept a list of ETags, and a version number alone, such as `"3"`. A number also
matches a new job with the name of a deleted one, unless the URL has the job's ID.

A write that changes nothing keeps the version. Pausing and resuming keep it too, so `PUT` and `jobs:apply`
[keep a pause](schedules.md#saving-a-paused-job) unless you ask to end it.

## Idempotent requests

To make a write safe to retry, send an `Idempotency-Key` header with a unique value of up to 128 characters. If you
repeat the request with the same key, CronCord applies the change only once and returns the original result.

If you send a known key with a different body, different files, or a different `If-Match` or `If-None-Match` header, the
request gets 422 and has no effect. The order of JSON keys and form fields does not matter.

| Request | The key is compared with earlier keys of | A key is remembered for |
|---|---|---|
| start a run or a backfill | the same job | the latest 10,000 keys |
| any other write | the same caller, method and URL | the latest 65,536 changes in the cluster, including those of the scheduler |

You can send the retry to any member, and it needs the same permissions. Live fields, such as a run's progress, show
their current values. Results are stored for the latest 4,096 changes, up to 8 MiB. After that, a retry with a remembered
key gets 504 and has no effect.

- A request that creates or rotates an API token, a join token, a setup link or a sign-in link ignores the key, and
  returns a new credential each time.
- A webhook's URL is derived from the key and the cluster secret, so that a retry can return it. Use a random key.
- Imports, source syncs, `jobs:apply`, `jobs:edit` and `failures:…` report only the work that was still left to do.

## Errors

Error responses have the media type `application/problem+json` and use the [Problem](api/schemas.md#problem) schema.

| Status | Meaning |
|---|---|
| 400 | The request is malformed. |
| 401 | The API token is missing, unknown or expired. |
| 403 | Your role, grants or scopes do not allow the request. |
| 404 | The resource does not exist, or you cannot access it. |
| 405 | The endpoint does not support this HTTP method. |
| 409 | The request conflicts with the current state, for example because a name is already in use. |
| 412 | The job's version does not satisfy `If-Match` or `If-None-Match`, or another edit was saved during yours. |
| 413 | The request body is too large. |
| 415 | The request body has an unsupported media type. |
| 421 | The node does not accept the hostname in the `Host` header. |
| 422 | One or more fields are invalid. The `errors` field of the response lists them. |
| 429 | There were too many failed attempts. Wait for the number of seconds in `Retry-After`. |
| 503 | The cluster has no leader, or the node is not ready. Try again later. |
| 504 | The outcome is unknown: the change may still take effect. |

## Generating a client

You can generate an API client from the OpenAPI document. Every change to CronCord is tested with these generators:

- `openapi-python-client` 0.29
- `openapi-typescript` 7, with the option `--default-non-nullable false`
"""
