"""The table of API endpoints: each declared operation with its implementation."""

import importlib
import pkgutil
from collections.abc import Iterable, Iterator
from types import ModuleType

from croncord import operations, service
from croncord.operations import Operation
from croncord.web import api
from croncord.web.api.endpoint import Endpoints, endpoints_in
from croncord.web.api.openapi import with_openapi


def all_endpoints(
    declarations: Iterable[ModuleType], implementations: Iterable[ModuleType]
) -> Endpoints:
    """Return the endpoints of the core and of these modules, in the order of declaration.

    Raises ValueError unless each operation has exactly one implementation.
    """
    declared = dict.fromkeys(
        member
        for module in (*_modules_of(operations), *declarations)
        for member in vars(module).values()
        if isinstance(member, Operation)
    )
    modules = (*_modules_of(service), *_modules_of(api), *implementations)
    found = [endpoint for module in modules for endpoint in endpoints_in(module)]
    endpoints = {}
    for operation in declared:
        handlers = [handler for it, handler in found if it is operation]
        if len(handlers) != 1:
            raise ValueError(f"{operation.route} has {len(handlers)} implementations, not one")
        endpoints[operation] = handlers[0]
    return with_openapi(endpoints)


def _modules_of(package: ModuleType) -> Iterator[ModuleType]:
    for module in pkgutil.walk_packages(package.__path__, f"{package.__name__}."):
        yield importlib.import_module(module.name)
