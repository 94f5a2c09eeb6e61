# The contents of the package. `make validator-deb` sets the variables and runs nfpm at the root of the repository.
name: baton-validator
arch: ${DEB_ARCH}
platform: linux
version: ${DEB_VERSION}
version_schema: none
section: net
priority: optional
maintainer: The baton authors <baton-ha@users.noreply.github.com>
homepage: https://github.com/baton-ha/baton
license: Apache-2.0
description: |-
  one CometBFT validator on several machines
  baton-validator signs for the CometBFT nodes of three or five machines with one
  key. A majority stores what is signed before it is signed, so the validator
  survives a dead machine and never signs twice.
recommends:
  - systemd (>= 252)
contents:
  - src: bin/baton-validator
    dst: /usr/bin/baton-validator
  - src: cmd/validator/baton-validator.service
    dst: /usr/lib/systemd/system/baton-validator.service
  - src: cmd/validator/README.md
    dst: /usr/share/doc/baton-validator/README.md
  - src: cmd/validator/OPERATING.md
    dst: /usr/share/doc/baton-validator/OPERATING.md
  - src: scripts/monitoring/validator-alerts.yml
    dst: /usr/share/baton-validator/monitoring/validator-alerts.yml
  - src: scripts/monitoring/validator-grafana.json
    dst: /usr/share/baton-validator/monitoring/validator-grafana.json
  - src: LICENSE
    dst: /usr/share/doc/baton-validator/copyright
  - dst: /etc/baton-validator
    type: dir
    file_info: {mode: 0700}
deb:
  compression: xz
