"""The tables and indexes that `ClusterState` consists of."""
