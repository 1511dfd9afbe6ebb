"""What every client of librdkafka starts from. kcat reads the same file by itself."""

import os


def read(variable):
    """The settings of the file that this variable names, if it is set."""
    if variable not in os.environ:
        return {}
    with open(os.environ[variable]) as file:
        return dict(line.split("=", 1) for line in file.read().splitlines() if not line.startswith("#"))


def of(bootstrap):
    return {**read("KCAT_CONFIG"), "bootstrap.servers": bootstrap}
