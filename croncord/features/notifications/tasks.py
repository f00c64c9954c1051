"""Assembles a node's notification background tasks."""

from collections.abc import Callable
from functools import partial

from msgspec.structs import replace

from croncord.config.settings import Settings
from croncord.domain.notifications.model import Channel, Delivery
from croncord.features.notifications.alerts.anomalies import UnusualRuns
from croncord.features.notifications.alerts.cluster_problems import watch_cluster_problems
from croncord.features.notifications.alerts.node_outages import NodeOutages
from croncord.features.notifications.alerts.quorum import QuorumAlarm
from croncord.features.notifications.channels.alertmanager import Alertmanagers
from croncord.features.notifications.channels.context import with_output
from croncord.features.notifications.channels.dispatch import Senders
from croncord.features.notifications.channels.webhook import Receipt
from croncord.features.notifications.cluster_heartbeat import Heartbeat
from croncord.features.notifications.keep_alive import KeepAlive
from croncord.features.notifications.notifier import Notifier
from croncord.features.notifications.problems.findings import Findings
from croncord.features.notifications.problems.reporter import ProblemReporter
from croncord.features.notifications.weekly_report import WeeklyReport
from croncord.service import Services
from croncord.service.problems.masking import masked_notification
from croncord.service.supervisor import Tasks
from croncord.state.state import ClusterState


def tasks(services: Services, settings: Settings) -> Tasks:
    name = services.name
    replica = services.replica
    clock = services.clock
    vault = services.vault
    run_history = services.run_history
    assert vault is not None, "every member has a vault"
    sinks = Senders(
        node=name,
        vault=vault,
        commands=settings.notify_commands,
        command_user=services.helpers_identity,
        policy=settings.security_policy,
        clock=clock,
    )
    alertmanagers = Alertmanagers(
        replica=replica,
        clock=clock,
        problems=services.state_client.problems,
        address_of=sinks.address_of,
        record_of=run_history.get,
    )

    async def send(
        state: ClusterState, channel: Channel, delivery: Delivery, on_sent: Callable[[], None]
    ) -> Receipt:
        if channel.kind == "alertmanager":
            return await alertmanagers.send(state, channel, delivery)
        delivery = await with_output(delivery, channel, run_history, services.logs)
        notification = masked_notification(state, run_history.get, delivery.notice)
        return await sinks.send(state, channel, replace(delivery, notice=notification), on_sent)

    yield "notifier", Notifier(name=name, replica=replica, clock=clock, send=send).run
    findings = Findings(services.state_client.problems, run_history.get)
    reporter = ProblemReporter(name=name, replica=replica, clock=clock, findings=findings)
    yield "problem-reporter", reporter.run
    yield "alertmanager", alertmanagers.run
    yield "heartbeat", Heartbeat(replica=replica, clock=clock, beat=sinks.beat).run
    report = WeeklyReport(name=name, replica=replica, clock=clock, run_history=run_history)
    yield "weekly-report", report.run
    unusual = UnusualRuns(name=name, replica=replica, clock=clock, run_history=run_history)
    yield "unusual-runs", unusual.run
    yield "keep-alive", KeepAlive(name=name, replica=replica, clock=clock).run
    yield "node-outages", NodeOutages(name=name, replica=replica, clock=clock).run
    yield "cluster-problems", partial(watch_cluster_problems, services)
    file = settings.data_dir / "quorum-alert"
    alarm = QuorumAlarm(name=name, replica=replica, clock=clock, send=send, file=file)
    yield "quorum-alarm", alarm.run
