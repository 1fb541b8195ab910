"""Composer installs the package from git, which all other tests use, and from a checkout."""

import json
import subprocess

from applications import install, publish
from installations import ROOT

PACKAGE = "vendor/disque/disque-client"


def test_the_package_from_git_is_a_copy_with_its_licence(laravel_path):
    assert not (laravel_path / PACKAGE).is_symlink()
    for folder in (".", "clients/php"):
        assert (laravel_path / PACKAGE / folder / "LICENSE").read_text() == (ROOT / "LICENSE").read_text()


def test_both_manifests_describe_the_same_package():
    inner = json.loads((ROOT / "clients/php/composer.json").read_text().replace('"src/"', '"clients/php/src/"'))
    # In a git repository, the tags give the versions.
    del inner["version"], inner["archive"]
    assert json.loads((ROOT / "composer.json").read_text()) == inner


def test_the_tag_of_a_release_is_its_version(tmp_path):
    url = publish(tmp_path / "disque.git")
    subprocess.run(["git", "tag", "v1.2.3"], cwd=tmp_path / "disque.git", check=True)
    lock = json.loads((install("symfony", tmp_path, f"vcs {url}") / "composer.lock").read_text())
    assert lock["packages"][0]["version"] == "v1.2.3"


def test_a_checkout_can_be_linked(tmp_path):
    assert (install("symfony", tmp_path, f"path {ROOT}/clients/php") / PACKAGE).resolve() == ROOT / "clients/php"
