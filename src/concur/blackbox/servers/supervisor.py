"""Run the commands of one node, given as JSON, and exit as soon as one of them does.

They all descend from this process, so a kill or a pause of the node reaches each of them.
As a script, it imports nothing of Concur.
"""

import json
import os
import sys


def main(commands: list[list[str]]) -> int:
    programs = {os.posix_spawnp(words[0], words, os.environ): words[0] for words in commands}
    pid, status = os.wait()
    code = os.waitstatus_to_exitcode(status)
    how = f"on signal {-code}" if code < 0 else f"with status {code}"
    sys.stderr.write(f"{programs[pid]} exited {how}\n")
    return 128 - code if code < 0 else code


if __name__ == "__main__":
    sys.exit(main(json.loads(sys.argv[1])))
