"""Communication between members: the peer client, node reports and clock checks."""
