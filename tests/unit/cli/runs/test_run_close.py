def test_only_a_lost_run_can_be_closed(croncord, node):
    node.do(node.backend.job())
    run = node.do(node.backend.run()).id
    node.do(node.backend.launch(run))
    close = ("run", "close", run, "--state", "succeeded", "--note", "dump is complete")
    status, _, err = croncord(*close)
    assert status != 0
    assert "running, not lost" in err
    node.do(node.backend.lose(run))
    assert croncord(*close)[:2] == (0, f"Closed run {run} of backup as succeeded.\n")
    assert node.state.run(run).detail.endswith(": dump is complete")
