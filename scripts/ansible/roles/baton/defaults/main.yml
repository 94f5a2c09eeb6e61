---
# Required, without a default:
#   baton_chain_id   the id of the chain, such as mychain
#   baton_backup_to  a directory on a volume that all machines mount, or s3://BUCKET/PATH (requires the s3 module)
#   baton_tokens     the valid API tokens, as a list of the lines that `baton token issue --out FILE` prints

# The default paths are hidden, because Ansible parses the other files in an inventory directory, and runs executables.

# The Debian package on the controller. Only rollback.yml installs a version that is older than the cluster's.
baton_package: "{{ inventory_dir }}/.baton/baton.deb"

# The absolute path of the controller's directory for private keys.
baton_secrets_dir: "{{ inventory_dir }}/.secrets"

# The first run writes these two public files. They are part of the inventory, so commit them with it.
baton_genesis_file: "{{ inventory_dir }}/.baton/genesis.json"
baton_ca_file: "{{ inventory_dir }}/.baton/ca.pem"

# The Prometheus target file (file_sd) that is written on the controller.
baton_targets_file: "{{ inventory_dir }}/.baton/baton-targets.json"

# Settings for `baton config set`, such as {retention.period: 7d}. Removing a key restores its original value.
# Every user of a machine can read its config.json, so put passwords into baton_key_files and refer to file:keys/NAME.
baton_settings: {}

# Settings for one host or a child group, such as {lead: last}. They override baton_settings key by key.
baton_host_settings: {}

# Secret files to copy into /etc/baton/keys, such as the secret key of an object store. Each entry maps an absolute path
# on the controller to the checksum that sha256sum prints for the file.
baton_key_files: {}

# The token that a replica sends to the members. baton_tokens must list it, with the scopes submit,read,monitor.
baton_replica_token_file: "{{ baton_secrets_dir }}/replica.token"

# Set this to false if something else maintains /etc/baton/cert.pem and /etc/baton/keys/key.pem.
baton_issue_certificates: true

# How long to wait until a node may stop, or until it is healthy.
baton_wait: 5m

# How long the first upgraded node must lead before upgrade.yml continues.
baton_canary_time: 1m

# Without keepalives, a run hangs when a machine loses power while Ansible has an SSH connection to it.
ansible_ssh_extra_args: -o ServerAliveInterval=10 -o ServerAliveCountMax=3

# These apply only when the chain is created.
baton_base_port: 7000
baton_initial_balance: 1000000 # of the account me.json in baton_secrets_dir; 0 creates no account
baton_init_args: [] # further arguments for `baton init`, such as [--root, 2/3]

# These apply to chaos.yml, which runs only if the inventory sets baton_test_cluster to true.
baton_test_cluster: false
baton_chaos_program: "{{ inventory_dir }}/.baton/baton-chaos"
baton_chaos_key: "{{ baton_secrets_dir }}/me.json" # each run spends 60000 from this account
baton_chaos_token_file: "{{ baton_secrets_dir }}/client.token" # with the scopes submit and read
baton_chaos_rate: 50 # payments per second
baton_chaos_hold: 10 # how many seconds a partition lasts
baton_chaos_timeout: 120 # after how many seconds a machine removes the firewall rules by itself

# Optional, for each host:
#   baton_id              the node's id (default: the host's name); a new chain needs the ids node1, node2 and so on
#   baton_address         the address that other nodes and clients use (default: ansible_host, or the host's name)
#   baton_listen_address  the machine's own address, if it is behind NAT
#   baton_replica         true for a replica, which serves the API but is not a member
