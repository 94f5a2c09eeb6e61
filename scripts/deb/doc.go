// Package deb builds the Debian packages and release artifacts. `make deb` runs build.sh, which compiles baton and runs
// it to generate the manual pages and shell completions. dpkg-deb then packages these files with the units from
// scripts/systemd and the licences of all linked code. `make deb NAME=baton-validator` packages the validator.
//
// `make release` runs build.sh for both binaries on amd64 and arm64, and adds tarballs and checksums. The build is
// reproducible, given the same commit and the same versions of Go, dpkg, xz, GNU tar and gzip.
//
// `make deb MAIN=DIR` packages an application whose main package, in DIR, calls cli.Main("shop", ...). The package is
// called shop, and /usr/bin/shop is a link to /usr/bin/baton. The units, user, directories, alerts and guides are the
// same for every application, so the packages of two applications conflict.
//
// The package owns no files in /etc/baton or /var/lib/baton, only empty directories; `baton init` creates the config
// files. Upgrading, removing or purging the package never touches the config or the data. An upgrade does not restart
// the node, because the operator must decide when each node of a cluster restarts.
//
// The tests in this package check the release artifacts, and the module as a Go proxy would serve it. The tests in
// node/test/lab install, upgrade and purge the packages.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package deb
