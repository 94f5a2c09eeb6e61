// Command lab starts a cluster on the machines that lab.sh provides, by running the commands in
// operating/deploy.md. `make lab` runs it in this directory and passes it the path of the Debian package.
//
// # Guides
//
// Each sh code block in a guide starts with a comment that names the machines to run it on, such as "# on node1,
// node2". If a text code block follows, each of these machines must print its lines; … matches any text.
//
// # Scenarios
//
// A guide contains only the steps that an operator would really take. The scenario files in testdata add the failures
// and the checks. TestGuide runs each scenario on fresh machines, and every chapter that contains commands must be
// covered by a scenario. A machine boots when it is first used. Scenarios use these commands:
//
//	start                    start the deployment guide's cluster, and give the scenario's own commands a token
//	follow FILE: HEADING     run a chapter's code blocks; append ": 2-3" to run only those blocks
//	on MACHINE, ...          run the indented lines below; a line that starts with > is expected output
//	lab ARGUMENTS            run lab.sh
//	alias NAME MACHINE...    from here on, NAME refers to these machines
//	replace OLD -> NEW       from here on, replace OLD with NEW in the chapters
//	reset                    clear all aliases and replacements
//
// Scenarios whose names start with "power" run twice, on ext4 and on XFS.
//
// To run one scenario with an existing package, and keep its machines if it fails:
//
//	go -C node/test/lab test -v -run TestGuide/service -deb "$PWD"/dist/baton_*.deb -keep
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
)

const welcome = `
The cluster from node/docs/operating/deploy.md is running on node1 to node3.
me.json is on admin, and its directory "cluster" contains the CA, the tokens and the root key.

  node/test/lab/lab.sh on node1      open a root shell; try baton status
  node/test/lab/lab.sh cut node2     cut the power; wipe also erases the disk, and unplug disconnects the network
  node/test/lab/lab.sh boot node4    power a machine on; a new machine has baton.deb in /root
  node/test/lab/lab.sh down          remove the lab
`

func main() {
	if err := start(context.Background(), os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "lab:", err)
		os.Exit(1)
	}
	fmt.Print(welcome)
}

func start(ctx context.Context, args []string) error {
	if len(args) != 1 || os.Geteuid() != 0 {
		return errors.New("run `make lab` as root")
	}
	l := &lab{dir: cmp.Or(os.Getenv("LAB"), "/var/lib/baton-lab"), log: os.Stdout}
	if slices.ContainsFunc([]string{"admin", "node1", "node2", "node3"}, l.exists) {
		return errors.New("a lab already exists: remove it with `node/test/lab/lab.sh down`")
	}
	blocks, err := deployment()
	if err == nil {
		err = l.addFile("baton.deb", args[0])
	}
	for _, b := range blocks {
		if err == nil {
			err = l.run(ctx, b)
		}
	}
	return err
}
