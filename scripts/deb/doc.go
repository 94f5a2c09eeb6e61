// Package deb builds the Debian packages and the releases. `make deb` runs build.sh, which compiles baton and lets it
// write its manual pages, shell completions and an example config (`baton docs`). nfpm packs them together with the
// units of scripts/systemd and the licences of all linked code. `make deb NAME=baton-validator` packs the validator.
//
// `make release` runs build.sh for both programs on amd64 and arm64, and adds archives and checksums. The same commit
// gives the same bytes with the same versions of Go, GNU tar and gzip.
//
// `make deb NAME=shop MAIN=DIR` builds the package of another program: its main package in DIR calls cli.Main("shop",
// ...). All files, directories, the user and the units then have that name.
//
// The package owns no files in /etc/baton and /var/lib/baton, only empty directories. `baton init` creates the config
// files. Upgrade, removal and purge change neither them nor the data. An upgrade does not restart a node, because
// operators choose when to restart each node of a cluster.
//
// The tests here check the files of a release, and the module as a Go proxy serves it. Those of scripts/lab install,
// upgrade and purge the packages.
package deb
