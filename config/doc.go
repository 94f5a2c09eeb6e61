// Package config reads the files and environment variables that configure a node, and writes the files of new clusters
// and nodes.
//
//   - config.json, one for each node: [Program.Load] reads it with viper, applies the environment and validates the
//     result.
//   - genesis.json, one for each chain: [Program.LoadGenesis].
//   - Key files, one Ed25519 key each: [Program.LoadKey] and [WriteKey].
//
// [Program.Open] reads all files of one node and checks them against each other. `baton run` and `baton config check`
// both use it. [NodeConfig] translates the result into the configuration of package node. [Config.Encode] is the one
// form in which a config.json is written, and [Program.Edit] changes a file.
//
// # The reference page
//
// node/docs/CONFIG.md is generated from the fields of [Config] and its sections: `go test ./config -update`. So the
// comment of a field is for operators. It begins with the name of the field, and names other settings by their keys. A
// number has the tag `unit`. The tag `reload` is explained at [Reloadable].
//
// # Validation
//
// Package strictjson rejects unknown and duplicate keys, wrong types and null. [Config.Validate] joins all problems,
// each a [settings.FieldError] with the full key, the value and the valid values. It reads no files.
// Durations are texts such as "150ms". Package node/settings has the sections that the parts of a node read.
//
// # Environment
//
// The name of the program and the full key in capitals, joined by underscores, override a key: BATON_ID,
// BATON_API_LISTEN, BATON_RAFTIFY_BIND_PORT. Lists of texts are separated by commas; peer.peers is JSON. A variable
// that matches no key is an error in the sections api and keys. Other unknown variables and empty ones are ignored;
// [Program.Variables] lists them. For a file in /etc/NAME the variables of its systemd unit count, too ([Service]).
//
// # Paths
//
// A relative path in config.json or in its environment variable is relative to the directory of config.json. The
// default of meta_dir is that directory.
//
// # Secrets
//
// Private keys are in files of mode 0600. A file that other users may read is an error. Each file may be encrypted
// with a passphrase ([EncryptSecret]); keys.passphrase names the source of the passphrase ([Passphrase]). This package
// logs nothing, and its errors contain no secrets.
package config
