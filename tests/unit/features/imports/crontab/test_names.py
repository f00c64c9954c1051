"""Names that other schedulers allow become names that jobs may have."""

import pytest

from croncord.domain.jobs.validation import look_alike_errors, name_errors
from croncord.features.imports.crontab.names import name_for, task_of
from croncord.features.imports.source_job import free_name


def test_an_imported_name_is_one_that_a_job_may_have():
    taken = set()
    for text in ("nightly  report", "nightly\u00a0report", " a/b\n", "x" * 127 + " y", "  "):
        name = free_name(text, taken, "mark")
        assert not [*name_errors(name), *look_alike_errors(name)], name
    assert {"nightly report", "nightly report-mark", "a-b-", "job"} <= taken


@pytest.mark.parametrize(
    ("command", "name"),
    [
        (
            "/bin/bash -l -c 'cd /srv/shop/releases/20260102 && RAILS_ENV=production bundle exec rake reports:daily --silent >> log/cron.log 2>&1'",
            "shop-reports-daily",
        ),
        (
            r"/bin/bash -l -c 'cd /srv/shop/current && bundle exec bin/rails runner -e production '\''Cart.expire(5)'\'''",
            "shop-Cart.expire",
        ),
        (
            "cd /var/www/shop && /usr/bin/php8.2 artisan schedule:run >> /dev/null 2>&1",
            "shop-schedule-run",
        ),
        ("/srv/venv/bin/python3.11 /srv/app/manage.py clearsessions", "clearsessions"),
        (
            "/usr/bin/flock -w 5 -n /tmp/a.lock timeout -k 5s 2h /opt/sync.sh 2>&1 | logger -t nightly",
            "sync",
        ),
        ('su - postgres -c "vacuumdb --all"', "vacuumdb"),
        ("sleep $((RANDOM % 60)); sudo -u backup chronic restic prune", "restic-prune"),
        ("docker exec nextcloud php cron.php", "nextcloud-cron.php"),
        ('curl -s "https://example.com/wp-cron.php?key=abc"', "curl-wp-cron.php"),
        ('"$HOME/bin/backup.sh"', "backup"),
        ("sleep 5", "sleep"),
        ("bash -c 'unclosed", "unclosed"),
        ("bash -c ''", "bash"),
    ],
)
def test_an_adopted_line_is_named_after_its_task(command, name):
    assert name_for(task_of(command), "deploy", {}) == f"deploy-{name}"
