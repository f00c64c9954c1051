"""Unconfirmed email and OAuth for SMTP."""

from croncord.domain.notifications.model import Smtp, SmtpOAuth
from croncord.state.notifications.deliveries import DeliveryResult, RecordDeliveries, SendTest
from tests.recording.scene import Scene, scene
from tests.recording.scenes_of_notifications import listened


@scene
def unconfirmed_email_is_dropped_after_three_copies() -> Scene:
    """Each copy is first marked as sent. A mark for a finished delivery changes nothing."""
    oauth = SmtpOAuth(token_url="https://login.example.com/token", client_id="app", scope="smtp")
    cluster = listened("mail", smtp=Smtp(host="smtp.example.com", username="cron", oauth=oauth))
    cluster.do(SendTest, delivery_id="slow", channel="mail")
    for _ in range(4):
        cluster.do(RecordDeliveries, results=(), sent=("slow",))
        cluster.wait(600)
        result = DeliveryResult(
            delivery_id="slow", at=cluster.now, error="timed out", reached=True, is_unconfirmed=True
        )
        cluster.do(RecordDeliveries, results=(result,))
    return cluster
