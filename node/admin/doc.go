// Package admin is the admin socket of a node: data_dir/admin.sock, with mode 0600. The file system decides who may
// administer the node, and no admin request is served over the network.
//
// The packages below this directory have the other parts of a node that commands use: archive writes and reads exports,
// recovery starts a cluster that has lost its majority, health judges a cluster, and history lists its events.
//
// These packages serve baton's own commands. They may change with every release.
package admin
