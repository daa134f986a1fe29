"""Checks the manifests of the documentation by Kubernetes' schema, and its SQL for MySQL on MariaDB."""

import getpass
import re
import subprocess
import tempfile
from pathlib import Path

import kubernetes_validate
import yaml

docs = Path(__file__).parent.parent / "docs"


def blocks(page, language):
    return re.findall(rf"```{language}\n(.*?)```", (docs / page).read_text(), re.DOTALL)


deployment, under_exec, autoscaler = map(yaml.safe_load, blocks("operations/deploying.md", "yaml"))
for manifest in deployment, under_exec, autoscaler:
    kubernetes_validate.validate(manifest, "1.37", strict=True)
scaled = {"apiVersion": deployment["apiVersion"], "kind": deployment["kind"], "name": deployment["metadata"]["name"]}
assert autoscaler["spec"]["scaleTargetRef"] == scaled, scaled

[mysql] = re.findall(r"^-- MySQL.*\n(.*?;)", (docs / "guides/partitions.md").read_text(), re.MULTILINE)
with tempfile.TemporaryDirectory() as directory:
    statements = f"""
CREATE DATABASE docs CHARACTER SET utf8mb4;
USE docs;
SET NAMES utf8mb4;
CREATE TABLE feeds (url varchar(99));
{mysql}
INSERT INTO feeds (url) VALUES ('customer-17'), ('grüße');
SELECT `partition` FROM feeds INTO OUTFILE '{directory}/partitions';
"""
    # It runs these, and ends. There is no server to connect to.
    command = ["mariadbd", "--no-defaults", "--bootstrap", f"--datadir={directory}", f"--user={getpass.getuser()}"]
    run = subprocess.run(command, input=statements, capture_output=True, text=True, check=False)
    assert run.returncode == 0, run.stderr
    partitions = (Path(directory) / "partitions").read_text().split()
    # As docs/internals/layouts.md specifies, of 251.
    assert partitions == ["2", "82"], partitions
