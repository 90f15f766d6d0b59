"""Usage: run.py nothing|all SUITE...

`cargo xtask containers` runs this in an empty directory, which gets the logs. ODEON_TESTS selects tests by a regular
expression.
"""

import os
import re
import sys
import traceback

import clusters
import companions
import engine
import families
import image
import modules

SUITES = {
    "families": families.TESTS,
    "image": image.TESTS + companions.TESTS,
    "testcontainers": modules.TESTS,
    "released": [image.released_volumes_open],
    "cluster": [clusters.compose_file],
    "chart": [clusters.plain_chart, clusters.secured_chart],
    "upgrades": [clusters.chart_upgrades],
}


def main(compiled, *suites):
    if "ODEON_IN_NAMESPACE" not in os.environ:
        engine.download(compiled)
        if "testcontainers" in suites:
            modules.download()
        os.environ["ODEON_IN_NAMESPACE"] = "1"
        os.execvp("unshare", ["unshare", "--net", "--mount", sys.executable, "-B", *sys.argv])
    pattern = os.environ.get("ODEON_TESTS", "")
    tests = [test for suite in suites for test in SUITES[suite] if re.search(pattern, test.__name__)]
    failed = 0
    with engine.engine():
        engine.build("odeon", engine.ROOT, os.environ["ODEON_BINARY"], compiled)
        for test in tests:
            try:
                test()
                print("ok", test.__name__, flush=True)
            except Exception:
                print("FAILED", test.__name__, traceback.format_exc(), flush=True)
                failed += 1
            finally:
                engine.clean_up(test.__name__)
    print(f"{len(tests) - failed} passed, {failed} failed; the logs are in {os.getcwd()}")
    sys.exit(bool(failed or not tests))


main(*sys.argv[1:])
