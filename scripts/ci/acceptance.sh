#!/usr/bin/env bash
# Checks each core requirement on real processes by running an existing test, and prints one line for each.
# `make acceptance` builds the programs and runs this script.
#
#	scripts/ci/acceptance.sh [--mutants] [NAME...]
#
# With --mutants, each test runs against a build that violates its requirement, and must fail for that reason.
# The exit status is 1 if any line failed or was inconclusive. The tests' output is saved in bin/acceptance.
set -uo pipefail
cd "$(dirname "$0")/../.."
trap 'exit 130' INT
dir=$PWD/bin/acceptance
suffix='' # selects the programs that contain the mutants
if [[ ${1:-} == --mutants ]]; then
	suffix=-faults
	shift
fi
selected=" $* "
passed=0 failed=0 skipped=0
# The functions that run a test use the same exit statuses as baton-chaos.
readonly status_inconclusive=3 status_skipped=77

# go_test DIR BINARY TEST [FLAG...] runs one test. It also fails if the test does not exist.
go_test() {
	local output
	output=$(cd "$1" && "$dir/$2" -test.v -test.failfast -test.timeout 15m -test.run "^$3\$" "${@:4}" 2>&1)
	local status=$?
	echo "$output"
	[[ $output != *'--- SKIP: '* ]] || return $status_skipped
	[[ $status == 0 && $output == *"--- PASS: $3 "* ]]
}

system_test() { go_test node/test/e2e "system$suffix.test" "$1"; }
demo_test() { go_test node/modules/demo/internal/scenario "demo$suffix.test" "$1"; }

# chaos NODES KINDS injects network faults. The long election timeout keeps the result conclusive on a busy machine.
chaos() {
	bin/baton-chaos --baton "bin/baton$suffix" --out "$dir/$name$suffix" --nodes "$1" --only "$2" \
		--duration 15s --overlap 0 --election-timeout 1s
}

# lab SCENARIO runs a scenario on machines with real systemd. UNIT_EDIT is a sed script for the package's unit file.
lab() {
	local deb
	if ((EUID != 0)) || ! hash dpkg-deb mmdebstrap; then
		echo 'the lab needs root, dpkg-deb and mmdebstrap'
		return $status_skipped
	fi
	rm -rf "$dir/deb"
	deb=$(scripts/deb/build.sh "$dir/deb") || return 1
	if [[ ${UNIT_EDIT:-} ]]; then
		dpkg-deb --raw-extract "$deb" "$dir/deb/files" &&
			find "$dir/deb/files" -name baton.service -exec sed -i "$UNIT_EDIT" {} + &&
			dpkg-deb -Znone --build "$dir/deb/files" "$deb" || return 1
	fi
	go_test node/test/lab lab.test "TestGuide/$1" -deb "$deb"
}

# requirement NAME TEXT MUTANT SYMPTOM COMMAND... runs a test and prints its line. MUTANT is the environment variable
# that breaks the requirement, and SYMPTOM is a regular expression that the test's output must then match.
requirement() {
	local name=$1 text=$2 mutant=$3 symptom=$4 log=$dir/$1$suffix.log result
	[[ $selected == '  ' || $selected == *" $name "* ]] || return 0
	(
		[[ ! $suffix ]] || export "${mutant?}"
		"${@:5}"
	) &>"$log" </dev/null
	case $? in
	0) result=passed ;;
	"$status_skipped") result=skipped ;;
	"$status_inconclusive") result=inconclusive ;;
	*) result=FAILED ;;
	esac
	if [[ $suffix && $result != skipped ]]; then
		text=$mutant
		if [[ $result == FAILED ]] && grep -Eq "$symptom" "$log"; then result=caught; else result=MISSED; fi
	fi
	case $result in
	passed | caught) passed=$((passed + 1)) ;;
	skipped) skipped=$((skipped + 1)) text+=" (needs root or a tool: see ${log#"$PWD"/})" ;;
	*) failed=$((failed + 1)) text+=" (see ${log#"$PWD"/})" ;;
	esac
	printf '%-8s %-14s %s\n' "$result" "$name" "$text"
}

requirement election 'Three and five nodes start from JSON configs, elect a leader, and replace it when it dies.' \
	BATON_MUTANT=requirement-failover 'wait for a leader' \
	system_test TestElection
requirement stickiness 'A follower that loses its link to the leader does not cause an election.' \
	BATON_BREAK=R4-sticky 'fail: R4: a needless election' \
	chaos 3 one-link
requirement leader-quorum 'A leader that loses its majority steps down, even on an idle chain.' \
	BATON_BREAK=R18-quorum 'wait for the leader to step down' \
	system_test TestIdleLeaderStepsDownWithoutQuorum
requirement partition 'In a 2+3 partition, the three nodes serve every client, and the chain does not fork.' \
	BATON_MUTANT=all-acks 'fail: I14: no payment was acknowledged' \
	chaos 5 leader-in-minority,leader-in-majority
requirement signing 'Only the elected leader signs blocks.' \
	BATON_MUTANT=requirement-leader-signs 'Elected:false|"elected": ?false' \
	demo_test TestDemo
requirement replication "Followers store the blocks, so no payment is lost with the leader's disk." \
	BATON_MUTANT=requirement-followers-store 'the clients have [0-9]+ receipts' \
	system_test TestNothingIsLostWithTheLeadersDisk
requirement fast-sync 'A node with an empty disk catches up from a snapshot, and votes again.' \
	BATON_MUTANT=requirement-fast-sync 'an emptied node executed all blocks' \
	system_test TestEmptiedNodeInstallsSnapshot
requirement membership 'Failed voters are demoted, and become voters again when they return.' \
	BATON_MUTANT=requirement-demotion 'wait for 3 voters' \
	system_test TestTwoOfFiveDie
requirement systemd 'systemd restarts a killed node, which rejoins the cluster and accepts payments.' \
	UNIT_EDIT=s/^Restart=.*/Restart=no/ 'systemd did not restart node' \
	lab restart

echo "acceptance: $passed passed, $failed failed, $skipped skipped"
if ((passed + failed + skipped < $#)); then
	echo "acceptance: not all of these are names of requirements: $*" >&2
	exit 1
fi
((failed == 0))
