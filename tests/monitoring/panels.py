#!/usr/bin/env python3
"""Runs panels.yml with promtool, on the queries of the top panels of the Grafana dashboard.

Each query becomes a recording rule for the series panel{title="..."}, with "All" selected in every variable.
"""

import json
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

HERE = Path(__file__).resolve().parent
DASHBOARD = json.loads((HERE.parents[1] / "utils/monitoring/grafana-dashboard.json").read_text())


def rule(panel):
    (target,) = panel["targets"]
    assert target.get("instant"), f"{panel['title']} would go on showing its last value during an outage"
    query = re.sub(r"\$\w+", ".*", target["expr"].replace("$__rate_interval", "4m"))
    return {"record": "panel", "labels": {"title": panel["title"]}, "expr": query}


with tempfile.TemporaryDirectory() as scratch:
    rules = [rule(panel) for panel in DASHBOARD["panels"] if panel["type"] == "stat"]
    Path(scratch, "rules.json").write_text(json.dumps({"groups": [{"name": "panels", "rules": rules}]}))
    sys.exit(subprocess.call(["promtool", "test", "rules", shutil.copy(HERE / "panels.yml", scratch)]))
