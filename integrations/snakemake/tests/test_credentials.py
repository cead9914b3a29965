"""Credentials enter a job only with `--remuda-share-credentials`."""

import pytest

SECRET = "open-sesame"
VARIABLE = "SNAKEMAKE_STORAGE_VAULT_PIN"
# A storage plugin with one credential in a variable and one on the command line.
PLUGIN = """
from dataclasses import dataclass, field
from typing import Optional

import snakemake_storage_plugin_fs as fs
from snakemake_interface_storage_plugins.settings import StorageProviderSettingsBase

@dataclass
class StorageProviderSettings(StorageProviderSettingsBase):
    pin: Optional[str] = field(default=None, metadata={"help": "-", "env_var": True})
    region: Optional[str] = field(default=None, metadata={"help": "-", "env_var": True})
    password: Optional[str] = field(default=None, metadata={"help": "-"})

class StorageProvider(fs.StorageProvider):
    pass

class StorageObject(fs.StorageObject):
    pass
"""
PLAIN = 'rule show:\n output: "seen.txt"\n shell: "env >{output}"\n'
STORED = f'storage:\n provider="vault"\n{PLAIN}'


@pytest.fixture(autouse=True)
def vault(tmp_path, monkeypatch):
    """Puts the storage plugin on the path, which `--envvars` passes to the workers."""
    package = tmp_path / "plugins/snakemake_storage_plugin_vault"
    package.mkdir(parents=True)
    (package / "__init__.py").write_text(PLUGIN)
    monkeypatch.setenv("PYTHONPATH", str(package.parent))


@pytest.mark.parametrize(
    ("snakefile", "variables", "flags", "named"),
    [
        (STORED, {VARIABLE: SECRET}, [], VARIABLE),
        (STORED, {}, [f"--storage-vault-pin={SECRET}"], VARIABLE),
        (STORED, {}, [f"--storage-vault-password={SECRET}"], "--storage-vault-password"),
        (f'envvars: "LAB_TOKEN"\n{PLAIN}', {"LAB_TOKEN": SECRET}, [], "LAB_TOKEN"),
        (PLAIN, {"DB": f"db://ada:{SECRET}@localhost"}, ["--envvars=DB"], "DB"),
        (PLAIN, {}, ["--config", f"api_key={SECRET}"], "--config api_key"),
        (PLAIN, {}, ["--config", f"db=db://ada:{SECRET}@localhost"], "a URL with a password"),
    ],
    ids=["variable", "flag", "plain flag", "declared", "URL", "config", "config URL"],
)
def test_a_credential_is_refused(project, snakefile, variables, flags, named):
    project.write({"Snakefile": snakefile})
    project.variables.update(variables)
    refusal = project.run(*flags, code=1).partition("would hold credentials: ")[2]
    assert refusal.startswith(named)
    assert "--remuda-share-credentials" in refusal
    assert SECRET not in refusal
    assert project.jobs() == []


def test_the_flag_sends_a_credential(project):
    project.write({"Snakefile": STORED})
    project.run(
        f"--storage-vault-pin={SECRET}", "--remuda-share-credentials", "--envvars=PYTHONPATH"
    )
    assert f"{VARIABLE}={SECRET}\n" in project.read("seen.txt")


def test_the_credential_of_an_unused_storage_stays_out(project):
    project.write({"Snakefile": PLAIN})
    project.variables[VARIABLE] = SECRET
    assert f"Jobs do not get {VARIABLE}" in project.run()
    assert SECRET not in project.read("seen.txt")


def test_other_variables_need_no_flag(project):
    project.write({"Snakefile": f'envvars: "TOKENIZER"\n{STORED}'})
    project.variables["TOKENIZER"] = "two {words}"
    project.run("--storage-vault-region=north", "--envvars=PYTHONPATH")
    assert "TOKENIZER=two {words}\n" in project.read("seen.txt")
    assert "SNAKEMAKE_STORAGE_VAULT_REGION=north\n" in project.read("seen.txt")
