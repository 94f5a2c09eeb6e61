// Package cli contains the system tests of the commands. They run whole commands, most of them against real nodes. The
// tests include every module except the bridge, which tests its own commands.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package cli
