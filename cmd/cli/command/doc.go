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
// Each command has one constructor (newRunCmd in run.go), in the file of its subject. apiclient.go has the flags
// and the clients for a node's API and admin socket. The commands only parse flags and print results; the work is done
// by package config (files), node (a running node), node/client (the API) and node/admin/archive (exports).
//
// `baton run` consists of two processes, a supervisor and the node: see cmd/internal/supervise.
//
// # Output
//
// A command exits with status 0 if it succeeds. Otherwise it exits with status 1 and prints one line to stderr, which
// names the problem and the solution; several problems are separated by semicolons. Data goes to stdout, with --json as
// one JSON value. `baton run` logs to stderr.
package command
