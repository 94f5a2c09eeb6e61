#!/usr/bin/env bash
# Runs the short tests under the race detector.
. scripts/ci/lib.sh

scripts/ci/setup.sh race tools
packages=$(scripts/ci/packages.sh race)
racetest -short $packages
