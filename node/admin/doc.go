// Package admin is the admin socket of a node: data_dir/admin.sock, with mode 0600. The file system decides who may
// administer the node, and no admin request is served over the network.
//
// [Listen] is the node's end of the socket, and [Call] that of a command.
//
// The packages below this directory have the other parts that commands use. Four of them also run inside a node:
// archive writes and reads exports, recovery starts a cluster that has lost its majority, health judges a cluster, and
// history lists its events. The others work from the config file of a node: operator inspects and changes a cluster,
// backup saves and finds its chain, datadir verifies, exports and imports a data directory, doctor tests machines and
// network, host checks the rights of the service, and reload applies a changed config.
//
// These packages serve baton's own commands. They may change with every release.
package admin
