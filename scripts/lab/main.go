// Command lab starts a cluster on the machines of lab.sh, by following the first chapter of the operators' guide.
// `make lab` runs it in this directory, with the path of the Debian package.
//
// # Guides
//
// A block of the kind sh in a guide begins with a comment that names its machines, such as "# on node1, node2". A block
// of the kind text after it has lines that each of these machines must print; … stands for any text.
//
// # Scenarios
//
// A guide has only real steps. The files in testdata add the damage and the checks. TestGuide runs each file on fresh
// machines, and each chapter with commands must be in one of them. A machine boots when it is first used.
//
//	start                    start the cluster of the first chapter, without TLS and tokens
//	follow FILE: HEADING     run the blocks of a chapter; with ": 2-3" after it only those blocks
//	on MACHINE, ...          run the indented lines below; a line that begins with > is expected output
//	lab ARGUMENTS            run lab.sh
//	alias NAME MACHINE...    from here on, that name stands for these machines
//	replace OLD -> NEW       from here on, the chapters have that other text
//	reset                    end all aliases and replacements
//
// To run one scenario with a package that exists, and to keep its machines after a failure:
//
//	go -C scripts/lab test -v -run TestGuide/service -deb "$PWD"/dist/baton_*.deb -keep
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
The cluster of node/docs/OPERATING.md runs on node1 to node3. admin has me.json and the root key.

  scripts/lab/lab.sh on node1      a root shell; try baton status
  scripts/lab/lab.sh cut node2     cut the power; wipe also loses the disk, and unplug pulls the cable
  scripts/lab/lab.sh boot node4    switch a machine on; a new one has baton.deb
  scripts/lab/lab.sh down          remove the lab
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
		return errors.New("a lab exists: remove it with `scripts/lab/lab.sh down`")
	}
	blocks, err := plainCluster()
	if err == nil {
		err = l.provide("baton.deb", args[0])
	}
	for _, b := range blocks {
		if err == nil {
			err = l.run(ctx, b)
		}
	}
	return err
}
