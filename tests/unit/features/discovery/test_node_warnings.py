"""The warnings about adopted entries when a node is drained or removed."""

from tests.support.state.adoption_records import set_adoption


async def test_only_a_node_with_adopted_entries_has_the_warning(backend, page_client):
    await page_client.sign_in()
    await backend.job("backup")
    job_id = backend.replica.state.job_named("backup").id
    for phase, warnings in (("adopted", 1), ("released", 0)):
        await backend.do(
            set_adoption(backend.replica.state, job_id, backend.clock.now(), phase=phase)
        )
        page = await page_client.text("/nodes")
        assert page.count("Nothing will run its") == warnings
        assert ("Nothing will run its 1 adopted entry." in page) == bool(warnings)
        page = await page_client.text("/nodes?state=up")
        assert ("Nothing runs their 1 adopted entry" in page) == bool(warnings)
        await page_client.post("/nodes/n1/drain")
        page = await page_client.text("/nodes")
        assert ("Nothing runs its 1 adopted entry" in page) == bool(warnings)
        await page_client.post("/nodes/n1/undrain")
