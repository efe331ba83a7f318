"""Hooks that PyInstaller finds through an entry point. Their folder is not a package."""


def hook_folders() -> list[str]:
    return [f"{__path__[0]}/hooks"]
