"""Keeps credentials out of jobs, which keep them where the cluster's admins can read them."""

import dataclasses
import re
from collections.abc import Iterator
from typing import Any

from snakemake_interface_common.exceptions import WorkflowError

_SECRET_NAME = re.compile(
    r"secret|passw|passphrase|credential|(api|access|account|private)[_-]?key"
    r"|(token|(?<![a-z])(auth|pass))(?![a-z])",
    re.IGNORECASE,
)
_URL_WITH_PASSWORD = re.compile(r"://[^/\s:@]*:[^/\s@]+@")
# Storage plugins take these settings from variables too, but they only name a place.
_ADDRESSES = frozenset({"endpoint_url", "endpoint", "host", "port", "region", "project"})


def unused_variables(workflow: Any) -> set[str]:
    """The variables of storage plugins that are installed, but that the workflow does not use."""
    providers = workflow.storage_registry._storages.values()
    names = {
        plugin.get_envvar(setting.name)
        for plugin, setting in _storage_settings(workflow)
        if setting.metadata.get("env_var")
        and not any(isinstance(it, plugin.storage_provider) for it in providers)
    }
    return names - set(workflow.envvars)


def refuse(workflow: Any, variables: dict[str, str], command: str) -> None:
    """Raises an error if the variables or the command hold a credential. Shows no values.

    To leave a credential out would let the job write to the account that the worker has.
    """
    found = {
        name
        for name, value in variables.items()
        if _SECRET_NAME.search(name) or _URL_WITH_PASSWORD.search(value)
    }
    for plugin, setting in _storage_settings(workflow):
        if not setting.metadata.get("env_var"):
            if _SECRET_NAME.search(setting.name):
                found.add(plugin.get_cli_arg(setting.name))
        elif setting.name not in _ADDRESSES:
            found |= {plugin.get_envvar(setting.name)} & variables.keys()
    for entry in workflow.config_settings.config_args or ():
        if _SECRET_NAME.search(name := entry.partition("=")[0]):
            found.add(f"--config {name}")
    if _URL_WITH_PASSWORD.search(command):
        found.add("a URL with a password on the command line")
    if found:
        raise WorkflowError(
            f"The job would hold credentials: {', '.join(sorted(found))}. "
            "It would keep them, and the cluster's admins can read it.\n"
            "hint: add --remuda-share-credentials to send them anyway"
        )


def _storage_settings(workflow: Any) -> Iterator[tuple[Any, dataclasses.Field[Any]]]:
    """Each storage plugin with each of its settings that differs from the default."""
    from snakemake_interface_storage_plugins.registry import StoragePluginRegistry

    for name, tagged in workflow.storage_provider_settings.items():
        plugin = StoragePluginRegistry().get_plugin(name)
        for setting in dataclasses.fields(plugin.settings_cls) if plugin.settings_cls else ():
            values = tagged.get_field_settings(setting.name).values()
            if any(it not in (None, setting.default) for it in values):
                yield plugin, setting
