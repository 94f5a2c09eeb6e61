#!/usr/bin/env bash
# Runs the short tests of the most concurrent packages under the race detector. part-race.sh covers the others too.
. scripts/ci/lib.sh

scripts/ci/setup.sh race
racetest -short ./raftify/driver ./blockstore ./node/client \
	./node/internal/{transport/peer,consensus,execution,submit,server,catchup/fastsync,replica}
