// Package command has the commands of every program that runs nodes. Package cli describes such a program. [Main] runs
// one with a list of modules, or with none:
//
//	func main() { command.Main("shop", nil, shop.New()) }
//
// Main, [Module], [Commander] and the groups of the help are supported. The other exported names are for the modules in
// cmd/cli, and may change. The texts in this package have the name baton, which newRoot replaces.
//
// # Commands
//
// Each command has one constructor, in the file with its name: newStatusCmd in status.go. The commands of a group share
// the group's file, and larger ones have their own: `block export` is in blockexport.go. A few are beside the
// command whose code they share, such as resume in pause.go and `backup verify` in backupread.go. root.go has the
// tree of all commands. flags.go and flagsapi.go have the flags that several commands share, and files.go their
// small files.
//
// A command parses its flags, calls a procedure or sends one request, and prints the result. The procedures are in
// these packages, which never print:
//
//	cmd/cli/internal/operator  members, bootstrap, reinit, status, history, upgrades, keys, config checks, proofs
//	cmd/cli/internal/datadir   verification, export and import of a data directory
//	cmd/cli/internal/doctor    checks of the machines and the network
//	cmd/cli/internal/host      users, file ownership, and the sandbox of the systemd unit
//	cmd/cli/internal/reload    applying a changed config to a running node
//	config                     the files of new clusters and nodes, and key files
//	node/client                transactions and reads through the API
//
// There are two exceptions. The commands restore and recover have some of their steps in this package. And `baton run`
// (run*.go) is the node's process itself: it sets up the log, the signals and the garbage collector, and reports to the
// supervisor (cmd/internal/supervise).
//
// # Output
//
// A command exits with status 0 if it succeeds. Otherwise it exits with status 1 and prints one line to stderr, which
// names the problem and the solution; several problems are separated by semicolons. Data goes to stdout, with --json as
// one JSON value. `baton run` logs to stderr.
package command
