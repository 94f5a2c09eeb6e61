// Package guide tests the commands of the operators' guides: each document in node/docs that has a block of the kind
// sh, and cmd/validator/OPERATING.md.
//
// Each guide runs by itself on six fresh machines. Unless it runs `baton init --systemd` itself, it begins where the
// chapter "Start a cluster" of OPERATING.md ends: node1 to node3 run, block 1 is final, node1 has me.json, and the
// others have only the file baton.deb. To run one guide:
//
//	go -C scripts/chaos test -v -run TestGuide/PROBLEMS ./guide
//
// The test creates machines from network namespaces (package sandbox). The root file system of each machine is an
// overlay over that of this computer, and its changes stay in memory. The test installs the package with dpkg and runs
// all blocks of the guide in order, on the machine that `on=` names. A block of the kind text lists lines that the
// blocks before it must have printed; … stands for any text. Each block of the kind sh must name its machine. Each
// command in the running text must also be in a block.
//
// The machines of the guide for validators have other names. A program with a few RPC pages stands in for
// their CometBFT nodes. The tests of cmd/validator run the same blocks on a real chain.
//
// No service manager runs in a namespace. The scripts in testdata replace systemctl, journalctl and scp. The script for
// systemctl starts the command of the installed unit with the unit's user, credentials and environment.
package guide
