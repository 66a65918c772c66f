"""Runs the tests of one module for .ci/helm. Each function `test_…` is a test. Its argument is a temporary directory."""

import importlib
import sys
import tempfile
import time
import traceback
from pathlib import Path


def main():
    work, module, selection = sys.argv[1], importlib.import_module(sys.argv[2]), sys.argv[3:] or [""]
    tests = {name: test for name, test in vars(module).items() if name.startswith("test_") and any(part in name for part in selection)}
    failed = 0
    for name, test in tests.items():
        title, start = name.removeprefix("test_").replace("_", " "), time.monotonic()
        try:
            test(Path(tempfile.mkdtemp(dir=work)))
            seconds = time.monotonic() - start
            print(f"   ok      {title}" + (f" ({seconds:.0f} s)" if seconds >= 5 else ""), flush=True)
        except Exception:
            failed += 1
            print(f"   FAILED  {title}", traceback.format_exc(), sep="\n", flush=True)
    print(f"\n{len(tests) - failed} passed, {failed} failed", flush=True)
    sys.exit(failed > 0)


if __name__ == "__main__":
    main()
