"""CronCord: a distributed, highly available cron scheduler."""

__version__ = "0.8.0.dev0"
"""The next release. A build replaces it with the commit's version: see deploy/build_version.py."""

if __version__.endswith(".dev0"):
    # An editable install runs this file unchanged, so it stores its version beside it.
    # Every process imports this module, so it does not import pathlib or contextlib.
    try:
        with open(f"{__path__[0]}/editable-version.txt", "rb") as _file:  # noqa: PTH123
            __version__ = _file.read().decode().strip()
    except (FileNotFoundError, NotADirectoryError):
        pass  # a source tree that is not installed, or the shim's zip file
