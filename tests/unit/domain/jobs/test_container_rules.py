import pytest
from hypothesis import given
from hypothesis import strategies as st
from jsonschema import Draft202012Validator

from croncord.domain.jobs.container_rules import command_warnings, image_error, user_warnings
from croncord.domain.jobs.field_text import command_text, parse_command
from croncord.domain.jobs.schema import file_schema, job_schema
from croncord.domain.jobs.validation import read_job
from croncord.domain.model import Container, JobSpec
from croncord.errors import Invalid


@pytest.mark.parametrize(
    "image",
    [
        *("busybox", "docker:27", "docker:5000/a", "oci/tools:1", "a__b/c--d.e:V1_2"),
        *("Registry.example.com:5000/a/b", "[::1]:5000/a", f"a:1@sha256:{'0' * 64}"),
    ],
)
def test_valid_image(image):
    assert image_error(image) == ""


@pytest.mark.parametrize(
    ("image", "message"),
    [
        *((it, "[REGISTRY/]NAME") for it in ("", "-v", "-a.b/c", "/a", "a//b", "a" * 400 + "!")),
        *((f"{it}:a", "transport") for it in ("dir", "oci", "docker-daemon", "containers-storage")),
        *((f"{it}://registry.example.com/a", "://") for it in ("https", "docker")),
        ("sudo docker run --rm a", "enter only the image"),
        ("a\n", "spaces"),
        ("Report", "lowercase"),
        ("a:", "invalid tag"),
        ("a:$TAG", "variables"),
        ("a@sha256:abc", "invalid digest"),
        ("a" * 256, "at most 255"),
    ],
)
def test_invalid_image(image, message):
    assert message in image_error(image)


@pytest.mark.parametrize(
    ("container", "fields", "field", "message"),
    [
        ({"image": "", "network": "none"}, {}, "container.image", "with container.network"),
        ({"volumes": ["./data:/data"]}, {}, "container.volumes", "absolute"),
        ({"volumes": ["/a/../b:/b"]}, {}, "container.volumes", "`..`"),
        ({"volumes": ["/a:/b\n"]}, {}, "container.volumes", "control"),
        ({"volumes": ["/a:/b:z"]}, {}, "container.volumes", "only ro and rw"),
        ({"volumes": ["/a:/."]}, {}, "container.volumes", "mounted at /;"),
        ({"volumes": ["/a://croncord/x"]}, {}, "container.volumes", "CronCord uses"),
        ({"volumes": ["/a:/b", "/c:/b/"]}, {}, "container.volumes", "two volumes at /b"),
        ({"privileged": True}, {}, "container.privileged", "no privileged mode"),
        ({"options": "-t"}, {}, "container.options", "runtime options"),
        ({"env": {}}, {}, "container.env", "environment"),
        ({"timeout": 5}, {}, "container.timeout", "inside [container]"),
        ({}, {"image": "a"}, "image", "container.image"),
        ({"command": ["a"]}, {}, "container.command", "combined with a script"),
        ({"command": ["--all"]}, {"script": ""}, "container.command", "ENTRYPOINT"),
        ({"command": ["a\0"]}, {"script": ""}, "container.command", "NUL"),
        ({"command": "a | b"}, {"script": ""}, "container.command", "use a script"),
        ({}, {"script": "\n"}, "script", "omit the script"),
        ({"args": ["a"]}, {}, "container.args", "use_entrypoint"),
        ({"args": ["a"], "command": ["b"]}, {"script": ""}, "container.args", "use_entrypoint"),
        ({"args": ["a\0"]}, {"script": ""}, "container.args", "NUL"),
        ({"network": "shop"}, {}, "container.network", "container.network_name"),
        ({"network": "host", "network_name": "shop"}, {}, "container.network_name", "combined"),
        *(
            ({"network_name": it}, {}, "container.network_name", "network mode")
            for it in ("host", "HOST", "default", "private", "pasta", "slirp4netns")
        ),
        *(
            ({"network_name": it}, {}, "container.network_name", "without options")
            for it in (
                "container:db",
                "ns:/proc/1/ns/net",
                "--privileged",
                "name=host",
                "a,b",
                "ab\n",
            )
        ),
        *(
            ({"volumes": [f"{it}:/a"]}, {}, "container.volumes", "volume's name")
            for it in ("-v", "..", "a/b", "a,type=bind", "up@shop", "")
        ),
        ({"volumes": ["up:/a:ro,U"]}, {}, "container.volumes", "only ro and rw"),
        *(
            ({"user": it}, {}, "container.user", "USER:GROUP")
            for it in ("-1", "a:", "a b", "a:b:c")
        ),
        ({}, {"user": "1000:1000"}, "user", "container.user"),
        ({"shm_size": "much"}, {}, "container.shm_size", "such as 512M"),
        ({}, {"nice": 1}, "nice", "cpu_percent"),
        ({}, {"ionice": "idle"}, "ionice", "container"),
        ({}, {"working_directory": "app"}, "working_directory", "absolute"),
        ({}, {"limits": {"memory_bytes": 6 * 2**20 - 1}}, "limits.memory_bytes", "6 MiB"),
    ],
)
def test_error_names_the_field_and_the_cause(container, fields, field, message):
    with pytest.raises(Invalid) as caught:
        read_job({"name": "a", "script": "true", "container": {"image": "a"} | container} | fields)
    (error,) = caught.value.errors
    assert error.field == field
    assert message in error.message


@pytest.mark.parametrize("schema", [job_schema, file_schema])
def test_schema_requires_a_script_or_a_container(schema):
    validator = Draft202012Validator(schema())
    for job in (
        {"name": "a", "container": "b"},
        {"name": "a", "container": {"image": "b", "args": "-v", "user": 1000, "shm_size": "1G"}},
        {"name": "a", "script": "true", "container": "b"},
        {"name": "a", "container": {"image": "b", "command": "c -v"}},
        {"name": "a", "script": "", "container": {"image": "b", "command": ["c"]}},
    ):
        validator.validate(job)
        assert read_job(job).container.image == "b"
    assert not validator.is_valid({"name": "a"})


@given(st.lists(st.text("ab '\"\\\n\r|$([#é"), max_size=4))
def test_command_survives_its_text_form(command):
    assert parse_command(command_text(command)) == command


def test_command_line_has_shell_quoting_but_no_operators():
    assert parse_command('sh -c \\\n "a | b" \\;') == ["sh", "-c", "a | b", ";"]
    for text in ("a && b", "a >out", "a\nb", "a $(b)"):
        with pytest.raises(ValueError, match="no shell"):
            parse_command(text)


def test_command_that_expects_a_shell_gets_a_warning():
    assert "$DAY is not expanded" in next(command_warnings(Container(command=("report", "${DAY}"))))
    assert "space" in next(command_warnings(Container(command=("report -v",))))
    assert "container.args" in next(command_warnings(Container(args=("a b", "$DAY"))))
    assert not list(command_warnings(Container(command=("/bin/sh", "-c", "report $DAY"))))


def test_a_user_of_the_host_together_with_one_of_the_image_gives_a_warning():
    container = Container(image="report:1", user="app")
    both = JobSpec(name="report", script="true", user="nobody", container=container)
    assert "fail to start" in next(user_warnings(both))
    assert not list(user_warnings(JobSpec(name="report", script="true", container=container)))


def test_job_from_a_list_cannot_be_saved_without_its_script():
    with pytest.raises(Invalid, match="script"):
        read_job({"name": "a", "container": "b", "script_bytes": 5})
    assert read_job({"name": "a", "container": "b", "script_bytes": 0}).runs_image_alone
