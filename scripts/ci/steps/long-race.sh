#!/usr/bin/env bash
# Runs the long tests under the race detector.
. scripts/ci/lib.sh

scripts/ci/setup.sh race tools
long=$(scripts/ci/packages.sh long)
simulators=$(scripts/ci/packages.sh sim)

# These tests are CPU-bound under the race detector. Running more than one package per core would starve the tests that
# start real clusters.
racetest -count=1 -timeout 60m -p "$(getconf _NPROCESSORS_ONLN)" $long $simulators ./node/test/sim
