#!/usr/bin/env bash
# Runs the tests that `make test` omits: the short tests of the packages that it leaves out, the tests that -short skips
# or shortens, and the short tests of the lab.
. scripts/ci/lib.sh

scripts/ci/setup.sh tools
slow=$(scripts/ci/packages.sh slow)
gotest -count=1 -short $slow
packages=$(scripts/ci/packages.sh long)
tests=$("$GO" run ./scripts/ci/longtests $packages)
gotest -timeout 40m -count=1 -run "$tests" $packages
cd node/test/lab
gotest -timeout 40m -count=1 -short .
