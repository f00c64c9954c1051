"""Alerts that depend on elapsed time: SLA deadlines, missed runs, anomalies and quorum loss."""
