#!/usr/bin/env bash
# Runs Ansible on the admin machine for the ansible* scenarios. Ansible runs at maximum verbosity, and a run
# fails if it prints a secret. All output is kept in all.log. The inventory is the directory production if it exists.
#
#	play run ARGUMENTS...              ansible-playbook with these arguments
#	play changes PLAYBOOK FLAGS...     the playbook must succeed and report a change
#	play unchanged PLAYBOOK FLAGS...   the playbook must succeed and report no change
#	play fails TEXT PLAYBOOK FLAGS...  the playbook must fail with an error that contains TEXT
#	play snapshot NUMBER...            print a fingerprint of the files and processes of these nodes and of admin
#	play bob ARGUMENTS...              run play as a colleague, who has the current inventory but his own secrets
#	play configs NUMBER...             print the configs of these nodes
#	play book NUMBER SEAT              book a seat through this node
#	play query EXPRESSION              succeed if the Prometheus query has a result
#	play scrape                        fetch the metrics of all Prometheus targets, and print how many there are
#	play secrets NUMBER...             fail if a secret was printed, or if an offline key is on one of these nodes
#	play discreet COMMAND...           fail if the command prints a secret, whatever its exit status
set -euo pipefail
# These settings only save CPU time.
export ANSIBLE_PYTHON_INTERPRETER=/usr/bin/python3 ANSIBLE_MODULE_COMPRESSION=ZIP_STORED
export ANSIBLE_SSH_ARGS='-o ControlMaster=auto -o ControlPersist=60s -o KexAlgorithms=curve25519-sha256'
printf '[defaults]\ninternal_poll_interval = 0.02\n' >~/.ansible.cfg
inventory=inventory.ini
[[ ! -d production ]] || inventory=production

# check_log FILE exits if the file contains a secret. secrets.txt remembers the secrets that have since been deleted.
check_log() {
	{
		# Li8AAAAA is the start of a node's files as a tar archive in base64.
		printf '%s\n' AGE-SECRET-KEY 'PRIVATE KEY' private_key Li8AAAAA hunter2
		grep -rshoP '"private_key": *"\K\w+|^baton_\w+$|^MIG.+' .secrets/ safe || true # MIG starts the CA's key
		# The role passes files to its modules in base64.
		for text in '-----BEGIN PRIVATE' hunter "$(head -c 30 .secrets/replica.token)"; do printf %s "$text" | base64; done
	} >>secrets.txt
	if grep -oFf secrets.txt "$1"; then
		echo "$1 contains a secret"
		exit 1
	fi
}

discreet() {
	"$@" >command.log 2>&1 </dev/null || true
	check_log command.log
}

run() {
	local status=0
	ansible-playbook -vvv --diff "$@" >last.log 2>&1 </dev/null || status=$?
	cat last.log >>all.log
	check_log last.log
	grep -E -A 25 '^(fatal|failed|ERROR)' last.log | cut -c -400 || true
	sed -n '/^PLAY RECAP/,$p' last.log
	return $status
}

playbook() { run -i $inventory "/usr/share/baton/ansible/$1.yml" "${@:2}"; }
changes() { playbook "$@" && grep -q ' changed=[1-9]' last.log; }
unchanged() { playbook "$@" && ! grep -q ' changed=[1-9]' last.log; }
fails() { ! playbook "${@:2}" && sed -En '/^(fatal|failed)/,/^}/p' last.log | grep -F -e "$1" >/dev/null; }

snapshot() {
	local files="-type f -printf '%p %i %T@ %m %u\n'"
	eval "find .secrets/ .baton/baton-targets.json $files" | sort
	for i; do
		# Do the timer's pending work now, so that it does not change the files between two snapshots.
		ssh "10.0.0.$i" '! systemctl -q is-active baton-sync.timer || systemctl start baton-sync' >&2 || true
		ssh "10.0.0.$i" "find /etc/baton /usr/bin/baton $files | sort; systemctl show -p MainPID baton"
	done
}

bob() {
	cp -r --parents inventory.ini group_vars .baton/genesis.json .baton/ca.pem ~bob
	chown -R bob: ~bob
	cd ~bob
	runuser -u bob -- bash play "$@" -e ansible_user=ops -e ansible_become_password=secret
}

configs() { for i; do ssh "10.0.0.$i" cat /etc/baton/config.json; done; }

book() {
	SSL_CERT_FILE=.baton/ca.pem BATON_TOKEN=file:.secrets/client.token \
		tickets tx book --api "https://10.0.0.$1:7002" --key .secrets/me.json --seat "$2" --idempotency-key "$SRANDOM"
}

query() { curl -fs http://localhost:9090/api/v1/query --data-urlencode "query=$1" | grep '"value"'; }

scrape() {
	local target count=0
	for target in $(python3 -c 'import json; print(*json.load(open(".baton/baton-targets.json"))[0]["targets"])'); do
		curl -fsS --cacert .baton/ca.pem --oauth2-bearer "$(cat .secrets/monitor.token)" \
			"https://$target/metrics" | grep '^baton_verdict' >/dev/null
		count=$((count + 1))
	done
	echo "$count targets"
}

secrets() {
	{
		grep -h ^AGE-SECRET-KEY safe/backup.key
		python3 -c 'import json; print(json.load(open("safe/roots/root1.json"))["private_key"])'
		sed -n 2p .secrets/ca.key
	} >offline.txt
	[[ $(grep -c . offline.txt) == 3 ]]
	for i; do
		ssh "10.0.0.$i" 'grep -rlFf - -D skip /etc /home /root /run /tmp /var/cache /var/lib/baton /var/log /var/tmp;
			test $? = 1' <offline.txt
	done
	ssh "10.0.0.$1" cat /etc/baton/keys/processor.json |
		python3 -c 'import json, sys; print(json.load(sys.stdin)["private_key"])' >>secrets.txt
	grep -q 'SSH: EXEC' all.log
	check_log all.log
}

"$@"
