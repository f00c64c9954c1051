"""Cluster status from a few fields, read as the CLI reads a response."""

from croncord.client.typed import Reply
from croncord.operations.cluster import ClusterView
from croncord.operations.health_checks import judge


def cluster_status(fields):
    return Reply(fields, ClusterView).value


def health_from(fields):
    return judge(cluster_status(fields))
