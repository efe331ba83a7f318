"""`concur.embedded.child`, except that it founds a cluster without listening for an earlier one."""

import runpy

from concur.serve.lifecycle import newcomer

if __name__ == "__main__":
    newcomer.LISTEN_S = 0.0
    runpy.run_module("concur.embedded.child", run_name="__main__", alter_sys=True)
