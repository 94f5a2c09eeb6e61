// Package cli is the command line of a program that runs a node of a cluster, creates new clusters and manages running
// ones. The program needs one line:
//
//	func main() { cli.Main("shop", shop.New()) }
//
// It is named shop in all help texts and errors, its environment variables start with SHOP_, and its service uses
// /etc/shop and /var/lib/shop. shop.New() is a [chain.App]. If it has a method Messages, as with [chain.Handlers], each
// message type has a command. If it is a [Commander], it has commands of its own. The texts in this package have the
// name baton, which newRoot replaces.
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
package cli
