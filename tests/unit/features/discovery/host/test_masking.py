import pytest

from croncord.features.discovery.host.masking import masked, shown
from croncord.features.discovery.messages import TEXT_MAX
from croncord.text.credentials import spans_in_command

SECRET = "Zq7hunter2Wx"


@pytest.mark.parametrize(
    "template",
    [
        "PGPASSWORD=§ pg_dump app",
        "export AWS_SECRET_ACCESS_KEY='/§ §'; sync",
        'MYSQL_PWD="§',
        "OPTS=--password=§ run",
        "mysqldump -u root -p§ app | gzip",
        "/usr/bin/mysqldump -uroot -p'§&§' app",
        'sh -c "mariadb-dump -p§ app"',
        "docker exec db mysql --password=§ -e 'select 1'",
        "backup --api-key § --verbose",
        "java -Ddb.password=§ -jar a.jar",
        "tool -password §",
        "gpg --batch --passphrase § -c a",
        "curl -u ada:§ https://example.com",
        "curl 'https://example.com/?a=1&b=2' -fsSu 'ada:§ §'",
        "curl -H 'Authorization: Bearer §' example.com",
        'curl -H "X-Api-Key: §" example.com',
        'curl -d "{\\"password\\": \\"§\\"}" example.com',
        "wget -q 'https://example.com/cron.php?id=1&key=§'",
        "wget --http-password=§ example.com",
        "psql postgres://app:§@db/app",
        "psql postgres://app:§@§@db/app",
        "git pull https://§§@example.com/a.git",
        "curl https://hooks.slack.com/services/T01/B02/§",
        "curl https://api.telegram.org/bot123456789:§-§/sendMessage",
        "curl https://example.com/ping/0f8fad5b-d9cb-469f-§",
        "notify ghp_§§",
        "sshpass -p § ssh -p 22 host",
        "mongodump -u ada -p §",
        "redis-cli -h db -a § save",
        "ldapsearch -D cn=a -w § -b b",
        "zip -P § a.zip a",
        "7z a -p§ a.7z a",
        "openssl enc -aes256 -pass pass:§",
        "openssl enc -aes256 -k §",
        "lftp -u ada,§ example.com",
        "smbclient //a/b -U ada\\%§",
        "sqlplus -s scott/§@orcl @job.sql",
        "docker login -u ada -p § example.com",
    ],
)
def test_credential_is_masked(template):
    command = template.replace("§", SECRET)
    assert "hunter2" not in masked(command)
    assert masked(command).startswith(command[:3])
    assert spans_in_command(command)


@pytest.mark.parametrize(
    "command",
    [
        "test -x /usr/sbin/anacron || { cd / && run-parts --report /etc/cron.daily; }",
        "find /var/backups/mysql -mtime +7 -print -delete",
        "mysqldump -P3306 -p app; mkdir -pv /a",
        "docker run -u 1000:1000 --user=www:www -p 80:80 image",
        "ssh -p 2222 -o PasswordAuthentication=no -i ~/.ssh/key host",
        "curl --key /etc/ssl/a.key http://localhost:8080/users/a@example.com",
        "curl https://example.com/reports/daily-summary-2024-export",
        "rsync --password-file=/etc/rsync.secret a b",
        "pg_dump --no-password app",
        "gpg --passphrase-fd 0 -c a",
        'PGPASSWORD="$(cat /etc/pw)" psql; mysql -p$PW',
        'curl -H "Authorization: Bearer $TOKEN" example.com',
        "php artisan auth:clear-resets",
        "report --sort-key name --refresh-tokens > /dev/null",
        "",
    ],
)
def test_ordinary_command_is_unchanged(command):
    assert masked(command) == command
    assert not spans_in_command(command)


def test_only_the_credential_is_masked():
    assert masked("sshpass -p a ssh -p 22 b TOKEN=c d") == "sshpass -p *** ssh -p 22 b TOKEN=*** d"


def test_credential_at_the_end_of_the_shown_text_is_masked():
    command = f"{'a' * (TEXT_MAX - 22)} ftp://ada:{SECRET * 3}@host"
    assert SECRET[:3] not in masked(command)


def test_masking_does_not_bring_unchecked_text_into_view():
    assert SECRET not in masked(f"TOKEN={'a' * 5000}{SECRET} TOKEN={SECRET}")


@pytest.mark.parametrize("unit", ["a", "://a:", "mysql ", "token=", "'", "--a ", "http://a/", "é"])
def test_long_text_is_cut(unit):
    assert len(masked(unit * 300_000)) <= TEXT_MAX


def test_invalid_bytes_are_replaced():
    assert shown(b"caf\xe9".decode(errors="surrogateescape")) == "caf\ufffd"
