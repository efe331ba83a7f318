"""A small file system that a test can fill."""

import subprocess

import pytest


@pytest.fixture
def volume(tmp_path):
    """A file system of 24 MiB."""
    if subprocess.call(["mount", "-t", "tmpfs", "-o", "size=24m", "concur-test", tmp_path]):
        pytest.skip("mounting is not permitted")
    yield tmp_path
    subprocess.check_call(["umount", "--lazy", tmp_path])
