// Package command implements the commands that every baton binary has; see package cli for an overview. [Main] runs
// them with a given list of modules, which may be empty. Applications call it through cli.Main.
//
// The other exported names exist for the packages in node/modules. Help texts in this package call the binary "baton",
// and newRootCmd substitutes the real name.
//
// # Commands
//
// Each command has one constructor, in a file named after the command: newStatusCmd is in status.go. Subcommands share
// their parent's file unless they are large: `block export` is in blockexport.go. A few live next to a command that
// they share code with, such as resume in pause.go and `backup blocks` in backupread.go. root.go builds the command
// tree. flags.go and flagsapi.go define shared flags, and files.go contains helpers for reading and writing small
// files.
//
// A command parses its flags, calls a procedure or sends one request, and prints the result. The procedures are in
// these packages, which never print:
//
//	node/internal/cli/operator  members, bootstrap, reinit, status, history, upgrades, keys, config checks, proofs
//	node/internal/cli/datadir   verification, export and import of a data directory
//	node/internal/cli/doctor    checks of the machines and the network
//	node/internal/cli/host      users, file ownership, and the sandbox of the systemd unit
//	node/internal/cli/reload    applying a changed config to a running node
//	config                      the files of new clusters and nodes, and key files
//	node/client                 transactions and reads through the API
//
// There are two exceptions. Some steps of restore and recover are implemented in this package. And `baton run`
// (run*.go) is the node process itself: it sets up logging, signal handling and the garbage collector, and reports to
// the supervisor (node/internal/cli/supervise).
//
// # Output
//
// A command exits with status 0 if it succeeds. Otherwise it exits with status 1 and prints one line to stderr that
// describes the problem and how to fix it; multiple problems are separated by semicolons. Results go to stdout, as a
// single JSON value if --json is set. Remarks, such as warnings, progress and next steps, go to stderr through
// [output.Remark]. `baton run` logs to stderr.
//
// The tx commands also print resend flags to stderr, and exit with status 3 if a transaction's outcome is unknown.
package command
