#!/usr/bin/env bash
# Runs a short chaos test.
. scripts/ci/lib.sh

chaos --short
