"""The checks of a test of this directory. ../../aws passes its work directory as the first argument, and adds up the counts."""

import contextlib
import sys
import time
import traceback
from pathlib import Path

WORK, IS_LONG = Path(sys.argv[1]), sys.argv[2:] == ["long"]
counts = {True: 0, False: 0}


@contextlib.contextmanager
def check(title):
    """A failed check ends the test, because the later ones build on it."""
    begun, is_passed = time.monotonic(), False
    try:
        yield
        is_passed = True
    except Exception:
        error = traceback.format_exc()
    seconds = time.monotonic() - begun
    print(f"   {'ok    ' if is_passed else 'FAILED'}  {title}" + (f" ({seconds:.0f} s)" if seconds >= 5 else ""), flush=True)
    counts[is_passed] += 1
    (WORK / f"{Path(sys.argv[0]).stem}.counts").write_text(f"{counts[True]} {counts[False]}\n")
    if not is_passed:
        sys.exit(error)


def equal(expected, actual):
    assert expected == actual, f"expected {expected}\nbut got  {actual}"
