"""Run the replica instead of the bundled program, when an embedded node starts its child.

A bundle has no interpreter of its own: `sys.executable` is the program. PyInstaller runs its hooks
in no fixed order, and the replica needs the others. It therefore starts when the program would.
"""

import sys

if sys.argv[1:3] == ["-Pum", "concur.embedded.child"]:
    from types import FrameType

    def _replace_program(frame: FrameType, event: str, argument: object) -> None:
        is_script = frame.f_back is None and frame.f_code.co_name == "<module>"
        if is_script and "pyi_rth" not in frame.f_code.co_filename:
            sys.setprofile(None)
            from concur.embedded.child import main

            sys.exit(main(int(sys.argv[3]), int(sys.argv[4])))

    sys.setprofile(_replace_program)
