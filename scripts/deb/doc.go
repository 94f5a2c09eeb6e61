// Package deb has the files of the Debian package and its tests. `make deb` runs build.sh, which compiles baton and
// lets it write its manual pages, shell completions and an example config (`baton docs`). nfpm packs them together with
// the units of scripts/systemd. The same sources and SOURCE_DATE_EPOCH give the same bytes.
//
// `make deb NAME=shop MAIN=DIR` builds the package of another program: its main package in DIR calls cli.Main("shop",
// ...). All files, directories, the user and the units then have that name.
//
// The package owns no files in /etc/baton and /var/lib/baton, only empty directories. `baton init` creates the config
// files. Upgrade, removal and purge change neither them nor the data. An upgrade does not restart a node, because
// operators choose when to restart each node of a cluster.
//
// The tests here check the contents of the package. Those of scripts/lab install, upgrade and purge it.
package deb
