"""Sends the requests of a story's accounts to the API."""

import json
from urllib.parse import urlsplit

from tests.simulation.promises.facts import DAY, HOUR, Acknowledgment, Exchange, Start
from tests.simulation.promises.hosts import ADMIN_TOKEN

_PING_RESULTS = {"": "succeeded", "fail": "failed"}


class Users:
    def __init__(self, world, history):
        self._world, self._history = world, history
        self._tokens = {"admin": {"token": ADMIN_TOKEN}}
        self._urls = {}
        """By job, the IDs and the key in its URL."""

    async def request(self, step):
        world, history = self._world, self._history
        method, path = step.action.split()
        path = f"/api/v1{path.format_map(await self._path_values(step))}"
        body = self._body(step)
        token = "" if "{key}" in step.action else self._tokens.get(step.account, {}).get("token")
        members = [it.name for it in world.nodes.values() if it.is_up] or ["n1"]
        known, began = len(history.commands), world.time
        status, content = await world.http(
            method, path, body, token=token, member=world.rng.choice(members)
        )
        response = content.decode()
        assert status != 500, f"{method} {path}: {response}"
        if not 200 <= status < 300:
            world.log(f"  refused: {status} {json.loads(response or '{}').get('detail', '')}")
        if 200 <= status < 300:
            self._remember(step, response)
        if not 400 <= status < 500:
            self._note(step, began, is_certain=200 <= status < 300)
        own = (it.text for it in history.commands[known:] if it.by == f"token:{step.account}")
        return Exchange(
            step.account, step.action, f"{path} {body}", status, response, " ".join(own)
        )

    def _body(self, step):
        if step.action.endswith("/backfill"):
            since, until = (self._world.instant(self._world.time - it) for it in (2 * DAY, HOUR))
            return {"since": since.isoformat(), "until": until.isoformat()}
        return step.given.get("body") or b""

    async def _path_values(self, step):
        values, job = dict(step.given), step.given.get("job")
        if "{run}" in step.action:
            page = await self._world.get(f"/runs?job={job}&limit=1")
            values["run"] = page["items"][0]["id"] if page and page["items"] else "none"
        if "id" in values:
            values["id"] = self._tokens.get(values["id"], {}).get("id", "none")
        values["job_id"], values["key"] = self._urls.get(job, ("none", "none"))
        return values

    def _remember(self, step, response):
        if step.action == "POST /tokens":
            name = step.given["body"]["name"]
            self._tokens[name] = json.loads(response)
            self._history.revoked.pop(name, None)
        elif step.action == "DELETE /tokens/{id}":
            self._history.revoked[step.given["id"]] = self._world.time
        elif step.action == "POST /jobs/{job}/addresses":
            self._urls[step.given["job"]] = urlsplit(json.loads(response)["url"]).path.split("/")[
                -2:
            ]

    def _note(self, step, began, *, is_certain):
        """Tell the checker of a request that has had an effect, or may have."""
        history, now, given = self._history, self._world.time, step.given
        if step.action.endswith(":acknowledge") and given["body"].keys() <= {"job", "all"}:
            history.acknowledgments.append(Acknowledgment(given["body"].get("job"), now))
        elif step.action.startswith("POST /ping") and given["job"] in self._urls:
            result = _PING_RESULTS.get(given.get("event", ""))
            if result == "succeeded" or (result and is_certain):
                job_id = self._urls[given["job"]][0]
                ping = Start(given["job"], job_id, "", 1, "", "", None, began, now, result)
                history.elsewhere.append(ping)
        elif step.action.endswith("/kill"):
            history.kills.append((given["job"], now))
        elif step.action.startswith("DELETE /nodes"):
            history.removals.append((given["name"], now))
        elif "job" in given and step.action.endswith(("/resume", "/pause", "/restore", "{job}")):
            history.resumptions.append((given["job"], now))
        elif step.action.endswith("/reclaim"):
            history.reclaims.append((given["job"], now))
