#!/usr/bin/env bash
# Tests the chaos tool itself, and injects the faults that part-short-chaos.sh omits.
. scripts/ci/lib.sh

scripts/ci/setup.sh race
(cd node/test/chaos && racetest -count=1 ./...)
chaos '--short --injected'
chaos '--only sustained-loss,power-off,connection-flood --out chaos-report/tolerated'
chaos '--only far-leader,lossy-leader,starved-leader --out chaos-report/degraded'
