// Package cmdutil contains the flags and helpers that the groups of commands share, and the interfaces through which a
// module extends a binary.
//
// Every command is constructed with a [Program], which describes the binary: its name, its application and its
// modules. A [Module] adds itself with [Register], and implements interfaces such as [Commands] or [NodeModule].
//
// A command reaches a cluster in one of two ways. [APIFlags] selects nodes by their API addresses, and [AdminFlags]
// selects a local node by its config file. If the user selects neither, the command uses the running development chain
// or the packaged service.
//
// A command returns its error instead of printing it. [Program.PrintError] then prints the error and chooses the exit
// status.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package cmdutil
