"""Declarations of API operations. Routes, the OpenAPI document and CLI calls derive from them.

This package and each feature's `operations` module import nothing from the server.
"""

import re
from dataclasses import KW_ONLY, dataclass
from datetime import datetime
from functools import cached_property
from typing import Annotated, Any, Final, Generic, Literal, Self, TypeVar

import msgspec

from croncord.domain.auth.credentials import Role
from croncord.domain.fields import field_types
from croncord.domain.model import SECONDS_MAX, Value
from croncord.text.timestamps import iso_utc

Json = dict[str, Any]
"""A request body that the service validates itself, such as a job definition or a merge patch."""
Time = Annotated[str, msgspec.Meta(extra_json_schema={"format": "date-time"})]
"""ISO 8601 in UTC, with milliseconds and `Z`."""
Note = Annotated[str, msgspec.Meta(max_length=200, pattern=r"^[^\x00-\x1f\x7f]*$")]
"""One line that explains a pause, mute or acknowledgment to other users."""
NO_CONTENT: Final[type[None]] = type(None)


class Input(Value, frozen=True, kw_only=True):
    """Base class of inputs, and the input of an operation without parameters.

    A field that the path names is a path parameter, `body` is the JSON body, and all other fields
    are query parameters.
    """


class ReadInput(Input, frozen=True, kw_only=True):
    """Input of a read. `stale=allow` permits a response from the node's local state."""

    stale: Literal["", "allow"] = ""


class QuietBody(Value, frozen=True, kw_only=True):
    """The end and the note of a pause or mute. Set `for_seconds` or `until`, or neither for no end.

    A further request replaces the end, and keeps the note unless it has one.
    """

    for_seconds: Annotated[int, msgspec.Meta(ge=1, le=SECONDS_MAX)] | None = None
    until: Annotated[str, msgspec.Meta(max_length=64)] = ""
    """For example `2027-01-31T22:00`. Without an offset: the job's time zone, or UTC for the cluster."""
    note: Note = ""

    @property
    def has_end(self) -> bool:
        return self.for_seconds is not None or bool(self.until)


_STOP_IT: Final = (
    "Make sure that the host or its CronCord service is stopped. A node that is only cut off keeps "
    "starting its autonomous jobs."
)
STOP_THE_HOST = f"{_STOP_IT} At its return, it kills those runs and does not record them."
STOP_THE_REMOVED_HOST = f"{_STOP_IT} Those runs are recorded only if it joins again under its name."
INDEFINITELY: Final = QuietBody()


class View(msgspec.Struct, frozen=True, kw_only=True):
    """Base class of all response schemas."""

    @classmethod
    def of(cls, value: object, **more: Any) -> Self:
        """Build a view from `more`, copying the other fields from `value` by name."""
        for name in cls.__struct_fields__:
            if name not in more:
                field = getattr(value, name)
                if type(field) is datetime:
                    field = iso_utc(field)
                more[name] = list(field) if type(field) is tuple else field
        return cls(**more)


I = TypeVar("I", bound=Input)  # noqa: E741
O_co = TypeVar("O_co", covariant=True)


@dataclass(frozen=True, eq=False)
class Operation(Generic[I, O_co]):
    """One API operation. `route` is the HTTP method and the path: `GET /api/v1/jobs/{job}`.

    `output` is a `View`, `NO_CONTENT`, or `bytes` for a response that is not JSON.
    """

    route: str
    input: type[I]
    output: type[O_co]
    summary: str
    _: KW_ONLY
    role: Role | None = "viewer"
    """The role that a caller needs for at least one job; None for no authentication."""
    status: int = 200
    other_status: int | None = None
    """Alternative success status, such as 201 if a resource was created."""
    body_schema: Any = None
    """The published type of a `Json` body, or of a body that the handler reads; `bytes` if raw."""
    body_bytes_max: int | None = None
    form: Literal["job", "run", "webhook"] | None = None
    """The form accepted instead of JSON: that of `read_job_form`, `read_start` or a webhook."""
    media: tuple[str, ...] = ()
    """Media types of the response besides JSON."""
    is_idempotent: bool = False
    """Whether the client may repeat this POST after a lost response. It repeats GET, PUT and PATCH."""
    work_seconds: int = 0
    """How much longer than usual the client waits for the response."""
    is_lenient: bool = False
    """For clients that never read an error: unknown query parameters and a trailing slash are
    ignored, and a raw body is optional."""

    @property
    def method(self) -> str:
        return self.route.partition(" ")[0]

    @property
    def path(self) -> str:
        return self.route.partition(" ")[2]

    @cached_property
    def path_parameters(self) -> list[str]:
        return re.findall(r"{(\w+)}", self.path)

    @cached_property
    def query(self) -> type[Value]:
        """A struct with only the query parameters of the input."""
        types = field_types(self.input)
        fields = [
            (field.name, types[field.name], field.default)
            for field in msgspec.structs.fields(self.input)
            if field.name not in (*self.path_parameters, "body")
        ]
        return msgspec.defstruct("Query", fields, bases=(Value,), kw_only=True)  # type: ignore[return-value]

    @property
    def body(self) -> Any:
        """The published type of the request body; None if there is no body."""
        return self.body_schema or field_types(self.input).get("body")


AnyOperation = Operation[Any, Any]
